"""Servers of the lab in the states that tests need: followers and leaders."""

import logging
from typing import Any

from raft.consensus.config import CoreConfig
from raft.lab.server import FIRST_HARD_STATE, LabServer, bootstrap_disk
from raft.messages import AppendResponse, Envelope, PreVoteResponse, VoteResponse
from raft.types import NORMAL, Configuration, Entry, HardState, SnapshotMeta

_QUIET = logging.Logger("quiet", logging.CRITICAL)


def make_server(
    server_id: int = 1,
    *,
    voters: tuple[int, ...] = (1, 2, 3),
    terms: tuple[int, ...] = (1,),
    hard_state: HardState = FIRST_HARD_STATE,
    configuration: Configuration | None = None,
    **options: int,
) -> LabServer:
    """Return a server with entries of these terms. The first entry adds the voters.

    With `configuration`, a snapshot takes the place of that entry.
    """
    disk = bootstrap_disk(voters)
    if configuration is not None:
        disk.save(SnapshotMeta(1, 1, configuration), ())
    for index, term in enumerate(terms[1:], 2):
        disk.entries.append(Entry(index, term, NORMAL, b"given"))
    # The term is not lower than that of any entry.
    disk.hard_state = max(hard_state, HardState(terms[-1], 0, hard_state.commit))
    settings: dict[str, Any] = {"election_ticks": 10, "heartbeat_ticks": 1, **options}
    server = LabServer(CoreConfig(server_id, **settings), disk, 1, _QUIET, lambda _: ())
    server.run()
    return server


def make_leader(server_id: int = 1, **options: Any) -> LabServer:
    """Return a server that has won the election and has sent its no-op."""
    server = make_server(server_id, **options)
    core = server.core
    others = [peer_id for peer_id in core.configuration.servers if peer_id != server_id]
    server.do(lambda core: core.campaign())
    for other in others:
        if core.role == "pre_candidate":
            server.step(Envelope(other, server_id, core.term + 1, PreVoteResponse(True)))
    for other in others:
        if core.role == "candidate":
            server.step(Envelope(other, server_id, core.term, VoteResponse(True)))
    assert core.role == "leader", f"{core.role} and not leader"
    return server


def make_followed_leader(voters: tuple[int, ...] = (1, 2, 3), **options: int) -> LabServer:
    """Return a leader whose no-op is on all servers."""
    leader = make_leader(voters=voters, **options)
    for follower in voters[1:]:
        leader.receive(follower, AppendResponse(leader.core.log.last_index))
    return leader
