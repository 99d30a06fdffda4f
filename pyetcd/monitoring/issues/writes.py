"""The issues that explain why writes have stopped, other than alarms."""

from collections.abc import Iterator, Sequence

from pyetcd.monitoring.issues.connections import check_network
from pyetcd.monitoring.issues.issue import CRITICAL, WARNING, Issue, Labels
from pyetcd.monitoring.quorum import Observed, Quorum
from pyetcd.monitoring.tolerance import is_quorum


def overload_issues(quorum: Quorum, labels: Labels) -> Iterator[Issue]:
    if quorum.is_overloaded:
        leader = labels[quorum.leader]
        text = (
            f"All followers are behind: the uplink of {leader} is too slow, or the load too high."
        )
        remedy = f"Check the network of {leader}, and look for heavy writers with `pyetcdctl top`."
        yield Issue(CRITICAL if quorum.tolerance < 0 else WARNING, "overloaded", text, remedy)


def cluster_issues(quorum: Quorum, members: Sequence[Observed], own_name: str) -> Iterator[Issue]:
    if quorum.is_cut_off:
        text = f"{own_name} has no leader, although other members have one."
        remedy = f"Use another member's endpoint. {check_network(own_name)}"
        yield Issue(CRITICAL, "no_leader", text, remedy, own_name)
    elif quorum.is_far_behind:
        text = f"{own_name} receives committed writes too late, or not at all."
        remedy = "Use another member's endpoint, and check this member's disk, CPU and network."
        if quorum.is_overloaded:
            remedy = "Use the leader's endpoint."
        yield Issue(CRITICAL, "no_progress", text, remedy, own_name)
    elif not quorum.is_reachable:
        remedy = "Start the missing members, or repair the network."
        if any(member.failure and member.failure.is_answered for member in members):
            remedy = "Repair the missing members, as their own warnings advise."
        with_data = {member.id for member in members if not (member.name and member.waiting_reason)}
        if not is_quorum(quorum.voters, with_data):
            remedy = "Too many members have no data, so restart them with their old disks."
        yield Issue(
            CRITICAL,
            "no_quorum",
            "No quorum is reachable from here.",
            f"{remedy} Only if they are lost for good, restart a survivor with"
            " --force-new-cluster, or restore a backup.",
        )
    elif not quorum.leader:
        remedy = "An election takes seconds. If this lasts, read the logs of the members."
        yield Issue(CRITICAL, "no_leader", "The cluster has no leader.", remedy)
    elif quorum.tolerance < 0 and is_quorum(quorum.voters, quorum.working):
        remedy = "Check the disks, the CPUs and the network of all members."
        yield Issue(CRITICAL, "no_progress", "Writes are not being committed.", remedy)
