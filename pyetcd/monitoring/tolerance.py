"""Failure tolerance: how many more members can fail before writes stop.

A voter counts as working only while it makes entries durable, as measured by `raft.consensus.lag`.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from pyetcd.monitoring.metric import Metric, gauge
from pyetcd.protocol.majority import is_majority, majority_of
from pyetcd.server.server import MemberServer
from pyetcd.server.serving import COMMITS


def is_quorum(voters: set[int], members: set[int]) -> bool:
    return is_majority(len(voters & members), len(voters))


def failure_tolerance(
    voters: Collection[int], working: set[int], broken: Iterable[tuple[int, int]]
) -> int:
    """Return how many voters can fail in a cluster that is committing writes.

    After those failures, a working voter must still be linked directly to a quorum of them. A link
    in `broken` does not count even if it is relayed, because the relay may be the next to fail.
    """
    linked = {voter: set(working) for voter in working}
    for source, target in broken:
        if source in working and target in working:
            linked[source].discard(target)
            linked[target].discard(source)
    # To survive n failures, the cluster needs a voter that can still lead after losing n peers. It
    # needs n + 1 such voters, because n of them could be the ones that fail.
    quorum = majority_of(len(voters))
    spares = sorted((len(peers) - quorum for peers in linked.values()), reverse=True)
    return max(sum(spare >= failures for failures, spare in enumerate(spares)) - 1, 0)


class Members(NamedTuple):
    """One member's view of the cluster. Only the leader knows the state of its peers' disks."""

    # The member itself and its connected peers, except followers that have stopped responding
    responsive: set[int]
    full: set[int]
    stalled: set[int]
    behind: set[int]
    # The responsive peers to which messages are relayed, each with its relay
    relays: dict[int, int]

    @property
    def working(self) -> set[int]:
        """The members that can contribute to committing entries."""
        return self.responsive - self.full - self.stalled - self.behind


def observe_members(server: MemberServer) -> Members:
    transport, core, own = server.transport, server.node.core, {server.member_id}
    followers = core.status().followers.items()
    connected = {peer_id for peer_id in transport.peer_ids if transport.is_connected(peer_id)}
    responsive = connected - {id for id, follower in followers if not follower.recent_active}
    return Members(
        responsive=responsive | own,
        full={id for id, follower in followers if follower.lacks_room}
        | (own if core.disk_full else set()),
        stalled={id for id, follower in followers if follower.disk_stalled}
        | (own if core.disk_stalled else set()),
        behind={id for id, follower in followers if follower.is_behind},
        relays={peer: relay for peer in sorted(responsive) if (relay := transport.relay_to(peer))},
    )


def tolerance_metrics(server: MemberServer) -> Iterator[Metric]:
    transport, core = server.transport, server.node.core
    voters = {member.id for member in server.cluster.in_order() if not member.is_learner}
    working = voters & observe_members(server).working
    broken = transport.relayed_links + [
        (server.member_id, peer)
        for peer in working
        if transport.relay_to(peer) or transport.relay_from(peer)
    ]
    tolerance = failure_tolerance(voters, working, broken)
    # The leader sees connections close before Raft misses the responses.
    if server.reasons(COMMITS) or (server.is_leader and not is_quorum(voters, working)):
        tolerance = -1
    yield gauge("pyetcd_server_voters", "Voting members of the cluster.", len(voters))
    yield gauge(
        "pyetcd_server_failure_tolerance",
        "How many more members can fail before writes stop; -1 if they have stopped. Only the"
        " leader's value accounts for the disks of the other members.",
        tolerance,
    )
    yield gauge(
        "pyetcd_server_disk_stalled",
        "1 if a write to the log takes so long that this member does not count towards the quorum.",
        int(core.disk_stalled),
    )
