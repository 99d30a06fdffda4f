"""The issues of members that do not respond, and of the links between members."""

from collections.abc import Iterator, Sequence
from typing import Final

from pyetcd.monitoring.issues.issue import WARNING, Issue, Labels
from pyetcd.monitoring.links import BrokenLink
from pyetcd.monitoring.quorum import Observed, Quorum

CHECK_NETWORK: Final = "Check the network, the firewall, the MTU and the peer certificates."


def down_issue(
    member: Observed,
    members: Sequence[Observed],
    quorum: Quorum,
    labels: Labels,
    is_from_init: bool,
) -> Issue:
    has_quorum = quorum.is_reachable
    peers = [other.label for other in members if other.report and member.id in other.report.reached]
    who = f"The learner {member.label}" if member.is_learner else member.label
    remove = f"`pyetcdctl member remove {member.id:x}`"
    lost = [(link.source, link.target) for link in quorum.links if not link.relay]
    one_way = [
        f"{labels[source]} cannot reach {labels[target]}."
        for source, target in lost
        if member.id in (source, target) and (target, source) not in lost
    ]
    if member.waiting_reason:
        text = f"{who} is running, but has no data and is waiting: {member.waiting_reason}."
        remedy = "If it had data before, check that its disk is mounted."
    elif member.is_frozen:
        text = f"{who} is down or unreachable: it accepts connections, but does not respond."
        remedy = "Its process is probably paused or starved of CPU. Resume or restart it."
    elif one_way:
        text = f"{who} is running, but is cut off by a one-way partition. {' '.join(one_way)}"
        remedy = CHECK_NETWORK
    elif member.report or member.is_outdated:
        text, remedy = f"{who} is running, but does not respond to the leader.", CHECK_NETWORK
    elif peers and quorum.newest.id == quorum.leader:
        text = f"{who} is connected to {', '.join(peers)}, but not to the leader."
        remedy = CHECK_NETWORK
    elif not member.name:
        text = f"{who[0].upper()}{who[1:]} was added, but has never started."
        remedy = f"Start it, or run {remove}." if has_quorum else "Start it."
        if is_from_init:
            remedy = "Run `pyetcd apply`, which starts it or says how to remove it."
    else:
        text, remedy = f"{who} is down or unreachable.", "Start it, or check its network."
        if has_quorum and is_from_init:
            move = f"`pyetcd init move {member.name}=HOST`"
            remedy += f" To replace its machine, run {move} and `pyetcd apply`."
        elif has_quorum:
            remedy += f" If it is gone for good, run {remove}."
    return Issue(WARNING, "member_down", text, remedy)


def replication_issues(member: Observed, quorum: Quorum, labels: Labels) -> Iterator[Issue]:
    name, report = member.label, member.report
    lost = [link.target for link in quorum.links if link.source == member.id and not link.relay]
    if report is None:
        if not member.is_connected:
            text = f"{name} is unreachable from here, so it was not checked."
            yield Issue(WARNING, "no_report", text, CHECK_NETWORK)
        elif not member.is_outdated:
            text = f"{name} did not report its state in time, so it was not checked."
            remedy = f"It may be overloaded or short of CPU. {CHECK_NETWORK}"
            if member.is_frozen:
                remedy = (
                    "It accepts connections, so it is probably overloaded or short of CPU. If its"
                    " log shows neither, check the MTU."
                )
            yield Issue(WARNING, "no_report", text, remedy)
        return
    missing = [labels[target] for target in lost if target in quorum.up - report.reached]
    if missing and not report.problem:
        text = f"{name} cannot reach {', '.join(missing)}."
        yield Issue(WARNING, "disconnected", text, CHECK_NETWORK)


def relay_issues(links: Sequence[BrokenLink], labels: Labels) -> Iterator[Issue]:
    """Warn about each relayed link, only once if both directions have the same relay."""
    for source, target, relay in links:
        if not relay:
            continue
        ends, member = f"from {labels[source]} to {labels[target]}", labels[source]
        if BrokenLink(target, source, relay) in links:
            if (labels[source], source) > (labels[target], target):
                continue
            ends, member = f"between {labels[source]} and {labels[target]}", ""
        text = f"The link {ends} is down, so {labels[relay]} relays its messages."
        remedy = f"{CHECK_NETWORK} Keep {labels[relay]} running until the link is repaired."
        yield Issue(WARNING, "link_relayed", text, remedy, member)
