"""Cluster time: it continues after restarts and snapshots, and never decreases."""

import pytest

from raft.codec import Batch, DecodeError
from raft.consensus.cluster_time import ClusterTime, TimeBound
from raft.messages import (
    DISK_FULL,
    Append,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    PreVoteResponse,
    ReadIndex,
    ReadIndexResponse,
    VoteResponse,
)
from raft.storage.recovery import LogImage, Unrecoverable, recover
from raft.types import LAST_TIME, NORMAL, Configuration, Entry, HardState, SnapshotMeta
from tests.raft.consensus.server import LabServer, make_followed_leader, make_leader, make_server

SECOND = 1_000_000_000


def test_time_advances_from_the_last_stamp() -> None:
    moment = 7_000 * SECOND
    time = ClusterTime(50, lambda: moment, longest_step=SECOND)
    assert time.advance() == 50
    moment += 30
    assert time.advance() == 80


def test_time_advances_by_at_most_one_step_after_a_suspension() -> None:
    """Otherwise all keys with a TTL could expire at once."""
    moment = 0
    time = ClusterTime(0, lambda: moment, longest_step=SECOND)
    moment = 3600 * SECOND
    assert time.advance() == SECOND
    moment += 5
    assert time.advance() == SECOND + 5


def test_time_pauses_while_the_clock_jumps_back_and_then_resumes() -> None:
    moment = 7_000 * SECOND
    time = ClusterTime(50, lambda: moment, longest_step=SECOND)
    moment = -SECOND
    assert time.advance() == 50
    moment += 30
    assert time.advance() == 80


def test_time_saturates_at_the_highest_storable_value() -> None:
    """A forged entry may have brought it there."""
    moment = 0
    time = ClusterTime(LAST_TIME - 5, lambda: moment, longest_step=SECOND)
    moment = 10
    assert time.advance() == time.advance() == LAST_TIME


def last_time(server: LabServer) -> int:
    return server.core.log.last_time


def test_leader_stamps_an_entry_with_the_time_of_its_append() -> None:
    leader = make_leader(voters=(1,))
    began = last_time(leader)
    leader.tick(30)
    leader.do(lambda core: core.propose(b"x"))
    assert last_time(leader) == began + 3 * SECOND


def test_time_stands_still_until_the_leader_commits_again() -> None:
    leader = make_leader()
    leader.receive(2, AppendResponse(leader.core.log.last_index))
    began = leader.core.cluster_time()
    for _ in range(50):
        leader.do(lambda core: core.propose(b"x"))  # Its own write is no progress.
        leader.tick()
        leader.receive(2, HeartbeatResponse(0))
    (answer,) = leader.receive(2, ReadIndex(7))
    assert answer.message.cluster_time == leader.core.cluster_time() == began + 6 * SECOND // 10
    leader.receive(2, AppendResponse(leader.core.log.last_index))
    leader.tick(8)
    assert leader.core.cluster_time() == began + 14 * SECOND // 10


@pytest.mark.parametrize(
    ("options", "term_ticks", "is_compacted", "pause_ticks"),
    [
        ({}, 50, False, 0),
        ({"election_pause_seconds": 1}, 50, False, 10),
        ({"election_pause_seconds": 1}, 50, True, 10),
        ({"election_pause_seconds": 1}, 3, False, 3),
        ({"election_pause_seconds": 1}, 0, False, 0),
    ],
)
def test_pause_after_an_election_is_no_longer_than_the_previous_term(
    options: dict[str, int], term_ticks: int, is_compacted: bool, pause_ticks: int
) -> None:
    server, tick = make_server(1, **options), SECOND // 10
    ended = 7 * SECOND + term_ticks * tick
    entries = [Entry(2, 2, NORMAL, b"x", 7 * SECOND), Entry(3, 2, NORMAL, b"y", ended)]
    server.receive(2, Append(1, 1, 3, entries), term=2)
    if is_compacted:
        server.compact(server.save_snapshot().index)
    server.do(lambda core: core.campaign())
    for response in (PreVoteResponse(True), VoteResponse(True), AppendResponse(4)):
        server.receive(3, response, term=3)
    for ticks in range(15):
        assert server.core.is_in_election_pause() == (ticks < pause_ticks)
        assert server.core.cluster_time() == ended + max(ticks - pause_ticks, 0) * tick
        server.tick()


def test_sole_voter_does_not_pause_after_a_restart() -> None:
    leader = make_leader(voters=(1,), election_pause_seconds=1)
    leader.tick(30)
    leader.do(lambda core: core.propose(b"x"))
    restarted = LabServer(leader.config, leader.disk, 99, leader.core._state.logger, leader.fetch)
    restarted.run()
    restarted.tick()
    assert (restarted.core.role, restarted.core.is_in_election_pause()) == ("leader", False)


def test_bound_counts_from_when_the_confirmed_read_began() -> None:
    moment = 100
    bound = TimeBound(lambda: moment)
    for context in (1, 2, 3):
        bound.ask(context)
        moment += 10
    bound.ask(2)
    assert bound.get() is None
    bound.confirm(2, 5_000)
    assert bound.get() == 5_020
    for context in (1, 2):
        bound.confirm(context, 4_000)
    moment += 10
    assert bound.get() == 5_030
    bound.confirm(3, 0)
    assert bound.get() is None


def test_bound_outlasts_its_leader_until_there_is_another() -> None:
    follower = make_server(1)
    follower.receive(2, Heartbeat(0, 0), term=2)
    follower.do(lambda core: core.read_index(7))
    follower.receive(2, ReadIndexResponse(7, 1, 9 * SECOND))
    follower.tick(30)
    assert (follower.core.leader, follower.core.latest_cluster_time()) == (0, 12 * SECOND)
    follower.receive(3, Heartbeat(0, 0), term=3)
    assert follower.core.latest_cluster_time() is None


def test_time_continues_after_restart_compaction_and_snapshot() -> None:
    leader = make_leader(voters=(1,))
    leader.tick(30)
    leader.do(lambda core: core.propose(b"x"))
    stamp = last_time(leader)
    meta = leader.save_snapshot()
    leader.compact(meta.index)
    assert (meta.time, last_time(leader)) == (stamp, stamp)
    leader.disk.entries = []
    restarted = LabServer(leader.config, leader.disk, 99, leader.core._state.logger, leader.fetch)
    assert last_time(restarted) == stamp
    restarted.tick()
    assert restarted.core.role == "leader"
    assert last_time(restarted) == stamp


def test_follower_ignores_an_append_with_decreasing_times() -> None:
    """A server could not open a log with such entries."""
    follower = make_server(1)
    follower.receive(2, Append(1, 1, 1, [Entry(2, 2, NORMAL, b"x", 50)]), term=2)
    assert follower.receive(2, Append(2, 2, 1, [Entry(3, 2, NORMAL, b"y", 49)])) == []
    assert follower.core.log.last_index == 2
    (answer,) = follower.receive(2, Append(2, 2, 1, [Entry(3, 2, NORMAL, b"y", 60)]))
    assert answer.message == AppendResponse(3)


def test_log_on_disk_with_decreasing_times_is_rejected() -> None:
    hard_state = HardState(1, 0, 0)
    image = LogImage()
    image.replay(Batch(None, [Entry(1, 1, NORMAL, b"", 50)], hard_state))
    with pytest.raises(DecodeError, match=r"entry 2 has an earlier time \(49\)"):
        image.replay(Batch(None, [Entry(2, 1, NORMAL, b"", 49)], hard_state))
    image.replay(Batch(None, [Entry(2, 1, NORMAL, b"", 50)], hard_state))
    with pytest.raises(Unrecoverable, match="entry 2 is older than the snapshot before it"):
        recover(image, SnapshotMeta(1, 1, Configuration((1,)), 51), b"")


def test_time_stands_still_while_the_leader_drains_its_backlog() -> None:
    leader = make_leader()
    for _ in range(5):
        leader.do(lambda core: core.propose(b"x"))
    leader.do(lambda core: core.drain(hand_over=False))
    leader.tick()
    began = leader.core.cluster_time()
    for index in range(2, leader.core.log.last_index + 1):
        leader.tick(2)
        leader.receive(2, AppendResponse(index))
    assert leader.core.cluster_time() == began
    leader.tick(4)
    assert leader.core.cluster_time() > began


@pytest.mark.parametrize(("responsive", "seconds"), [((2,), 0), ((2, 3), 5)])
def test_time_stands_still_while_too_few_voters_have_space(
    responsive: tuple[int, ...], seconds: int
) -> None:
    """The leader then rejects proposals, so no entry is waiting."""
    leader = make_followed_leader()

    def run(ticks: int, voters: tuple[int, ...]) -> int:
        began = leader.core.cluster_time()
        for _ in range(ticks):
            for voter in voters:
                leader.receive(voter, HeartbeatResponse(0))
            leader.receive(2, AppendResponse(DISK_FULL))
            leader.tick()
        return leader.core.cluster_time() - began

    run(30, responsive)
    assert leader.core.log.commit_index == leader.core.log.last_index
    assert run(50, responsive) == seconds * SECOND
    run(1, (2, 3))
    assert run(10, (2, 3)) == SECOND


def test_pause_is_measured_in_a_log_whose_earlier_terms_are_compacted() -> None:
    server = make_server(1, election_pause_seconds=1)
    server.receive(
        2, Append(1, 1, 9, [Entry(index, 2, NORMAL, b"x") for index in range(2, 10)]), term=2
    )
    server.compact(server.save_snapshot().index)
    entries = [Entry(10, 3, NORMAL, b"x", SECOND), Entry(11, 3, NORMAL, b"y", 12 * SECOND // 10)]
    server.receive(2, Append(9, 2, 11, entries), term=3)
    server.do(lambda core: core.campaign())
    for response in (PreVoteResponse(True), VoteResponse(True), AppendResponse(12)):
        server.receive(3, response, term=4)
    for is_paused in (True, True, False):
        assert server.core.is_in_election_pause() == is_paused
        server.tick()
