"""Failure tolerance: how many more members can fail before writes stop."""

from collections.abc import Iterator

from pyetcd.monitoring.metric import Metric, gauge
from pyetcd.server.server import MemberServer


def failure_tolerance(voters: int, working: int) -> int:
    """Return how many of the working voters can fail; -1 if they are no quorum."""
    return max(working - (voters // 2 + 1), -1)


def responsive_members(server: MemberServer) -> set[int]:
    """Return this member and the peers that it is connected to.

    A leader also leaves out followers that have stopped responding on an open connection.
    """
    transport, followers = server.transport, server.node.core.status().followers
    connected = {it for it in transport.peer_ids if transport.is_connected(it)}
    silent = {member for member, it in followers.items() if not it.recent_active}
    return (connected - silent) | {server.member_id}


def full_members(server: MemberServer) -> set[int]:
    """Return the members that are known to acknowledge no writes, because their disks are full."""
    core = server.node.core
    followers = {member for member, it in core.status().followers.items() if it.lacks_room}
    return followers | ({server.member_id} if core.disk_full else set())


def tolerance_metrics(server: MemberServer) -> Iterator[Metric]:
    """Yield the failure tolerance as this member sees it."""
    voters = {it.id for it in server.cluster.in_order() if not it.is_learner}
    working = (voters & responsive_members(server)) - full_members(server)
    tolerance = failure_tolerance(len(voters), len(working))
    yield gauge("pyetcd_server_voters", "Voting members of the cluster.", len(voters))
    yield gauge(
        "pyetcd_server_failure_tolerance",
        "How many more members can fail before writes stop; -1 if they have stopped. The leader's"
        " value is exact, while followers only count their connections.",
        # A follower with a leader is part of a quorum, even if it cannot reach the rest of it.
        tolerance if server.is_leader else max(tolerance, 0) if server.leader else -1,
    )
