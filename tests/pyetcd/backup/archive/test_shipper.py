"""Which changes a member ships, and what it reports about them."""

import pytest

from pyetcd.backup.archive import recent_entries, shipper
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, restored_content

COVERED = "changes_last_success_timestamp_seconds"


@pytest.mark.slow
def test_follower_reports_only_writes_that_were_shipped() -> None:
    """It leaves the shipping to the leader, so it has applied more than the location holds."""
    with BackedUpCluster(2) as cluster:
        [follower] = cluster.followers
        cluster.write(2)
        worker = cluster.workers[cluster.leader][1]
        for _ in range(2):
            worker.seconds, began_at = 2, cluster.now
            for _ in range(8):
                shipped = cluster.storage.changes
                cluster.write(0.2)
                if cluster.storage.changes != shipped:
                    began_at = cluster.now
                assert cluster.metric(follower, COVERED) <= began_at
            worker.seconds = 0.01
            cluster.write(3)
            assert cluster.metric(follower, COVERED) > began_at


def test_follower_that_stops_does_not_leave_the_last_changes_to_the_leader() -> None:
    with BackedUpCluster(2) as cluster:
        cluster.write(2)
        cluster.workers[cluster.leader][1].seconds = 60
        cluster.write(0.4)
        cluster.finish(cluster.followers[0])
        cluster.run(0.3)
        assert restored_content(cluster.storage.restore()) == cluster.content()


@pytest.mark.slow
def test_follower_that_stops_after_a_long_idle_time_ships_the_last_changes() -> None:
    with BackedUpCluster(2, interval=4) as cluster:
        [follower] = cluster.followers
        cluster.write(1)
        cluster.run(50)
        cluster.workers[cluster.leader][1].seconds = 60
        cluster.workers[follower][1].seconds = 0.2
        cluster.write(0.2)
        cluster.finish(follower)
        cluster.run(2)
        assert cluster.metric(follower, "failures_total") == 0
        assert restored_content(cluster.storage.restore()) == cluster.content()


@pytest.mark.slow
@pytest.mark.parametrize("servers", [1, 3])
def test_crash_just_after_a_snapshot_leaves_no_gap(servers: int) -> None:
    with BackedUpCluster(servers, changes=5, snapshot_count=12, catch_up_entries=0) as cluster:
        cluster.run(11)
        core = cluster.leader.server.node.core
        for _ in range(2):
            before = core.snapshot_index
            while core.snapshot_index == before:
                cluster.write(0.2)
        for member in cluster.running():
            cluster.kill(member)
        cluster.restart()
        cluster.run(3)
        cluster.write(1)
        cluster.run(6)
        [first] = cluster.storage.backups
        restored = cluster.storage.restore(start=first.name.file)
        assert (restored_content(restored), restored.problems) == (cluster.content(), [])


def test_deleted_change_files_are_shipped_again() -> None:
    with BackedUpCluster(1, interval=10**9) as cluster:
        cluster.write(2)
        for name in cluster.storage.changes:
            cluster.storage.delete(name)
        cluster.write(0.2)
        cluster.run(2)
        restored = cluster.storage.restore()
        assert (restored_content(restored), restored.problems) == (cluster.content(), [])


@pytest.mark.slow
@pytest.mark.parametrize("is_buffered", [True, False])
def test_idle_member_replaces_a_lost_change_file(
    is_buffered: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shipper, "_CHECK_SECONDS", 5)
    monkeypatch.setattr(recent_entries, "MAX_BYTES", 10**6 if is_buffered else 3000)
    with BackedUpCluster(1, interval=10**9) as cluster:
        storage, began_at = cluster.storage, cluster.now
        cluster.write(6)
        storage.delete(storage.changes[1])
        cluster.run(7)
        # Without the entries, only the next full backup can keep the promise.
        assert (cluster.metric(cluster.leader, COVERED) > began_at) == is_buffered
        cluster.run(0 if is_buffered else 25)
        assert len(storage.backups) == (1 if is_buffered else 2)
        assert cluster.metric(cluster.leader, COVERED) > cluster.now - 2
        restored = storage.restore()
        assert (restored_content(restored), restored.problems) == (cluster.content(), [])


def test_changes_are_shipped_to_a_full_backup_while_it_is_being_uploaded() -> None:
    """The buffer may have dropped them by the time that the upload ends."""
    with BackedUpCluster(1, interval=5) as cluster:
        saved = cluster.storage.backups
        cluster.workers[cluster.leader][0].seconds = 1
        while not cluster.leader.v3_state.store.reader_count:
            cluster.run(0.1)
        cluster.write(1.4)
        assert cluster.storage.backups == saved
        (*_, newest) = cluster.storage.folders("changes")
        assert newest > saved[-1].name.stem


@pytest.mark.slow
def test_check_for_lost_files_is_repeated_after_it_has_failed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(shipper, "_CHECK_SECONDS", 10)
    with BackedUpCluster(1, interval=10**9) as cluster:
        storage = cluster.storage
        cluster.write(3)
        cluster.run(2)
        storage.delete(storage.changes[0])
        storage.is_down = True
        cluster.run(8)
        assert cluster.metric(cluster.leader, "failures_total")
        storage.is_down = False
        cluster.run(2)
        restored = storage.restore()
        assert (restored_content(restored), restored.problems) == (cluster.content(), [])


@pytest.mark.slow
def test_member_with_little_memory_keeps_only_the_entries_that_it_has_not_shipped() -> None:
    with BackedUpCluster(1, interval=10**9) as cluster:
        server, worker = cluster.leader.server, cluster.workers[cluster.leader][1]
        recent = cluster._backups[cluster.leader]._recent
        server.budget.memory_limit = 64 * 2000
        for _ in range(2):
            worker.seconds = 2
            cluster.write(5)
            assert recent.last.index - recent.start.index > 15
            worker.seconds = 0.01
            cluster.run(5)
            assert 5 < recent.last.index - recent.start.index < 10
        assert len(cluster.storage.backups) == 1
        assert restored_content(cluster.storage.restore()) == cluster.content()
