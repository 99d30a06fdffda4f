"""The log that a restart must replay stays within its share of the memory, or the member knows."""

from unittest.mock import Mock

import pytest

from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.server import snapshots
from pyetcd.server.memory.budget import UNLIMITED
from pyetcd.server.memory.log_size import fit_to_restart
from raft.runtime.snapshot_policy import RETRY_SECONDS
from scripts.sim import Load
from tests.pyetcd.server.cluster import SimulatedCluster, propose

SHARE_BYTES = 8000
# The most entries that fit in that share, at 200 bytes each
SHARE_ENTRIES = 40


def full_member(
    count: int = 1000, limit: int = 16 * SHARE_BYTES, free_quota: int = 0
) -> SimulatedCluster:
    """Return a member with a snapshot so large that only its memory limit warrants another."""
    cluster = SimulatedCluster(1, load=Load(snapshot_count=count))
    propose(cluster.leader, PutRequest(b"large", bytes(200_000)))
    cluster.run(0.1)
    cluster.leader.server.snapshots.request()
    write(cluster, 1)
    cluster.run(1)
    budget = cluster.leader.server.budget
    budget.memory_limit, budget.quota = limit, budget.size + free_quota
    return cluster


def write(cluster: SimulatedCluster, count: int, value_bytes: int = 0) -> int:
    """Write some entries, and return the most that a restart would have had to replay."""
    core, longest = cluster.leader.server.node.core, 0
    for _ in range(count):
        propose(cluster.leader, PutRequest(b"a", bytes(value_bytes)))
        cluster.run(0.02)
        longest = max(longest, core.applied_index - core.snapshot_index)
    return longest


@pytest.mark.sampled
@pytest.mark.parametrize("count", [5, 10**9, 1000])
@pytest.mark.parametrize("value_bytes", [0, 150, 1000])
def test_log_stays_within_its_share_for_any_entry_size_and_snapshot_count(count, value_bytes):
    fitting = SHARE_BYTES // (200 + value_bytes)
    assert fitting // 2 < write(full_member(count), 3 * fitting, value_bytes) <= fitting + 1


def test_large_state_without_a_limit_waits_for_a_third_of_its_size():
    cluster = full_member(5, UNLIMITED)
    # The history grows meanwhile, but the wait ends with a third of the snapshot in data alone.
    assert 200_000 / 3 / 1250 < write(cluster, 70, 1000) < 200_000 / 3 / 1000


@pytest.mark.parametrize(("free_shares", "shares"), [(1, 1.5), (2, 2), (50, 2)])
def test_log_borrows_half_of_the_free_quota_up_to_another_share(free_shares, shares):
    cluster = full_member(free_quota=free_shares * SHARE_BYTES)
    assert write(cluster, 20, 1000) == pytest.approx(shares * SHARE_BYTES / 1250, abs=1.5)


def test_data_above_the_quota_does_not_shrink_the_share_of_the_log():
    assert fit_to_restart(10**9, 16 * SHARE_BYTES, -4 * SHARE_BYTES) == SHARE_BYTES


def test_small_keys_delay_a_snapshot_by_their_cost_rather_than_their_bytes():
    cluster = SimulatedCluster(1, load=Load(snapshot_count=5))
    for number in range(150):
        propose(cluster.leader, PutRequest(b"%d" % number))
    cluster.run(0.5)
    assert write(cluster, 80) > 15


def test_large_keys_do_not_excuse_the_cost_of_small_entries():
    cluster = full_member(5, UNLIMITED)
    # The history of these writes adds a little to the third of the snapshot.
    assert write(cluster, 500) < 1.25 * 200_000 / 3 / 200


def test_failed_snapshot_is_not_retried_with_every_write(monkeypatch):
    cluster = full_member()
    node = cluster.leader.server.node
    monkeypatch.setattr(node, "save_snapshot", Mock(wraps=node.save_snapshot))
    cluster.servers[1].disk.is_full = True
    write(cluster, SHARE_ENTRIES + 10)
    assert node.save_snapshot.call_count == 1


@pytest.mark.slow
def test_log_is_overdue_only_while_failed_snapshots_leave_it_too_long():
    cluster = full_member()
    policy = cluster.leader.server.snapshots
    cluster.servers[1].disk.is_full = True  # The log's file still has space.
    policy.request()
    write(cluster, 5)
    assert policy.overdue_bytes == 0
    write(cluster, SHARE_ENTRIES)
    assert policy.overdue_bytes > SHARE_BYTES
    cluster.servers[1].disk.is_full = False
    cluster.run(RETRY_SECONDS + 1)
    assert policy.overdue_bytes == 0
    assert write(cluster, 2 * SHARE_ENTRIES) <= SHARE_ENTRIES


@pytest.mark.slow
def test_log_is_overdue_if_a_snapshot_hangs_but_not_while_one_is_merely_slow(monkeypatch):
    cluster = full_member()
    policy = cluster.leader.server.snapshots
    monkeypatch.setattr(cluster.leader.server.node, "save_snapshot", lambda given_up: False)
    write(cluster, 2 * SHARE_ENTRIES)
    assert policy.overdue_bytes == 0
    write(cluster, SHARE_ENTRIES)
    assert policy.overdue_bytes > 3 * SHARE_BYTES


@pytest.mark.slow
def test_member_that_starts_with_a_long_log_saves_one_snapshot_at_its_end(monkeypatch, caplog):
    cluster = SimulatedCluster(1, load=Load(snapshot_count=10**9))
    for _ in range(30):
        for _ in range(100):
            propose(cluster.leader, PutRequest(b"a", bytes(1000)))
        cluster.run(0.1)
    write(cluster, 1)
    last_index = cluster.leader.server.raft_index
    cluster.kill(cluster.leader)
    monkeypatch.setattr(snapshots, "MAX_LOG_BYTES", SHARE_BYTES)
    indexes, save = [], snapshots.Applier.capture
    monkeypatch.setattr(
        snapshots.Applier, "capture", lambda self: indexes.append(self.raft_index) or save(self)
    )
    cluster.restart()
    cluster.run(2)
    assert min(indexes) >= last_index - 1
    assert cluster.leader.server.node.core.snapshot_index >= last_index - 1


def test_only_the_replay_at_the_start_delays_a_snapshot():
    """Otherwise, a member that is always a little behind would never shorten its log."""
    server = full_member().leader.server
    core = server.node.core
    core.log.commit_index = core.applied_index + 1
    assert server.snapshots.can_save()
