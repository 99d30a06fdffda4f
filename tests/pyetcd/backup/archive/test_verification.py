"""Verification tells lost changes from expired ones, and offers only what can be restored."""

import math
from collections.abc import Callable

import pytest

from pyetcd.backup.archive import full_backup, recent_entries, shipper
from pyetcd.backup.archive.catalog import Name
from pyetcd.backup.archive.verification import Period, rehearse_restore, verify_changes
from pyetcd.base.parsers.moment import show_moment
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, Storage
from tests.pyetcd.server.cluster import propose

pytestmark = pytest.mark.slow


def changes_of(storage: Storage, position: int) -> list[str]:
    folder = storage.backups[position].name.folder
    return [name for name in storage.changes if name.startswith(folder)]


def periods_of(storage: Storage) -> list[Period]:
    """Return the periods, each second of which must be restorable."""
    (periods,) = verify_changes(storage)[0].periods.values()
    for first, last in periods:
        assert all(storage.restore(moment).problems == [] for moment in range(first, last + 1))
    return periods


@pytest.mark.parametrize("lost", [slice(None), slice(-2, None)], ids=["folder", "last files"])
@pytest.mark.parametrize("position", [0, -2])
def test_lost_changes_between_two_full_backups_are_reported(position: int, lost: slice) -> None:
    with BackedUpCluster(1, interval=5) as cluster:
        cluster.write(13)
        cluster.run(1)
    storage = cluster.storage
    assert verify_changes(storage)[1] == []
    (whole,) = periods_of(storage)
    assert whole.first == storage.backups[0].name.time
    saved = dict(storage.content)
    for name in changes_of(storage, position)[lost]:
        storage.delete(name)
    (problem,) = verify_changes(storage)[1]
    assert problem.endswith(f"are missing in memory/{storage.backups[position].name.folder}")
    assert periods_of(storage)[-1] == (storage.backups[position + 1].name.time, whole.last)
    storage.content = saved
    assert verify_changes(storage)[1] == []


def test_loss_of_the_last_entry_before_a_full_backup_is_reported() -> None:
    with BackedUpCluster(1, interval=10) as cluster:
        for _ in range(2):
            cluster.write(0.2)
            cluster.run(2)
        while len(cluster.storage.backups) < 2:
            cluster.run(0.5)
    storage = cluster.storage
    storage.delete(changes_of(storage, 0)[-1])
    index = storage.backups[1].summary.position.index
    (problem,) = verify_changes(storage)[1]
    assert problem.startswith(f"entries {index} to {index} are missing")


def test_expired_changes_after_a_protected_backup_are_not_reported() -> None:
    with BackedUpCluster(1, interval=4, max_files=2) as cluster:
        cluster.write(5)
        propose(cluster.leader, DeleteRangeRequest(b"k", b"l"))
        for _ in range(5):
            cluster.run(4)
            cluster.write(0.2)
            assert verify_changes(cluster.storage)[1] == []
    storage = cluster.storage
    assert len(storage.backups) == 3
    for name in changes_of(storage, 0):
        storage.delete(name)
    assert len(verify_changes(storage)[1]) == 1


def test_gap_from_a_storage_outage_only_splits_the_period(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recent_entries, "MAX_BYTES", 5000)
    with BackedUpCluster(1, interval=20) as cluster:
        cluster.write(4)
        cluster.storage.is_down = True
        cluster.write(4, size=1000)
        cluster.storage.is_down = False
        cluster.run(30)
    assert verify_changes(cluster.storage)[1] == []
    assert len(periods_of(cluster.storage)) == 2


def test_late_shipment_does_not_hide_a_gap_after_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shipper, "_FILE_BYTES", 1000)
    with BackedUpCluster(1, interval=10**9) as cluster:
        cluster.storage.is_down = True
        cluster.write(5)
        moment = math.floor(cluster.now) - 1
        cluster.storage.is_down = False
        cluster.run(2)
    cluster.storage.delete(cluster.storage.changes[-4])
    assert "stopped before this gap" in cluster.storage.restore(moment).problems[0]
    assert all(period.last < moment for period in periods_of(cluster.storage))


def test_restarted_member_completes_the_previous_folder() -> None:
    with BackedUpCluster(1, interval=10, changes=1000) as cluster:
        cluster.write(2)
        cluster.kill(cluster.leader)
        cluster.run(10)
        cluster.restart()
        cluster.workers[cluster.running()[0]][1].seconds = 1
        cluster.run(7)
    assert len(cluster.storage.backups) > 1
    assert verify_changes(cluster.storage)[1] == []


def crash_after(storage: Storage, name: str) -> None:
    """Remove the files that were written after the given one."""
    files = list(storage.content.items())
    storage.content = dict(files[: list(storage.content).index(name) + 1])


def write_until(cluster: BackedUpCluster, is_done: Callable[[], object]) -> dict[int, float]:
    """Write 20 times a second, and return the time at which each revision was acknowledged."""
    times = {}
    while not is_done():
        propose(cluster.leader, PutRequest(b"k", b"v"))
        cluster.run(0.01)
        times[cluster.leader.v3_state.store.revision] = cluster.now
        cluster.run(0.04)
    return times


@pytest.mark.parametrize("last", ["change file", "slow change file", "full backup"])
def test_period_ends_at_the_last_complete_second(
    last: str, caplog: pytest.LogCaptureFixture
) -> None:
    with BackedUpCluster(1, interval=8 if last == "full backup" else 10**9) as cluster:
        storage = cluster.storage
        cluster.write(3)
        if last == "slow change file":
            cluster.workers[cluster.leader][1].seconds = 1
        count = len(storage.backups), len(storage.changes)
        if last == "full backup":
            times = write_until(cluster, lambda: len(storage.backups) > count[0])
            cluster.run(0.5)
        else:
            times = write_until(cluster, lambda: len(storage.changes) > count[1] + 1)
    end = periods_of(storage)[-1].last
    assert not caplog.messages
    restored = storage.restore(end).data[2].store.revision
    assert restored == max(revision for revision, time in times.items() if time < end + 1)
    assert storage.restore().time == end + (2 if last == "full backup" else 1)
    assert not caplog.messages
    assert storage.restore(end + 1).problems == []
    (warning,) = caplog.messages
    assert f"past the end of the backups, which are complete up to {show_moment(end)}" in warning


def test_full_backup_of_an_idle_cluster_extends_the_period_to_the_second_before_it_began(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with BackedUpCluster(1, interval=5) as cluster:
        while len(cluster.storage.backups) < 3:
            cluster.run(0.05)
        assert periods_of(cluster.storage)[-1].last == math.floor(cluster.now - 0.1) - 1
    assert not caplog.messages


def test_period_follows_the_clock_after_a_leaderless_interval() -> None:
    with BackedUpCluster(1, interval=10**9) as cluster:
        cluster.write(1)
        cluster.kill(cluster.leader)
        cluster.run(10)
        cluster.restart()
        cluster.run(3)
        cluster.write(0.2)
        written_at = cluster.now
        cluster.run(2)
    assert periods_of(cluster.storage)[-1].last >= math.floor(written_at) - 2


def test_period_starts_after_the_writes_in_a_backup_whose_timestamp_is_too_early() -> None:
    with BackedUpCluster(1, interval=4, max_files=1) as cluster:
        while cluster.leader.v3_state.store.revision < 30 or len(cluster.storage.changes) != 3:
            cluster.write(0.2)
    storage = cluster.storage
    (name,) = (backup.name for backup in storage.backups)
    early = Name.create(name.time - 5, name.cluster_id, "slow")
    storage.content = {
        path.replace(name.stem, early.stem): data for path, data in storage.content.items()
    }
    assert name.time - 2 <= periods_of(storage)[0].first <= name.time


@pytest.mark.parametrize("release", ["current", "1.5"])
def test_changes_that_a_crash_left_unshipped_only_shorten_the_period(
    release: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with BackedUpCluster(1, interval=5, changes=1.3) as cluster:
        storage = cluster.storage
        write_until(cluster, lambda: len(storage.backups) == 2)
        write_until(cluster, lambda: len(storage.backups) == 3)
    newest = storage.backups[-1]
    crash_after(storage, newest.name.file)
    if release == "1.5":
        # Its summary promises the changes up to the backup, and says how far they were shipped.
        read, shipped = full_backup._with_records, newest.summary.kept_changes[-1][1]
        promise = {"kept_changes": ((0, newest.index),), "shipped_index": shipped}
        monkeypatch.setattr(
            full_backup,
            "_with_records",
            lambda head, rest: read(head, rest)._replace(
                **promise if head.position == newest.summary.position else {}
            ),
        )
    assert "never saved" in storage.restore(newest.name.time - 1).warnings[0]
    assert verify_changes(storage)[1] == []
    assert periods_of(storage)[-1].last < newest.name.time - 1
    # Files that had been shipped are still missed.
    for name in changes_of(storage, 1)[-1:]:
        storage.delete(name)
    assert len(verify_changes(storage)[1]) == 1


def test_changes_that_a_restarted_member_no_longer_has_only_split_the_period() -> None:
    with BackedUpCluster(1, interval=20, changes=3, snapshot_count=5) as cluster:
        storage = cluster.storage
        cluster.run(20 - cluster.now % 20 + 17)
        # As if the crash came before the uploads that the snapshots trigger
        cluster.leader.server.applier.before_capture = lambda: None
        count = len(storage.backups)
        write_until(cluster, lambda: len(storage.backups) > count)
        cluster.kill(cluster.leader)
        crash_after(storage, storage.backups[-1].name.file)
        cluster.restart()
        cluster.run(3)
        cluster.write(4)
    assert verify_changes(storage)[1] == []
    assert len(periods_of(storage)) == 2


def test_crash_at_any_moment_of_a_slow_full_backup_leaves_no_missing_changes() -> None:
    with BackedUpCluster(1, interval=4, changes=0.7) as cluster:
        storage = cluster.storage
        cluster.write(1)
        saver, shipper_worker = cluster.workers[cluster.leader]
        saver.seconds, shipper_worker.seconds = 0.25, 0.15
        known, end = len(storage.content), cluster.now + 9
        write_until(cluster, lambda: cluster.now > end)
    # The files are in the order in which they were written. The backups could have been faster.
    files = list(storage.content.items())
    backups = {name: data for name, data in files if name.endswith(".db")}
    for count in range(known, len(files)):
        storage.content = dict(files[:count])
        folders = {name.split("/")[1] for name in storage.changes}
        storage.content |= {
            f"{stem}.db": backups[f"{stem}.db"] for stem in folders if f"{stem}.db" in backups
        }
        assert verify_changes(storage)[1] == [], files[count - 1][0]


@pytest.mark.parametrize("check", [verify_changes, rehearse_restore])
def test_files_that_expire_during_a_check_are_not_reported(
    check: Callable[[Storage], tuple[object, list[str]]],
) -> None:
    with BackedUpCluster(1, interval=5, max_files=1) as cluster:
        cluster.write(4)
        cluster.run(0.1)
        before = cluster.storage.backup_files
        cluster.write(6)
    storage, after, read = cluster.storage, cluster.storage.content, cluster.storage.read
    assert before.keys().isdisjoint(after)
    assert any(name.endswith(".changes") for name in before)

    def read_during_retention(name: str, offset: int, size: int) -> bytes:
        if name.endswith(".changes"):
            storage.content = after
        if name not in storage.content:
            raise FileNotFoundError(name)
        return read(name, offset, size)

    storage.content, storage.read = before, read_during_retention
    assert check(storage)[1] == []
    assert storage.content is after
