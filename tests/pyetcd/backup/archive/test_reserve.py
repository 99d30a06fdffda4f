"""How much space backups leave for the log and the snapshots."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from pyetcd.backup.archive.reserve import DataFiles, Reserve, Sizes
from raft import StorageConfig

MIB = 1 << 20
SIZES = Sizes(quota=100 * MIB, state=10 * MIB, log=5 * MIB)


def storage_in(directory: Path, wal_directory: Path) -> StorageConfig:
    storage = StorageConfig(directory, wal_directory / "wal")
    for path, size in ((storage.wal_path, 16 * MIB), (storage.snapshot_path, 4 * MIB)):
        path.mkdir(parents=True)
        with (path / "file").open("wb") as file:
            file.truncate(size)
    return storage


def in_mib(reserve: Reserve) -> tuple[float, float]:
    return reserve.required / MIB, reserve.preferred / MIB


def test_shared_disk_reserves_the_rest_of_what_the_manual_asks_for(tmp_path: Path) -> None:
    reserve = DataFiles(storage_in(tmp_path, tmp_path), tmp_path).reserve(SIZES)
    assert in_mib(reserve) == (5 + 24 + 2 * 10 - 20, 4 * 100 + 256 - 20)


def test_files_that_the_member_never_deletes_do_not_reduce_the_reserve(tmp_path: Path) -> None:
    storage = storage_in(tmp_path, tmp_path)
    storage.max_wals = storage.max_snapshots = 0
    assert in_mib(DataFiles(storage, tmp_path).reserve(SIZES)) == (49, 656)


@pytest.mark.parametrize(
    ("shared", "is_one_pool", "expected"),
    [
        ("log", False, (13, 212)),
        ("snap", False, (16, 424)),
        ("", False, (0, 0)),
        ("", True, (29, 636)),
    ],
)
def test_only_directories_that_share_space_with_the_backups_count(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    shared: str,
    is_one_pool: bool,
    expected: tuple[int, int],
) -> None:
    storage = storage_in(tmp_path / "data", tmp_path / "log")
    backups, real_stat = tmp_path / "backups", Path.stat
    devices = {storage.wal_path: "log", storage.snapshot_path: "snap", backups: shared}

    def stat(path: Path, **options: bool) -> object:
        if path in devices:
            return SimpleNamespace(st_dev=devices[path])
        return real_stat(path, **options)

    monkeypatch.setattr(Path, "stat", stat)
    monkeypatch.setattr("shutil.disk_usage", lambda path: SimpleNamespace(free=is_one_pool or path))
    assert in_mib(DataFiles(storage, backups).reserve(SIZES)) == expected
