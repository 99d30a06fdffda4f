"""Disks are probed when someone asks, and only if no other write shows that they work."""

import pytest

from raft.lab.server import LabServer
from raft.messages import Append, Heartbeat, ProbeDisk
from tests.raft.consensus.disks import OVERDUE_TICKS, SECOND, STALL_TICKS, follow
from tests.raft.consensus.server import make_server
from tests.raft.consensus.timed_cluster import HUNG, TimedCluster

IDLE_TICKS = 10


def idle_follower() -> LabServer:
    server = make_server()
    follow(server, IDLE_TICKS)
    server.holds_writes = True
    return server


def probe(server: LabServer) -> list[int]:
    """Ask for probes, and return the servers to which the request is passed on."""
    sent = server.do(lambda core: core.probe_disks())
    return [envelope.recipient for envelope in sent if envelope.message == ProbeDisk()]


@pytest.mark.parametrize("asked", [1, 2, 3])
def test_one_request_reveals_the_hung_disks_of_other_servers(asked: int) -> None:
    cluster = TimedCluster(3)
    core = cluster.servers[asked].core
    for server_id in {1, 2, 3} - {asked}:
        cluster.slow_down(server_id, HUNG)
    cluster.run(100)
    assert [server.writing for server in cluster.servers.values()] == [None] * 3
    core.probe_disks()
    cluster.run(STALL_TICKS + 4)
    assert not core.can_commit


def test_probe_request_causes_one_probe_and_repeats_are_forwarded_once_per_tick() -> None:
    server = idle_follower()
    assert [probe(server), server.core.awaits_disk] == [[2, 3], True]
    server.finish_write()
    follow(server, 100)
    assert (server.writing, server.core.awaits_disk) == (None, False)
    assert [probe(server), probe(server)] == [[2, 3], []]


def test_local_disk_probe_sends_no_messages() -> None:
    server = idle_follower()
    assert server.do(lambda core: core.probe_disks(everywhere=False)) == []
    assert server.writing is not None


def test_busy_disk_is_not_probed() -> None:
    cluster = TimedCluster(1)
    server = cluster.servers[1]
    server.holds_writes = True
    for _ in range(3):
        server.do(lambda core: core.propose(b"a"))
        assert server.writing is not None
        assert server.writing.entries
        server.finish_write()
        for _ in range(IDLE_TICKS - 1):
            probe(server)
            server.tick()
    server.do(lambda core: core.propose(b"a"))
    server.finish_write()
    server.tick(100)
    assert server.writing is None


def test_full_disk_is_not_probed() -> None:
    server = idle_follower()
    server.core.report_disk_full(full=True)
    probe(server)
    assert (server.writing, server.core.awaits_disk) == (None, False)


def test_unusually_long_write_is_awaited_until_the_disk_counts_as_stalled() -> None:
    server = idle_follower()
    server.receive(2, Append(1, 1, 1, [SECOND]))
    awaits_disk = []
    for ticks in (1, 1, STALL_TICKS):
        server.tick(ticks)
        awaits_disk.append(server.core.awaits_disk)
    assert awaits_disk == [False, True, False]


def test_probe_waits_for_a_leader_so_that_it_delays_no_vote() -> None:
    server = make_server()
    server.holds_writes = True
    server.tick(IDLE_TICKS)
    assert (probe(server), server.writing) == ([], None)
    server.receive(2, Heartbeat(1, 0))
    assert server.writing is not None


def test_consistently_slow_disk_is_probed_only_once_more() -> None:
    server = idle_follower()
    probe(server)
    for _ in range(2):
        follow(server, STALL_TICKS)
        server.finish_write()
        follow(server, IDLE_TICKS)
    assert (server.core.disk_stalled, server.writing) == (True, None)


@pytest.mark.parametrize("ticks", [STALL_TICKS + 1, OVERDUE_TICKS])
def test_disk_that_hung_is_probed_once_more_to_notice_its_recovery(ticks: int) -> None:
    server = idle_follower()
    probe(server)
    assert follow(server, ticks).disk_stalled
    assert not server.core.awaits_disk
    server.holds_writes = False
    server.finish_write()
    assert not follow(server, IDLE_TICKS).disk_stalled


def test_disk_that_hangs_repeatedly_is_probed_until_it_recovers() -> None:
    server = idle_follower()
    probe(server)
    for _ in range(2):
        follow(server, OVERDUE_TICKS)
        server.finish_write()
        assert follow(server, IDLE_TICKS).disk_stalled
    server.finish_write()
    assert not follow(server, 1).disk_stalled


def test_each_short_stall_is_followed_by_a_probe_that_notices_the_recovery() -> None:
    server = idle_follower()
    for _ in range(2):
        probe(server)
        follow(server, STALL_TICKS + 2)
        server.finish_write()
        assert follow(server, IDLE_TICKS).disk_stalled
        assert server.writing is not None
        server.finish_write()
        assert not follow(server, IDLE_TICKS).disk_stalled
