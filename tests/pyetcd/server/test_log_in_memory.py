"""A member keeps only the newest part of a long log in memory."""

import pytest

from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.server import snapshots
from scripts.sim import Load
from scripts.sim.loop import ProcessLoop
from scripts.sim.member import SimulatedMember
from tests.pyetcd.server.cluster import SimulatedCluster, propose

KEPT_BYTES = 5000


@pytest.fixture(autouse=True)
def short_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots, "KEPT_LOG_BYTES", KEPT_BYTES)


def write(cluster: SimulatedCluster, count: int) -> None:
    for number in range(count):
        propose(cluster.leader, PutRequest(b"%d" % number, bytes(1000)))
        cluster.run(0.02)
    cluster.run(0.5)


def log_bytes(member: SimulatedMember) -> int:
    return member.server.node.core.log.size_since(0)


@pytest.mark.slow
def test_follower_that_needs_evicted_entries_gets_a_new_snapshot():
    cluster = SimulatedCluster(3)
    absent = cluster.followers[0].server.member_id
    cluster.kill(cluster.member(absent))
    cluster.run(2)
    write(cluster, 20)
    for member in cluster.running():
        assert log_bytes(member) < 1.1 * KEPT_BYTES
        assert member.server.node.core.snapshot_index == 0
    cluster.restart()
    cluster.run(2)
    assert cluster.member(absent).v3_state.store.key_count == 20


def test_one_timer_polls_for_followers_only_while_entries_are_evicted(monkeypatch):
    timers, call_later = [], ProcessLoop.call_later

    def record(loop, seconds, callback, *args, **kwargs):
        if isinstance(getattr(callback, "__self__", None), snapshots.MemberSnapshots):
            timers.append(seconds)
        return call_later(loop, seconds, callback, *args, **kwargs)

    monkeypatch.setattr(ProcessLoop, "call_later", record)
    cluster = SimulatedCluster(1)
    for count, polls in (1, 0), (10, 4):
        write(cluster, count)
        timers.clear()
        cluster.run(4 * snapshots.POLL_SECONDS)
        assert timers.count(snapshots.POLL_SECONDS) == polls


@pytest.mark.slow
def test_log_is_evicted_in_batches():
    cluster, bases = SimulatedCluster(1), set()
    for _ in range(200):
        propose(cluster.leader, PutRequest(b"a"))
        cluster.run(0.01)
        bases.add(cluster.leader.server.node.core.log.base.index)
    assert 1 < len(bases) < 50


def test_leader_keeps_what_a_responsive_follower_lacks():
    cluster = SimulatedCluster(3)
    leader, slow = cluster.leader, cluster.followers[0]
    cluster.block(leader, slow)
    for number in range(20):
        propose(leader, PutRequest(b"%d" % number, bytes(1000)))
    cluster.run(0.3)
    assert leader.v3_state.store.key_count == 20
    cluster.heal()
    cluster.run(2)
    assert slow.v3_state.store.key_count == 20
    assert leader.server.node.core.snapshot_index == 0
    assert log_bytes(leader) < 1.1 * KEPT_BYTES


@pytest.mark.slow
@pytest.mark.every_build
def test_leader_keeps_the_log_for_a_silent_follower_that_has_its_snapshot():
    cluster = SimulatedCluster(3)
    leader, behind = cluster.leader, cluster.followers[0]
    core = leader.server.node.core
    cluster.isolate(behind)
    cluster.run(2)
    write(cluster, 10)
    cluster.heal()
    while not core.catch_up_indexes():
        cluster.run(0.0002)
    # The follower falls silent after the snapshot has arrived, but before it has this entry.
    propose(leader, PutRequest(b"later"))
    while core.status().followers[behind.server.member_id].state.value == "snapshot":
        cluster.run(0.0002)
    cluster.isolate(behind)
    cluster.run(2)
    write(cluster, 10)
    assert core.log.base.index <= core.snapshot_index


@pytest.mark.parametrize(("size", "is_short"), [(1, True), (3, False)])
def test_sole_member_keeps_less_of_its_log(monkeypatch, size, is_short):
    monkeypatch.setattr(snapshots, "KEPT_ALONE_BYTES", KEPT_BYTES // 4)
    cluster = SimulatedCluster(size)
    write(cluster, 4)
    assert (log_bytes(cluster.leader) < KEPT_BYTES // 2) == is_short


def test_evicted_entries_count_towards_the_next_snapshot(monkeypatch):
    monkeypatch.setattr(snapshots, "MAX_LOG_BYTES", 3 * KEPT_BYTES)
    cluster = SimulatedCluster(1)
    core = cluster.leader.server.node.core
    write(cluster, 10)
    assert core.snapshot_index == 0
    write(cluster, 4)
    assert core.snapshot_index > 0
    assert core.unsnapshotted_bytes < KEPT_BYTES


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("restarts", [True, False])
def test_old_keys_are_dropped_before_a_snapshot_install_unless_clients_can_read_them(restarts):
    cluster = SimulatedCluster(3, load=Load(snapshot_count=5), catch_up_entries=0)
    write(cluster, 3)
    behind = cluster.followers[0]
    cluster.isolate(behind)
    cluster.run(2)
    write(cluster, 15)
    if restarts:
        cluster.kill(behind)
        cluster.restart()
        cluster.run(0.5)
        behind = cluster.member(behind.server.member_id)
    store, counts = behind.v3_state.store, []
    old_count = store.key_count
    assert old_count > 0
    install = store.install
    store.install = lambda new: (counts.append(len(store._keys)), install(new))
    cluster.heal()
    cluster.run(3)
    assert (counts, store.key_count) == ([0 if restarts else old_count], 15)


def test_small_entries_count_with_their_overhead_under_a_memory_limit():
    cluster = SimulatedCluster(1)
    server = cluster.leader.server
    server.budget.memory_limit = 16 * KEPT_BYTES
    for _ in range(50):
        propose(cluster.leader, PutRequest(b"a"))
    cluster.run(0.5)
    log = server.node.core.log
    assert 10 < log.last_index - log.base.index < KEPT_BYTES / snapshots.ENTRY_BYTES
