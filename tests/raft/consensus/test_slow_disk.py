"""A slow or hung disk delays nobody, counts towards no commit, and is noticed."""

import pytest

from raft.lab.server import LabServer
from raft.messages import (
    DISK_FULL,
    Append,
    AppendReject,
    AppendResponse,
    Envelope,
    Heartbeat,
    HeartbeatResponse,
    Received,
)
from raft.types import NORMAL, Entry
from tests.raft.consensus.disks import OVERDUE_TICKS, SECOND, STALL_TICKS, THIRD, follow, sent
from tests.raft.consensus.server import make_followed_leader, make_server


def slow_follower(**options: int) -> LabServer:
    server = make_server(**options)
    server.holds_writes = True
    assert sent(server.receive(2, Append(1, 1, 2, [SECOND]))) == []
    assert server.core.applied_index == 1
    assert sent(server.tick(2)) == [Received(2)]
    return server


def lead(leader: LabServer, ticks: int, *stalled: int) -> None:
    for _ in range(ticks):
        for follower in (2, 3):
            leader.receive(follower, HeartbeatResponse(0, follower in stalled))
        leader.tick(1)


def propose(leader: LabServer) -> list[object]:
    return [*sent(leader.do(lambda core: core.propose(b"a")))]


# ---------------------------------------------------------------------------------- followers


def test_follower_stops_waiting_for_a_slow_disk_until_a_write_is_fast_again() -> None:
    server = slow_follower()
    assert server.core.applied_index == 2
    server.finish_write()
    server.holds_writes = True
    assert sent(server.receive(2, Append(2, 1, 3, [THIRD]))) == [Received(3)]
    assert server.core.applied_index == 3
    assert sent(server.finish_write()) == [AppendResponse(3)]
    server.holds_writes = True
    assert sent(server.receive(2, Append(3, 1, 4, [Entry(4, 1, NORMAL, b"c")]))) == []
    assert server.core.applied_index == 3


def test_follower_limits_the_entries_that_wait_for_its_disk() -> None:
    server = slow_follower(max_append_bytes=100, max_uncommitted_bytes=100)
    assert sent(server.receive(2, Append(2, 1, 2, [Entry(3, 1, NORMAL, bytes(100))]))) == []


def test_idle_follower_notices_that_its_disk_hangs_and_that_it_has_recovered() -> None:
    server = make_server(probe_disk=True)
    server.receive(2, Append(1, 1, 1, []))
    assert not follow(server, 100).disk_stalled
    server.holds_writes = True
    assert not follow(server, STALL_TICKS).disk_stalled
    assert follow(server, 10).disk_stalled
    server.finish_write()
    server.holds_writes = False
    # Only a write that is fast enough clears it.
    assert follow(server, 1).disk_stalled
    assert not follow(server, 10).disk_stalled
    assert (server.core.log.last_index, len(server.disk.entries)) == (1, 1)


def test_disk_is_only_probed_on_request() -> None:
    server = make_server()
    server.holds_writes = True
    follow(server, 100)
    assert server.writing is None


def test_follower_learns_from_the_leader_whether_writes_work() -> None:
    server = make_server()
    for can_commit in (True, False, True):
        server.receive(2, Heartbeat(1, 0, can_commit))
        assert server.core.can_commit == can_commit


def test_follower_forgets_what_the_previous_leader_reported() -> None:
    server = make_server()
    server.receive(2, Heartbeat(1, 0, False))
    server.step(Envelope(3, 1, 2, Append(1, 1, 1, [])))
    assert server.core.can_commit


def test_entries_that_a_new_leader_has_removed_are_not_overdue() -> None:
    server = make_server()
    server.receive(2, Append(1, 1, 1, [SECOND, THIRD]))
    server.tick(1)
    server.step(Envelope(3, 1, 2, Append(1, 1, 2, [Entry(2, 2, NORMAL, b"new")])))
    for _ in range(OVERDUE_TICKS):
        server.tick(1)
        server.receive(3, Heartbeat(2, 0))
    assert server.core.can_commit


def test_follower_of_an_earlier_release_notices_entries_that_stay_uncommitted() -> None:
    server = make_server()
    server.receive(2, Append(1, 1, 1, [SECOND]))
    follow(server, OVERDUE_TICKS)
    assert not server.core.can_commit
    server.receive(2, Heartbeat(2, 0))
    follow(server, 2)
    assert server.core.can_commit


def test_follower_is_far_behind_while_committed_entries_are_overdue() -> None:
    server = slow_follower()
    server.receive(2, Append(2, 1, 3, []))
    follow(server, OVERDUE_TICKS - 1)
    assert not server.core.is_far_behind
    follow(server, 1)
    assert server.core.is_far_behind
    server.receive(2, Append(2, 1, 3, [THIRD]))
    follow(server, 2)
    assert not server.core.is_far_behind


def test_follower_learns_that_it_is_far_behind_from_an_append_that_it_rejects() -> None:
    server = make_server()
    server.receive(2, Append(9, 1, 9, []))
    follow(server, OVERDUE_TICKS)
    assert server.core.is_far_behind


def test_conflicting_entries_do_not_hide_that_a_follower_is_far_behind() -> None:
    server = make_server(terms=(1, 1, 1, 1))
    server.receive(2, Append(3, 2, 3, []), term=2)
    follow(server, OVERDUE_TICKS)
    assert server.core.is_far_behind


def test_candidate_is_not_far_behind() -> None:
    server = make_server()
    server.receive(2, Append(9, 1, 9, []))
    follow(server, OVERDUE_TICKS)
    server.tick(OVERDUE_TICKS)
    assert server.core.role == "pre_candidate"
    assert not server.core.is_far_behind


def test_follower_that_trails_a_busy_leader_closely_is_not_far_behind() -> None:
    server = make_server()
    for index in range(2, 2 * OVERDUE_TICKS):
        server.receive(2, Append(index - 1, 1, index + 3, [Entry(index, 1, NORMAL, b"a")]))
        server.tick(1)
        assert not server.core.is_far_behind


def test_server_that_cannot_campaign_notices_that_its_leader_is_gone() -> None:
    server = make_server(voters=(2, 3))
    server.receive(2, Heartbeat(1, 0))
    server.tick(21)
    assert (server.core.leader, server.core.can_commit) == (2, False)


def test_server_without_a_leader_cannot_commit() -> None:
    assert not make_server().core.can_commit


# ------------------------------------------------------------------------------------ leaders


def test_leader_keeps_a_slow_follower_up_to_date_but_does_not_count_it() -> None:
    leader = make_followed_leader(max_inflight_messages=1)
    log = leader.core.log
    for _ in range(3):
        (append,) = propose(leader)
        assert isinstance(append, Append)
        assert append.entries[-1].index == log.last_index
        leader.receive(2, Received(log.last_index))
    assert log.commit_index == 2
    # Not `CommitTo`, because a restart may have lost the entries.
    assert sent(leader.receive(3, AppendResponse(5))) == [Append(5, 2, 5, [])]
    (again,) = sent(leader.receive(2, AppendReject(5, 2, 2)))
    assert isinstance(again, Append)
    assert again.prev_index == 2


def test_leader_resumes_after_the_last_entry_that_a_slow_follower_received() -> None:
    leader = make_followed_leader()
    propose(leader)
    leader.receive(2, Received(3))
    assert sent(leader.do(lambda core: core.report_unreachable(2))) == [Append(3, 2, 2, [])]


def test_receipt_from_a_slow_follower_releases_the_entries_that_were_held_back() -> None:
    leader = make_followed_leader(max_inflight_messages=1)
    propose(leader)
    assert propose(leader) == []
    assert sent(leader.receive(2, Received(3))) == [Append(3, 2, 2, [leader.disk.entries[-1]])]


def test_leader_ignores_a_receipt_from_an_unknown_server() -> None:
    assert make_followed_leader().receive(9, Received(2)) == []


def test_leader_ignores_the_receipt_of_entries_that_it_never_sent() -> None:
    leader = make_followed_leader()
    leader.receive(2, Received(99))
    assert leader.core.status().followers[2].next_index == 3


@pytest.mark.parametrize(("stalled", "can_commit"), [((), True), ((2,), True), ((2, 3), False)])
def test_leader_can_commit_while_a_quorum_of_disks_works(
    stalled: tuple[int, ...], can_commit: bool
) -> None:
    leader = make_followed_leader()
    lead(leader, 1, *stalled)
    assert leader.core.can_commit == can_commit
    assert sent(leader.tick(1)) == [Heartbeat(2, 0, can_commit)]
    lead(leader, 1)
    assert leader.core.can_commit


def test_leader_does_not_count_its_own_hung_disk() -> None:
    leader = make_followed_leader(probe_disk=True)
    leader.holds_writes = True
    lead(leader, 10 + STALL_TICKS)
    assert leader.core.can_commit
    lead(leader, 1, 2)
    assert not leader.core.can_commit


@pytest.mark.parametrize("fault", ["own disk full", "disk full", "silent", "lagging"])
def test_leader_with_one_stalled_follower_cannot_commit_after_another_fault(fault: str) -> None:
    leader = make_followed_leader(check_quorum=False)
    lead(leader, 1, 3)
    assert leader.core.can_commit
    if fault == "own disk full":
        leader.core.report_disk_full(full=True)
    elif fault == "disk full":
        leader.receive(2, AppendResponse(DISK_FULL))
    elif fault == "silent":
        leader.tick(30)
    else:
        propose(leader)
        lead(leader, OVERDUE_TICKS, 3)
    assert (leader.core.role, leader.core.can_commit) == ("leader", False)


def test_follower_that_responds_but_persists_nothing_counts_as_lagging() -> None:
    leader = make_followed_leader()
    lead(leader, 2 * OVERDUE_TICKS)
    propose(leader)
    leader.receive(3, AppendResponse(3))
    lead(leader, OVERDUE_TICKS - 2)
    assert not leader.core.status().followers[2].is_behind
    lead(leader, 2)
    assert [follower.is_behind for follower in leader.core.status().followers.values()] == [
        True,
        False,
    ]
    leader.receive(2, AppendResponse(3))
    lead(leader, 2)
    assert not leader.core.status().followers[2].is_behind
