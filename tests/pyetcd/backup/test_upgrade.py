"""The files of pyetcd 0.1 are converted completely, also if the process ends meanwhile."""

import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from pyetcd.backup.backup import summarize
from pyetcd.backup.reading import read
from pyetcd.backup.upgrade import convert_old_files
from pyetcd.member.bootstrap import needs_conversion
from raft import DirectoryInUse, DiskStorage, StorageConfig, UnknownFormat, lock_storage
from tests.releases.members import ARCHIVES


class Killed(BaseException):
    """Ends the conversion, as the end of the process would."""


@pytest.fixture
def old(tmp_path: Path) -> StorageConfig:
    """The data directory of a killed member of pyetcd 0.1, whose log is in another directory."""
    shutil.unpack_archive(ARCHIVES / "0.1.0.tar.xz", tmp_path)
    storage = StorageConfig(tmp_path / "infra0.etcd", tmp_path / "wal")
    shutil.move(storage.directory / "member" / "wal", storage.wal_path)
    return storage


@pytest.mark.slow
def test_conversion_continues_after_a_crash_at_each_step(
    old: StorageConfig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {path.name: path.read_bytes() for path in tmp_path.rglob("*-*") if path.is_file()}
    rename = Path.rename
    crashes = steps = 0

    def crash(path: Path, target: Path) -> Path:
        nonlocal steps
        if steps == crashes:
            raise Killed
        steps += 1
        return rename(path, target)

    while True:
        steps = 0
        with monkeypatch.context() as patch:
            patch.setattr(Path, "rename", crash)
            assert needs_conversion(old)
            try:
                convert_old_files(old)
                break
            except Killed:
                crashes += 1
    assert crashes > 3
    disk, recovered = DiskStorage.open(old)
    disk.close()
    assert recovered.snapshot is not None
    assert len(recovered.entries) > 30
    kept = {path.name: path.read_bytes() for path in tmp_path.rglob("0.1/*")}
    assert kept == files
    assert {path.stat().st_mode & 0o777 for path in tmp_path.rglob("0.1")} == {0o700}
    assert not needs_conversion(old)


def test_conversion_keeps_the_lock_files_that_it_holds(old: StorageConfig, tmp_path: Path) -> None:
    with lock_storage(old, any_format=True):
        locks = {path: path.stat().st_ino for path in tmp_path.rglob("LOCK")}
    convert_old_files(old)
    assert locks
    assert {path: path.stat().st_ino for path in locks} == locks


def test_directory_in_use_is_not_converted(old: StorageConfig) -> None:
    with lock_storage(old, any_format=True), pytest.raises(DirectoryInUse):
        convert_old_files(old)
    _, v2, v3 = read(old.directory.parent / "saved")
    assert summarize(v2, v3).v2_keys > 20


def test_unreadable_files_stay_in_place(
    old: StorageConfig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyetcd.backup.upgrade.read_member", Mock(side_effect=ValueError("bad")))
    files = set(tmp_path.rglob("*-*"))
    with pytest.raises(UnknownFormat, match="cannot be converted: bad"):
        convert_old_files(old)
    assert set(tmp_path.rglob("*-*")) == files
