"""Failure tolerance: how many more members can fail before writes stop.

A voter counts as working only while it makes entries durable, as measured by `raft.consensus.lag`.
"""

from collections.abc import Iterator
from typing import NamedTuple

from pyetcd.monitoring.metric import Metric, gauge
from pyetcd.server.server import MemberServer


def failure_tolerance(voters: int, working: int) -> int:
    """Return how many of the working voters can fail, or -1 if they do not form a quorum."""
    return max(working - (voters // 2 + 1), -1)


class Members(NamedTuple):
    """One member's view of the cluster. Only the leader knows the state of its peers' disks."""

    # The member itself and its connected peers, except followers that have stopped responding
    responsive: set[int]
    full: set[int]
    stalled: set[int]
    behind: set[int]

    @property
    def working(self) -> set[int]:
        """The members that can contribute to committing entries."""
        return self.responsive - self.full - self.stalled - self.behind


def observe_members(server: MemberServer) -> Members:
    transport, core, own = server.transport, server.node.core, {server.member_id}
    followers = core.status().followers.items()
    connected = {it for it in transport.peer_ids if transport.is_connected(it)}
    return Members(
        responsive=(connected - {id for id, it in followers if not it.recent_active}) | own,
        full={id for id, it in followers if it.lacks_room} | (own if core.disk_full else set()),
        stalled={id for id, it in followers if it.disk_stalled}
        | (own if core.disk_stalled else set()),
        behind={id for id, it in followers if it.is_behind},
    )


def tolerance_metrics(server: MemberServer) -> Iterator[Metric]:
    core = server.node.core
    voters = {it.id for it in server.cluster.in_order() if not it.is_learner}
    tolerance = failure_tolerance(len(voters), len(voters & observe_members(server).working))
    if not server.is_leader:
        # A negative value would mean that writes have stopped, but the leader may still reach a
        # quorum even if this member cannot.
        tolerance = max(tolerance, 0)
    yield gauge("pyetcd_server_voters", "Voting members of the cluster.", len(voters))
    yield gauge(
        "pyetcd_server_failure_tolerance",
        "How many more members can fail before writes stop; -1 if they have stopped. Only the"
        " leader's value accounts for the disks of the other members.",
        tolerance if core.can_commit else -1,
    )
    yield gauge(
        "pyetcd_server_disk_stalled",
        "1 if a write to the log takes so long that this member does not count towards the quorum.",
        int(core.disk_stalled),
    )
