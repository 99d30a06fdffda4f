"""What members without data find in their backup locations, and which of them restores."""

import asyncio
import gc
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from pyetcd.backup import newest
from pyetcd.backup.archive.catalog import Catalog
from pyetcd.backup.archive.choice.best_copy import read_archive
from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.auto_restore import AutoRestore
from pyetcd.backup.creating import SKIPPED_REVISIONS
from pyetcd.backup.errors import BackupError
from pyetcd.backup.evidence import NewestBackup, Survivor
from pyetcd.backup.newest import find_newest
from pyetcd.backup.reading import read_member
from pyetcd.config import parse
from pyetcd.config.config import IN_MEMORY
from pyetcd.member.bootstrap import BootstrapError
from pyetcd.v3.machine.state import V3State
from raft import DiskStorage, StorageConfig
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, Storage, flip
from tests.pyetcd.backup.sample_member import IDENTITY
from tests.pyetcd.backup.sources import full_backup, log_of


@pytest.mark.slow
def test_newest_full_backup_can_be_in_a_location_that_lacks_later_changes() -> None:
    assert find_newest(Catalog(Storage())) == NewestBackup()
    with BackedUpCluster(is_shared=False, interval=20) as cluster:
        cluster.write(5)
        stopped = max(cluster.followers, key=lambda follower: follower.server.member_id)
        cluster.kill(stopped)
        cluster.write(2)
        cluster.run(2)
        stale, current = (
            find_newest(Catalog(cluster.storages[member.process.server_id]))
            for member in (stopped, cluster.leader)
        )
        assert stale.path > current.path
        assert stale.history == current.history
        assert stale.last_index < current.last_index == cluster.leader.server.raft_index


@pytest.mark.parametrize("flags", [[], ["--if-backups-exist=restore"]], ids=["default", "explicit"])
@pytest.mark.parametrize("error", [FileNotFoundError, PermissionError, OSError, BackupError])
def test_unreadable_location_counts_as_empty_only_if_it_is_missing_and_no_policy_is_set(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flags: list[str], error: type
) -> None:
    config = parse(
        ["--initial-cluster-state=auto", *flags, f"--backup-dir={tmp_path / 'unmounted'}"], {}
    )
    if error is not FileNotFoundError:
        monkeypatch.setattr(Directory, "files", Mock(side_effect=error("unmounted")))
    is_empty = error is FileNotFoundError and not flags
    with nullcontext() if is_empty else pytest.raises(BootstrapError, match="unmounted"):
        assert asyncio.run(AutoRestore(config, config.backups).find_newest()) == NewestBackup()


@pytest.mark.parametrize("name", ["link", "link/backups"])
def test_link_to_a_missing_volume_is_not_taken_for_a_new_directory(
    tmp_path: Path, name: str
) -> None:
    (tmp_path / "link").symlink_to("volume")
    config = parse([f"--backup-dir={tmp_path / name}"], {})
    with pytest.raises(BootstrapError, match="does not exist"):
        asyncio.run(AutoRestore(config, config.backups).find_newest())
    (tmp_path / "volume").mkdir()
    assert asyncio.run(AutoRestore(config, config.backups).find_newest()) == NewestBackup()


@pytest.mark.sampled
@pytest.mark.parametrize("obstacle", ["", "damage", "gap", "data", "wal"])
def test_restore_needs_all_changes_and_empty_directories(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    with BackedUpCluster(1) as cluster:
        cluster.write(3)
    storage, target = cluster.storage, StorageConfig(tmp_path / "data", tmp_path / "wal")
    if obstacle == "damage":
        flip(storage, storage.changes[-1])
    elif obstacle == "gap":
        del storage.content[storage.changes[-2]]
    elif obstacle:
        (tmp_path / obstacle).mkdir()
        (tmp_path / obstacle / "file").touch()
    monkeypatch.setattr("pyetcd.backup.newest.open_location", Mock(return_value=storage))
    config = parse([f"--{name}-dir={tmp_path / name}" for name in ("backup", "data", "wal")], {})
    with (
        pytest.raises(BootstrapError, match=r"to accept this|not empty")
        if obstacle
        else nullcontext()
    ):
        asyncio.run(AutoRestore(config, config.backups).restore(IDENTITY))
    assert DiskStorage.exists(target) == (not obstacle)


@pytest.mark.slow
@pytest.mark.usefixtures("collector_off")
def test_restored_data_leaves_the_memory_before_the_member_loads_it_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    location = full_backup(tmp_path / "backup", log_of([])).parent
    config = parse([f"--backup-dir={location}", f"--data-dir={tmp_path / 'data'}"], {})

    def count_states() -> int:
        return sum(isinstance(thing, V3State) for thing in gc.get_objects())

    gc.collect()
    before, counts = count_states(), []
    release = "pyetcd.backup.auto_restore.release_free_memory"
    monkeypatch.setattr(release, lambda: counts.append(count_states()))
    asyncio.run(AutoRestore(config, config.backups).restore(IDENTITY))
    assert counts == [before]


def test_failed_comparison_gives_the_reason(tmp_path: Path) -> None:
    config = parse([f"--backup-dir={tmp_path / 'unmounted'}"], {})
    with pytest.raises(BootstrapError, match="No such file"):
        asyncio.run(AutoRestore(config, config.backups).compare(Survivor(1, None, 1)))


def test_copy_is_empty_only_until_a_key_is_shipped() -> None:
    with BackedUpCluster(1) as cluster:
        for is_empty in (True, False):
            (copy,) = find_newest(Catalog(cluster.storage)).copies
            assert copy.is_empty == is_empty
            cluster.write(1.4)


@pytest.mark.slow
def test_restore_skips_all_known_revisions_and_reports_what_it_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "pyetcd")
    restored = read_archive(Directory(full_backup(tmp_path / "backup", log_of([])).parent))
    auth, later = restored.data[2].auth, 2 * SKIPPED_REVISIONS
    auth.add_user("root", "hash")
    auth.grant_role("root", "root")
    auth.enable()
    monkeypatch.setattr(newest, "read_archive", lambda _: restored._replace(later_revisions=later))
    monkeypatch.setattr(newest, "create_members", create := Mock(wraps=newest.create_members))
    config = parse([f"--{name}-dir={tmp_path / name}" for name in ("backup", "data")], {})
    asyncio.run(AutoRestore(config, config.backups).restore(IDENTITY))
    assert read_member(StorageConfig(config.data_dir)).v3.revision > 1 + later
    assert create.call_args.kwargs == {
        "predecessor": IDENTITY.cluster_id,
        "evidence": (0, 1 + later),
    }
    for text in ("revision 1; any later writes are lost", "must log in again", "admits only root"):
        assert text in caplog.text
    assert "stop the services that use locks" in caplog.messages[0]


def test_member_with_a_root_password_does_not_restore_open_data(tmp_path: Path) -> None:
    location = full_backup(tmp_path / "backup", log_of([])).parent
    flags = [f"--backup-dir={location}", f"--data-dir={tmp_path / 'data'}"]
    config = parse(flags, {"ETCD_ROOT_PASSWORD": "secret"})
    with pytest.raises(BootstrapError, match="would be open despite its root password"):
        asyncio.run(AutoRestore(config, config.backups).restore(IDENTITY))
    assert not config.data_dir.exists()


def test_member_in_memory_is_not_restored(tmp_path: Path) -> None:
    config = parse([f"--backup-dir={tmp_path}", f"--data-dir={IN_MEMORY}"], {})
    with pytest.raises(BootstrapError, match="needs a --data-dir on a disk"):
        asyncio.run(AutoRestore(config, config.backups).restore(IDENTITY))


def test_polling_opens_the_location_once_and_without_backoff(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    open_location, config = Mock(return_value=Storage()), parse([f"--backup-dir={tmp_path}"], {})
    monkeypatch.setattr("pyetcd.backup.auto_restore.open_location", open_location)
    backups = AutoRestore(config, config.backups)
    for _ in range(2):
        asyncio.run(backups.find_newest())
    open_location.assert_called_once_with(tmp_path, backoff=False)
