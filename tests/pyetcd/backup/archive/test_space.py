"""Backups in a directory on a small volume, which may also hold the member's own files."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from pyetcd.backup.archive.catalog import Backup, Catalog
from pyetcd.backup.archive.choice.best_copy import read_archive
from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.archive.verification import verify_changes
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest
from pyetcd.v3.machine.commands import Compact
from raft import StorageConfig
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, restored_content
from tests.pyetcd.server.cluster import propose

pytestmark = pytest.mark.slow

MB = 1_000_000
NEVER = 10**6
SHORTENED = "shortened_to_timestamp_seconds"


class Volume:
    """A cluster whose backups are on a volume that a test can resize."""

    def __init__(self, path: Path, cluster: BackedUpCluster) -> None:
        self.path, self.cluster = path, cluster
        self.location = Directory(path)
        self.size = 10**12
        self.least_free = self.size

    @property
    def used(self) -> int:
        sizes = [path.stat().st_size for path in self.path.rglob("*") if path.is_file()]
        return sum(size + -size % 4096 for size in sizes)

    @property
    def backups(self) -> list[Backup]:
        return Catalog(self.location).read().histories[-1]

    def usage(self, _: Path) -> SimpleNamespace:
        free = max(self.size - self.used, 0)
        self.least_free = min(self.least_free, free)
        return SimpleNamespace(free=free)

    def metric(self, name: str) -> float:
        return self.cluster.metric(self.cluster.leader, name)

    def overwrite(self, seconds: int) -> None:
        """Write 100 kB a second, while the data stays at that size."""
        for _ in range(seconds):
            leader = self.cluster.leader
            propose(leader, PutRequest(b"key", bytes(100_000)))
            propose(leader, Compact(leader.v3_state.store.revision))
            self.cluster.run(1)

    def restart(self, **config: Any) -> None:
        self.cluster.kill(self.cluster.leader)
        self.cluster.config = self.cluster.config._replace(**config)
        self.cluster.restart()

    def is_complete(self) -> bool:
        self.cluster.run(4)
        assert verify_changes(self.location)[1] == []
        return restored_content(read_archive(self.location)) == self.cluster.content()


NewVolume = Callable[..., Volume]


@pytest.fixture
def new_volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[NewVolume]:
    def create(
        *, has_data: bool, members: int = 1, log_file: int = 100_000, **options: Any
    ) -> Volume:
        (path := tmp_path / "backups").mkdir(exist_ok=True)
        data = StorageConfig(tmp_path / "data", segment_bytes=log_file)
        for directory in (data.wal_path, data.snapshot_path):
            directory.mkdir(parents=True, exist_ok=True)
        cluster = BackedUpCluster(
            members,
            storage=Directory(path),
            data=data if has_data else None,
            snapshot_count=5,
            **{"interval": NEVER} | options,
        )
        volume = Volume(path, clusters.enter_context(cluster))
        monkeypatch.setattr("shutil.disk_usage", volume.usage)
        return volume

    monkeypatch.setattr("os.fsync", lambda _: None)
    with ExitStack() as clusters:
        yield create


@pytest.mark.parametrize(("has_data", "members"), [(True, 1), (False, 3)])
def test_newest_changes_win_when_one_interval_exceeds_the_volume(
    new_volume: NewVolume, has_data: bool, members: int
) -> None:
    volume = new_volume(has_data=has_data, members=members)
    volume.size = 4 * MB
    volume.overwrite(45)
    assert volume.is_complete()
    assert volume.metric("failures_total") == 0
    start = max(volume.cluster.metric(member, SHORTENED) for member in volume.cluster.running())
    assert start == volume.backups[0].name.time < volume.cluster.now - 6
    if has_data:
        assert volume.least_free > MB
    else:
        assert volume.used > 2.5 * MB
        assert any(volume.cluster.metric(each, "space_low") for each in volume.cluster.running())


@pytest.mark.parametrize("has_data", [True, False])
def test_small_volume_keeps_all_small_backups_despite_a_large_quota(
    new_volume: NewVolume, has_data: bool
) -> None:
    volume = new_volume(has_data=has_data, interval=4)
    volume.size, first = 4 * MB, volume.backups[0]
    volume.cluster.write(16)
    assert volume.is_complete()
    assert volume.backups[0] == first
    assert len(volume.backups) <= 7
    assert volume.backups[-1].summary.kept_changes
    assert volume.metric(SHORTENED) == volume.metric("failures_total") == 0
    assert not volume.metric("paused")


def test_shortened_period_begins_at_the_oldest_backup_once_its_changes_are_complete(
    new_volume: NewVolume,
) -> None:
    volume = new_volume(has_data=True, interval=10)
    volume.size = 4 * MB
    volume.overwrite(30)
    newest = volume.backups[-1]
    while volume.backups[-1] == newest:
        volume.cluster.write(1)
    volume.cluster.write(5)
    assert volume.metric(SHORTENED) == volume.backups[0].name.time < volume.backups[-1].name.time


def test_backups_are_kept_with_a_warning_until_the_member_needs_their_space(
    new_volume: NewVolume, caplog: pytest.LogCaptureFixture
) -> None:
    volume = new_volume(has_data=True, interval=4)
    volume.overwrite(40)
    assert not volume.metric("space_low")
    backups, volume.size = volume.backups, int(volume.used / 0.7)
    volume.restart(interval_seconds=NEVER)
    volume.cluster.run(5)
    volume.cluster.write(3)
    assert volume.backups[: len(backups)] == backups
    assert (volume.metric("space_low"), volume.metric(SHORTENED)) == (1, 0)
    assert caplog.text.count("space is getting low") == 1
    volume.size = volume.used
    volume.cluster.run(3)
    assert volume.size - volume.used > 300_000
    assert volume.metric(SHORTENED)
    assert len(volume.backups) > len(backups) / 2
    volume.size = 10**12
    assert volume.is_complete()
    assert volume.metric("space_low") == volume.metric(SHORTENED) == 0


def test_backups_give_way_before_the_member_must_delete_its_old_log_files(
    new_volume: NewVolume, tmp_path: Path
) -> None:
    (wal := StorageConfig(tmp_path / "data").wal_path).mkdir(parents=True)
    (wal / "old.wal").write_bytes(bytes(10 * MB))
    volume = new_volume(has_data=True, interval=4, log_file=MB // 2)
    volume.overwrite(24)
    volume.size = volume.used + MB
    volume.cluster.run(3)
    assert volume.size - volume.used > 1.5 * MB


def test_backups_give_way_to_growing_data(new_volume: NewVolume, tmp_path: Path) -> None:
    volume = new_volume(has_data=True, interval=4)
    volume.overwrite(20)
    volume.size = 3 * volume.used
    for _ in range(4):
        volume.size -= MB
        volume.cluster.run(2)
        assert volume.size - volume.used > MB
    assert volume.is_complete()


def test_warning_clears_when_there_is_more_space_or_the_lost_period_has_expired(
    new_volume: NewVolume,
) -> None:
    volume = new_volume(has_data=True, interval=20, max_files=3)
    for has_more_space in (False, True):
        volume.size = 3 * MB
        volume.overwrite(20)
        volume.cluster.run(5)
        assert volume.metric(SHORTENED)
        if has_more_space:
            volume.size *= 2
        volume.cluster.run(2 if has_more_space else 130)
        assert not volume.metric(SHORTENED)
    volume.cluster.write(40)
    assert volume.is_complete()
    assert volume.backups[-1].summary.kept_changes


@pytest.mark.parametrize("has_data", [True, False])
def test_newest_backup_survives_another_program_that_takes_all_space(
    new_volume: NewVolume, has_data: bool
) -> None:
    volume = new_volume(has_data=has_data, interval=10)
    volume.overwrite(18)
    for _ in range(2):
        assert volume.is_complete()
        content = volume.cluster.content()
        for _ in range(12):
            volume.size = volume.used
            volume.cluster.run(1)
        assert restored_content(read_archive(volume.location)) == content
        volume.size = 0
        volume.overwrite(2)
        assert not volume.is_complete()
        volume.size = 10**12
        volume.overwrite(12)
    assert volume.is_complete()


def test_nothing_is_deleted_if_that_gains_nothing(new_volume: NewVolume) -> None:
    volume = new_volume(has_data=True, interval=4, log_file=8 * MB)
    volume.cluster.write(10)
    backups, volume.size = volume.backups, volume.used
    volume.cluster.write(10)
    assert volume.backups == backups


def test_old_backups_give_way_to_the_log_even_if_backups_remain_paused(
    new_volume: NewVolume,
) -> None:
    volume = new_volume(has_data=True, interval=4, log_file=MB // 2)
    volume.overwrite(6)
    newest, volume.size = volume.backups[-1], volume.used
    volume.cluster.run(3)
    assert volume.backups == [newest]
    assert volume.metric("paused")


def test_backups_pause_rather_than_take_the_space_that_the_log_needs(
    new_volume: NewVolume, caplog: pytest.LogCaptureFixture
) -> None:
    volume = new_volume(has_data=True, interval=4, log_file=8 * MB)
    assert volume.is_complete()
    used = volume.used
    volume.size = used + 10 * MB
    volume.cluster.write(5)
    assert volume.used == used
    assert "backups are paused" in caplog.text
    assert "prune" not in caplog.text


def test_restarted_member_keeps_its_changes_if_a_new_backup_would_not_fit_without_them(
    new_volume: NewVolume,
) -> None:
    volume = new_volume(has_data=True, log_file=8 * MB)
    volume.overwrite(2)
    assert volume.is_complete()
    files, volume.size = set(volume.path.rglob("*.changes")), volume.used
    volume.restart()
    volume.cluster.run(5)
    assert volume.metric("paused")
    assert set(volume.path.rglob("*.changes")) == files


@pytest.mark.parametrize("restarts", [False, True])
def test_member_never_cuts_its_newest_changes(new_volume: NewVolume, restarts: bool) -> None:
    volume = new_volume(has_data=True)
    volume.overwrite(20)
    assert volume.is_complete()
    files, volume.size = set(volume.path.rglob("*.changes")), volume.used
    if restarts:
        volume.restart()
    volume.cluster.run(10)
    assert set(volume.path.rglob("*.changes")) == files


def damage(volume: Volume, backup: Backup) -> None:
    path = volume.path / backup.name.file
    data = path.read_bytes()
    path.write_bytes(data[:-1] + bytes([data[-1] ^ 1]))


def test_damaged_backup_that_prevents_eviction_is_replaced_early(new_volume: NewVolume) -> None:
    volume = new_volume(has_data=True, interval=15)
    while len(volume.backups) < 2:
        volume.overwrite(1)
    first, damaged = volume.backups
    damage(volume, damaged)
    volume.size = volume.used + 2 * MB
    volume.cluster.run(5)
    assert volume.backups[-1].name > damaged.name
    volume.size = volume.used
    volume.cluster.run(3)
    assert first not in volume.backups


@pytest.mark.parametrize("changes", [0, 1])
def test_backup_before_a_damaged_one_is_kept(new_volume: NewVolume, changes: int) -> None:
    volume = new_volume(has_data=True, interval=10, changes=changes)
    volume.overwrite(25)
    *_, intact, newest = volume.backups
    damage(volume, newest)
    volume.size = 0
    volume.cluster.run(3)
    assert volume.backups == [intact, newest]


@pytest.mark.parametrize("is_sudden", [True, False])
def test_backup_before_a_mass_deletion_is_kept(new_volume: NewVolume, is_sudden: bool) -> None:
    volume = new_volume(has_data=True, interval=5)
    volume.cluster.write(4)
    volume.cluster.run(5)
    good = volume.backups[-1]
    propose(volume.cluster.leader, DeleteRangeRequest(b"k", b"l"))
    volume.size = 10**12 if is_sudden else 3 * MB
    volume.overwrite(25)
    if is_sudden:
        volume.size = 0
        assert volume.is_complete()
        assert len(volume.backups) == 2
        volume.size = 10**12
        volume.cluster.write(25)
    assert volume.is_complete()
    assert volume.backups[0] == good


def test_daily_backups_outlast_a_burst_of_changes(new_volume: NewVolume) -> None:
    volume = new_volume(has_data=True, interval=4, max_files=2)
    volume.overwrite(5)
    volume.cluster.leader.clock.jump(86_400 * 10**9)
    volume.overwrite(20)
    yesterday, volume.size = volume.backups[0], 3 * MB
    volume.restart(interval_seconds=NEVER, max_files=24)
    volume.cluster.run(5)
    volume.overwrite(25)
    assert volume.is_complete()
    assert volume.backups[0] == yesterday
    assert volume.metric(SHORTENED) == volume.backups[1].name.time


def test_backups_of_another_history_are_never_deleted(
    new_volume: NewVolume, caplog: pytest.LogCaptureFixture
) -> None:
    earlier = new_volume(has_data=True, interval=4)
    earlier.overwrite(10)
    earlier.cluster.kill(earlier.cluster.leader)
    files = {*earlier.path.glob("*.db"), *earlier.path.glob("changes/*/*")}
    volume = new_volume(has_data=True, seed=2)
    volume.size = volume.used + 3 * MB
    volume.overwrite(30)
    assert volume.metric(SHORTENED)
    assert files <= set(volume.path.rglob("*"))
    assert "to another one; the backups of other branches take" in caplog.text


def test_backups_that_another_history_crowds_out_are_reported_as_paused_until_it_is_deleted(
    new_volume: NewVolume, caplog: pytest.LogCaptureFixture
) -> None:
    earlier = new_volume(has_data=False)
    earlier.overwrite(10)
    assert earlier.is_complete()
    earlier.cluster.kill(earlier.cluster.leader)
    files = {*earlier.path.glob("*.db"), *earlier.path.glob("changes/*/*")}
    volume = new_volume(has_data=False, seed=2)
    volume.size = volume.used + 50_000
    assert not volume.metric("paused")
    volume.overwrite(5)
    assert volume.metric("paused")
    assert caplog.text.count("could not ship changes") == 1
    assert f"take space too, so run `pyetcdctl snapshot prune {volume.path}`" in caplog.text
    for file in files:
        file.unlink()
    volume.size *= 2
    assert volume.is_complete()
    assert not volume.metric("paused")


def test_pause_is_over_once_an_extra_backup_that_did_not_fit_is_no_longer_needed(
    new_volume: NewVolume,
) -> None:
    volume = new_volume(has_data=False)
    volume.overwrite(5)
    assert volume.is_complete()
    backups, volume.size = volume.backups, volume.used
    volume.cluster.run(5)
    assert volume.metric("paused")
    volume.size = 10**12
    volume.cluster.run(10)
    assert volume.backups == backups
    assert not volume.metric("paused")


def test_folder_that_may_belong_to_a_cluster_with_the_same_id_is_kept(
    new_volume: NewVolume,
) -> None:
    other = new_volume(has_data=True, interval=4)
    other.cluster.write(9)
    other.cluster.kill(other.cluster.leader)
    # As during an upload, this backup's changes exist but its file does not.
    uploading = other.backups[1].name
    (other.path / uploading.file).unlink()
    folder = (other.path / uploading.folder).rename(other.path / f"{uploading.folder}-other")
    volume = new_volume(has_data=True, seed=2)
    volume.size = volume.used + 3 * MB
    volume.overwrite(25)
    assert volume.backups[0].name.time > uploading.time
    assert any(folder.iterdir())


def test_older_changes_are_not_measured_again(
    new_volume: NewVolume, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume, folders, list_files = new_volume(has_data=True, interval=4), set(), Directory.files
    volume.cluster.write(16)

    def files(directory: Directory, folder: str = "", after: str = "") -> dict[str, int]:
        folders.add(folder)
        return list_files(directory, folder, after)

    monkeypatch.setattr(Directory, "files", files)
    volume.size //= 2
    volume.cluster.run(1.5)
    assert volume.backups[-2].name.folder in folders
    assert volume.backups[0].name.folder not in folders


def test_unlimited_retention_stops_the_backups_instead(new_volume: NewVolume) -> None:
    volume = new_volume(has_data=True, interval=10, max_files=0)
    volume.size, first = 3 * MB, volume.backups[0]
    volume.overwrite(25)
    assert not volume.is_complete()
    assert volume.backups[0] == first
    assert volume.least_free > volume.size / 2
    volume.size = 20 * MB
    assert volume.is_complete()


def test_no_moment_of_an_eviction_shows_a_gap(
    new_volume: NewVolume, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume, problems, deletions = new_volume(has_data=True, interval=4), [], count()
    volume.overwrite(16)

    def delete(_: Directory, name: str) -> None:
        (volume.path / name).unlink()
        problems.extend(verify_changes(volume.location)[1])
        if next(deletions) == 2:
            raise OSError("interrupted")

    monkeypatch.setattr(Directory, "delete", delete)
    volume.size = volume.used
    volume.overwrite(10)
    assert volume.is_complete()
    assert next(deletions) > 10
    assert problems == []
    names = {backup.name.stem for backup in volume.backups}
    assert set(volume.location.folders("changes")) <= names


def test_nothing_is_evicted_while_the_newest_backup_cannot_be_verified(
    new_volume: NewVolume, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume = new_volume(has_data=True, interval=4)
    volume.overwrite(10)
    backups, volume.size = volume.backups, 0
    with monkeypatch.context() as outage:
        outage.setattr(Directory, "local_copy", Mock(side_effect=OSError("input/output error")))
        volume.cluster.run(3)
    assert volume.backups == backups
    volume.cluster.run(3)
    assert volume.backups == backups[-1:]
