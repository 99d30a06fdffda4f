"""A leader that bad disks keep from committing hands over, but only to a server that can commit."""

from itertools import combinations

import pytest

from raft.consensus.state import MOVING, NO_ROOM
from raft.errors import ProposalDropped
from raft.messages import Envelope, Heartbeat, Poll, PollResponse, PreVote
from tests.raft.consensus.disks import STALL_TICKS, follow, sent
from tests.raft.consensus.link_patterns import PROMISED_TICKS, Case, cases, check
from tests.raft.consensus.server import make_server
from tests.raft.consensus.timed_cluster import ELECTION_TICKS, HUNG, TimedCluster


def commits_in_time(cluster: TimedCluster, limit: int = PROMISED_TICKS) -> bool:
    return cluster.ticks_until_commit(limit) < limit


def stuck_leader() -> TimedCluster:
    """Return three servers whose leader has a hung disk and no link to server 3."""
    cluster = TimedCluster(3)
    cluster.cut((1, 3))
    cluster.slow_down(1, HUNG)
    return cluster


@pytest.mark.slow
def test_successor_search_passes_a_sample_of_link_failure_patterns() -> None:
    for number, case in enumerate(cases()):
        if case.size == 3 or number % 11 == 0:
            check(case, number)


@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize("bad_server", [1, 2, 3])
def test_chain_of_five_servers_commits_through_relays_despite_a_bad_disk(
    bad_server: int, is_full: bool
) -> None:
    lost = frozenset(link for link in combinations(range(1, 6), 2) if link[1] - link[0] > 2)
    case = Case(5, lost, bad_server, is_full)
    assert case.can_commit
    check(case)


def test_leader_with_a_hung_disk_keeps_leading_while_its_followers_commit() -> None:
    cluster = TimedCluster(3)
    cluster.slow_down(1, HUNG)
    for _ in range(PROMISED_TICKS):
        assert commits_in_time(cluster, 1)
    assert cluster.leaders == [1]


@pytest.mark.parametrize("fault", ["unreachable", "hung", "full"])
def test_leader_serves_reads_until_another_server_could_commit(fault: str) -> None:
    """The hung disk is idle, so server 3 only finds out about it because of the poll."""
    cluster = stuck_leader()
    if fault == "unreachable":
        cluster.cut((2, 3))
    cluster.slow_down(3, HUNG if fault == "hung" else 0)
    cluster.fill(3, full=fault == "full")
    for _ in range(2 * PROMISED_TICKS):
        assert not commits_in_time(cluster, 1)
        assert cluster.can_read(1)
        assert cluster.can_read(2)
    cluster.lost -= {(2, 3), (3, 2)}
    cluster.slow_down(3, 0)
    cluster.fill(3, full=False)
    assert commits_in_time(cluster, 2 * ELECTION_TICKS)
    assert cluster.leaders == [2]


def test_stuck_leader_hands_over_to_a_quorum_of_slow_disks() -> None:
    cluster = stuck_leader()
    cluster.slow_down(2, 8)
    cluster.slow_down(3, 22)
    assert commits_in_time(cluster, 200)


@pytest.mark.parametrize(("other_ticks", "leader"), [(0, 2), (15, 1)])
def test_slow_leader_hands_over_only_to_a_faster_quorum(other_ticks: int, leader: int) -> None:
    cluster = TimedCluster(3)
    cluster.cut((1, 3))
    cluster.slow_down(1, 15)
    cluster.slow_down(3, other_ticks)
    for _ in range(10):
        assert commits_in_time(cluster)
    assert cluster.leaders == [leader]


def test_leader_hands_over_during_a_slow_write_before_its_disk_counts_as_stalled() -> None:
    assert commits_in_time(stuck_leader(), STALL_TICKS - 1)


def test_leader_whose_disk_is_fast_again_keeps_leading() -> None:
    cluster = TimedCluster(3)
    for write_ticks in (15, 0):
        cluster.slow_down(1, write_ticks)
        assert commits_in_time(cluster, 1)
        cluster.run(4 * ELECTION_TICKS)
    cluster.cut((1, 3))
    cluster.run(4 * ELECTION_TICKS)
    assert cluster.leaders == [1]


def test_follower_that_cannot_campaign_still_responds_to_a_poll() -> None:
    """Otherwise, a full leader would mistake it for an earlier release and hand over to it."""
    server = make_server(voters=(2, 3))
    server.receive(2, Heartbeat(1, 0))
    assert sent(server.receive(2, Poll(7))) == [PollResponse(7, 0)]


def test_full_leader_without_a_successor_commits_until_its_memory_limit() -> None:
    cluster = TimedCluster(3, max_append_bytes=1000, max_uncommitted_bytes=1000)
    leader = cluster.servers[1].core
    cluster.cut((2, 3))
    cluster.fill(1)
    with pytest.raises(ProposalDropped, match=MOVING):
        leader.propose(b"a")
    assert commits_in_time(cluster, 2 * ELECTION_TICKS)
    leader.propose(bytes(1000))
    cluster.run(1)
    with pytest.raises(ProposalDropped, match=NO_ROOM):
        leader.propose(b"a")
    cluster.lost.clear()
    assert commits_in_time(cluster, ELECTION_TICKS)
    assert cluster.leaders != [1]


def test_full_leader_hands_over_within_a_few_ticks() -> None:
    cluster = TimedCluster(3)
    cluster.fill(1)
    assert commits_in_time(cluster, 4)
    assert cluster.leaders != [1]


def test_full_leader_keeps_leading_if_too_few_disks_are_left_for_a_quorum() -> None:
    cluster = TimedCluster(3)
    term = cluster.term
    cluster.fill(3)
    cluster.fill(1)
    cluster.run(4 * ELECTION_TICKS)
    assert (cluster.leaders, cluster.term) == ([1], term)


def test_full_leader_does_not_override_a_requested_transfer() -> None:
    cluster = TimedCluster(3)
    leader = cluster.servers[1].core
    cluster.cut((1, 3))
    leader.transfer_leadership(3)
    cluster.fill(1)
    cluster.run(ELECTION_TICKS - 1)
    assert (cluster.leaders, leader.status().transferee) == ([1], 3)


def test_follower_whose_idle_disk_hangs_does_not_become_the_successor() -> None:
    cluster = TimedCluster(5)
    cluster.slow_down(2, HUNG)
    cluster.fill(1)
    assert commits_in_time(cluster, 4)


def test_leader_that_still_commits_does_not_wait_for_a_lagging_successor() -> None:
    cluster = TimedCluster(5)
    cluster.cut((3, 4), (3, 5), (4, 5))
    cluster.slow_down(2, 20)
    assert commits_in_time(cluster, 1)
    cluster.fill(1)
    cluster.run(ELECTION_TICKS + 1)
    for _ in range(PROMISED_TICKS):
        assert commits_in_time(cluster, 1)


def test_slow_leader_rarely_probes_the_disk_that_its_clients_wait_for() -> None:
    cluster = TimedCluster(3)
    cluster.stop(3)
    cluster.slow_down(1, 15)
    cluster.servers[1].core.propose(b"a")
    cluster.run(4 * ELECTION_TICKS)
    for _ in range(PROMISED_TICKS):
        cluster.run(1)
        assert cluster.servers[1].writing is None


def test_poll_notices_that_the_disk_of_a_disconnected_server_has_recovered() -> None:
    cluster = stuck_leader()
    cluster.slow_down(3, HUNG)
    assert not commits_in_time(cluster, 3 * PROMISED_TICKS)
    cluster.slow_down(3, 0)
    assert commits_in_time(cluster, ELECTION_TICKS + 2)


def test_poll_makes_a_stalled_server_without_a_leader_probe_its_disk() -> None:
    server = make_server()
    follow(server, ELECTION_TICKS)
    server.holds_writes = True
    server.do(lambda core: core.probe_disks(everywhere=False))
    server.tick(2 * STALL_TICKS)
    server.finish_write()
    server.tick(2 * ELECTION_TICKS)
    assert (server.core.disk_stalled, server.writing) == (True, None)
    server.step(Envelope(2, 1, server.core.term + 1, PreVote(1, 1, poll_round=7)))
    assert server.writing is not None
