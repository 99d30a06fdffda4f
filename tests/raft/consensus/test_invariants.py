"""`check` detects a core that breaks an invariant; the numbers are those of the module."""

from collections.abc import Callable

import pytest

from raft.consensus.candidate import Candidate
from raft.consensus.invariants import check, observe
from raft.consensus.leader import Leader
from raft.messages import AppendResponse, Envelope, Heartbeat
from raft.types import Configuration, EntryID, HardState, SnapshotMeta
from tests.raft.consensus.server import LabServer, make_leader, make_server


def make_follower() -> LabServer:
    server = make_server(terms=(1, 1, 1))
    server.receive(2, Heartbeat(2, 0))
    return server


def make_candidate() -> LabServer:
    server = make_server(pre_vote=False)
    server.do(lambda core: core.campaign())
    return server


def leader_role(server: LabServer) -> Leader:
    role = server.core._elections.role
    assert isinstance(role, Leader)
    return role


def win_without_transition(server: LabServer) -> None:
    role = server.core._elections.role
    assert isinstance(role, Candidate)
    role.votes = {1: True, 2: True}


@pytest.mark.parametrize(
    ("make", "corrupt", "problem"),
    [
        (
            make_follower,
            lambda server: setattr(server.core.log, "commit_index", 9),
            "commit 9, last 3",
        ),
        (make_follower, lambda server: setattr(server.core._state, "term", 0), "in term 0"),
        (make_follower, lambda server: setattr(server.core._state, "leader", 1), "leads itself"),
        (make_candidate, win_without_transition, "goes on with"),
        (make_leader, lambda server: setattr(server.core._state, "vote", 2), "has voted for 2"),
        (make_leader, lambda server: leader_role(server).progress.pop(3), "of \\(1, 2, 3\\)"),
        (
            make_leader,
            lambda server: setattr(leader_role(server), "uncommitted_bytes", 1),
            "1 counted",
        ),
        (
            make_follower,
            lambda server: server.core._state.send(1, Heartbeat(0, 0)),
            "sent to itself",
        ),
        (
            make_follower,
            lambda server: server.core._state.messages_after_write.append(
                Envelope(1, 2, 0, AppendResponse(1))
            ),
            "waits for a write in term 1",
        ),
        (
            make_follower,
            lambda server: server.core.log.compact(2),
            "log begins after 2@1, snapshot 0",
        ),
    ],
    ids=["1", "2", "3-follower", "3-candidate", "4", "5", "6", "7-now", "7-after-write", "8"],
)
def test_check_detects_a_corrupt_core(
    make: Callable[[], LabServer], corrupt: Callable[[LabServer], object], problem: str
) -> None:
    """With and without an earlier moment to compare with."""
    server = make()
    before = check(None, server.core)
    corrupt(server)
    for earlier in (None, before):
        with pytest.raises(AssertionError, match=problem):
            check(earlier, server.core)


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"term": 2}, "term 2 -> 1"),
        ({"commit_index": 2}, "-> commit"),
        ({"applied_index": 9}, "9 -> applied"),
        ({"base": EntryID(9, 1)}, "base 9@1, 0@0"),
        ({"snapshot_index": 9}, "snapshot 9 lost"),
        ({"vote": 3}, "votes 3, 1"),
        ({"commit_term": 9}, "committed 1@9 is gone"),
        ({"role": "leader"}, "leader became candidate"),
        ({"configuration": Configuration((1, 4, 5))}, "voters \\(1, 4, 5\\) -> \\(1, 2, 3\\)"),
    ],
    ids=["9-term", "9-commit", "9-applied", "9-base", "9-snapshot", "10", "11", "12", "13"],
)
def test_check_detects_an_impossible_step(changes: dict[str, object], problem: str) -> None:
    server = make_server(hard_state=HardState(1, 1, 1))
    before = observe(server.core)
    server.core._elections.role = Candidate(server.core._state, False, 10)
    check(before, server.core)
    with pytest.raises(AssertionError, match=problem):
        check(before._replace(**changes), server.core)


def test_check_detects_a_leader_that_loses_entries_or_acknowledgements() -> None:
    """Invariant 11."""
    leader = make_leader()
    before = observe(leader.core)
    with pytest.raises(AssertionError, match="2: match 9 -> 0"):
        check(before._replace(match_indexes={**before.match_indexes, 2: 9}), leader.core)
    with pytest.raises(AssertionError, match="has overwritten 2@1"):
        check(before._replace(last_term=1), leader.core)


def test_check_detects_a_candidate_that_restores_a_snapshot() -> None:
    """Invariant 8."""
    server = make_server()
    server.core.log.restore(EntryID(5, 1), 0)
    server.core._state.restoring = SnapshotMeta(5, 2, Configuration((1, 2, 3)))
    server.core._elections.role = Candidate(server.core._state, True, 10)
    with pytest.raises(AssertionError, match="a pre_candidate restores"):
        check(None, server.core)
