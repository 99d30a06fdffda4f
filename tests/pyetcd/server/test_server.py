"""What a member does by itself: it gets a leader soon, publishes itself and writes snapshots."""

from typing import Any
from unittest.mock import AsyncMock

import pytest

from pyetcd.server import snapshots
from pyetcd.server.server import PUBLISH_SECONDS
from pyetcd.v2.commands import Create
from pyetcd.version import STORAGE_VERSION
from raft.runtime.snapshot_policy import RETRY_SECONDS
from scripts.sim import Load
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put

# Of `SimulatedCluster`.
ELECTION_TIMEOUT_SECONDS = 1


@pytest.mark.parametrize("servers", [1, 3, 5])
def test_started_cluster_has_a_leader_before_an_election_timeout(servers: int):
    cluster = SimulatedCluster(servers, start_seconds=ELECTION_TIMEOUT_SECONDS / 2)
    assert len(cluster.followers) == servers - 1
    assert cluster.leader.server.term == 2, "the votes were split"


def test_restarted_member_does_not_disturb_the_leader():
    cluster = SimulatedCluster()
    leader = cluster.leader
    cluster.kill(cluster.followers[0])
    cluster.restart()
    cluster.run(2)
    assert (cluster.leader, leader.server.term) == (leader, 2)


@pytest.mark.parametrize("has_stopped", [True, False])
def test_leader_counts_as_lost_only_when_both_connections_are_down(has_stopped: bool):
    """Then its followers do not wait for the election timeout."""
    cluster = SimulatedCluster()
    member, leader = cluster.followers[0], cluster.leader
    reports: list[None] = []
    member.server.node.report_leader_lost = lambda: reports.append(None)
    if has_stopped:
        cluster.kill(leader)
    member.server.transport.events.on_stream_lost(leader.process.server_id)
    cluster.run(0.1)
    assert len(reports) == has_stopped


@pytest.mark.slow
@pytest.mark.every_build
def test_started_members_publish_name_urls_and_version(caplog: pytest.LogCaptureFixture):
    """Scripts wait for the log line."""
    with caplog.at_level("INFO"):
        cluster = SimulatedCluster()
    for member in cluster.running():
        members = member.server.cluster.in_order()
        assert [listed.name for listed in members] == ["m1", "m2", "m3"]
        assert members[0].client_urls == ("http://m1:2379",)
        assert member.server.cluster.version == STORAGE_VERSION
    assert "published {Name:m1 ClientURLs:[http://m1:2379]} to cluster c1" in caplog.text


def test_member_publishes_its_attributes_once_there_is_a_quorum(caplog: pytest.LogCaptureFixture):
    cluster = SimulatedCluster(start_seconds=0)
    alone, *others = cluster.running()
    for other in others:
        cluster.kill(other)
    cluster.run(10)
    assert caplog.text.count("cannot reach 2 (m2 at http://10.0.0.2:2380), 3 (m3 at") == 1
    cluster.restart()
    cluster.run(2)
    assert alone.server.cluster.members[1].client_urls == ("http://m1:2379",)


def test_member_publishes_its_attributes_once_its_disk_has_space():
    cluster = SimulatedCluster(1, segment_bytes=4096, start_seconds=0)
    (member,) = cluster.running()
    member.process.driver.disk_filled(full=True)
    cluster.run(PUBLISH_SECONDS / 2)
    assert member.server.cluster.members[1].client_urls == ()
    member.process.driver.disk_filled(full=False)
    cluster.run(PUBLISH_SECONDS)
    assert member.server.cluster.members[1].client_urls == ("http://m1:2379",)


# ------------------------------------------------------------------------------------ snapshots


def write(cluster: SimulatedCluster, count: int, value: str = "v") -> list[Any]:
    """Return the result of the last write."""
    results: list[Any] = []
    for _ in range(count):
        results = propose(cluster.leader, put("/a", value))
        cluster.run(0.02)
    cluster.run(0.2)
    return results


def snapshot_index(cluster: SimulatedCluster) -> int:
    return cluster.leader.process.core.snapshot_index


def test_snapshots_are_snapshot_count_entries_apart():
    """Also if the member restarts between them."""
    cluster = SimulatedCluster(1, load=Load(snapshot_count=20))
    write(cluster, 20)
    assert snapshot_index(cluster) == 20
    cluster.kill(cluster.leader)
    cluster.restart()
    cluster.run(1)
    write(cluster, 39 - cluster.leader.server.raft_index)
    assert snapshot_index(cluster) == 20
    write(cluster, 1)
    assert snapshot_index(cluster) == 40


@pytest.mark.slow
def test_snapshot_waits_until_the_log_is_half_the_snapshot_size():
    """So the bytes written for snapshots stay proportional to those that clients write."""
    cluster = SimulatedCluster(load=Load(snapshot_count=5))
    propose(cluster.leader, put("/large", "x" * 10_000))
    write(cluster, 5)
    first = snapshot_index(cluster)
    assert first > 0
    write(cluster, 20)
    assert snapshot_index(cluster) == first
    write(cluster, 1, "x" * 10_000)
    assert snapshot_index(cluster) > first


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.sources_only("changes constants")
def test_large_values_trigger_a_snapshot_before_the_entry_count(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(snapshots, "MAX_LOG_BYTES", 13_000)
    cluster = SimulatedCluster()
    write(cluster, 2, "x" * 4_000)
    assert snapshot_index(cluster) == 0
    write(cluster, 1, "x" * 4_000)
    assert snapshot_index(cluster) > 0


def test_snapshot_is_retried_after_running_out_of_space():
    """Also if nobody writes any more."""
    cluster = SimulatedCluster(1, load=Load(snapshot_count=20))
    disk = cluster.servers[1].disk
    disk.is_full = True
    write(cluster, 20)
    assert snapshot_index(cluster) == 0
    disk.is_full = False
    cluster.run(RETRY_SECONDS + 0.1)
    assert snapshot_index(cluster) > 0


def test_log_that_has_filled_the_disk_is_replaced_by_a_snapshot():
    """Although the log has fewer entries than `-snapshot-count`."""
    cluster = SimulatedCluster(1, segment_bytes=4096)
    cluster.servers[1].disk.size_bytes = 20_000
    write(cluster, 1)
    while not cluster.leader.process.core.disk_full:
        # Fails, so that only the log grows.
        propose(cluster.leader, Create("/a", "x" * 200, False, None))
        cluster.run(0.02)
    cluster.run(RETRY_SECONDS + 2)
    assert 0 < snapshot_index(cluster) < 100
    (event,) = write(cluster, 1)
    assert event.action == "set"


def test_leader_that_stops_right_after_a_quorum_check_hands_over():
    cluster = SimulatedCluster()
    leader = cluster.leader.server
    transferees: list[int] = []

    async def transfer(transferee: int, timeout_seconds: float) -> None:
        transferees.append(transferee)

    leader.node.transfer_leadership = transfer
    core = leader.node.core
    role, election_ticks = core._elections.role, core._state.config.election_ticks
    while role._ticks % election_ticks != election_ticks - 1:
        cluster.run(0.001)
    cluster.run(0.02)
    for _ in range(2):
        core.tick()
        with pytest.raises(StopIteration):
            leader.transfer_leadership().send(None)
    assert len(transferees) == 2


def test_parts_of_a_large_message_prevent_an_election():
    cluster = SimulatedCluster()
    member, leader = cluster.followers[0].server, cluster.leader
    member.node.report_receiving = member.node.core.report_receiving
    cluster.isolate(leader)
    for _ in range(50):
        member.transport.events.on_receiving(leader.server.member_id)
        cluster.run(0.1)
    assert member.node.core.leader == leader.server.member_id


def test_leader_never_hands_over_to_a_learner():
    cluster = SimulatedCluster(1)
    leader = cluster.leader.server
    learner = leader.member_changes.add(("http://new:1",), lambda _: None, is_learner=True)
    cluster.run(3)
    assert cluster.member(learner.id).server.is_ready
    leader.node.transfer_leadership = transfer = AsyncMock()
    with pytest.raises(StopIteration):
        leader.transfer_leadership().send(None)
    assert not transfer.called
