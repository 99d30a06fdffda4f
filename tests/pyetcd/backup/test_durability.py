"""What a backup, a restore or a conversion has written survives a power failure."""

import os
import shutil
import stat
import sys
from pathlib import Path

import pytest

from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.archive.location import write_file
from pyetcd.backup.backup import create_members
from pyetcd.backup.creating import Target
from pyetcd.backup.upgrade import OLD_FILES, convert_old_files
from pyetcd.server.startup.data_dir import CONVERTED
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from raft import Configuration, SnapshotMeta, StorageConfig
from tests.pyetcd.backup.sample_member import IDENTITY, NOW
from tests.releases.members import ARCHIVES

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="observes calls of fsync")

# The entries of each directory and the size of each file at their last flush, by inode
Flushed = dict[int, set[str] | int]


def state_of(file: Path | int) -> set[str] | int:
    status = os.stat(file)
    return set(os.listdir(file)) if stat.S_ISDIR(status.st_mode) else status.st_size


@pytest.fixture
def flushed(monkeypatch: pytest.MonkeyPatch) -> Flushed:
    states: Flushed = {}

    def flush(descriptor: int) -> None:
        states[os.stat(descriptor).st_ino] = state_of(descriptor)

    monkeypatch.setattr(os, "fsync", flush)
    monkeypatch.setattr(os, "fdatasync", flush)
    return states


def unflushed(flushed: Flushed, *paths: Path) -> list[Path]:
    return [path for path in paths if flushed.get(path.stat().st_ino) != state_of(path)]


def test_uploaded_file_and_its_new_folders_are_durable(tmp_path: Path, flushed: Flushed) -> None:
    write_file(Directory(tmp_path).upload("changes/backup/file", 2, 0), [b"a", b"b"])
    assert unflushed(flushed, tmp_path, *tmp_path.rglob("*")) == []


def test_restored_data_directory_is_durable(tmp_path: Path, flushed: Flushed) -> None:
    data = SnapshotMeta(2, 1, Configuration(), NOW), V2State(), V3State()
    create_members(data, [(Target("infra0", tmp_path / "new"), IDENTITY)])
    assert unflushed(flushed, tmp_path) == []
    assert "member" in flushed[(tmp_path / "new").stat().st_ino]


def test_each_step_of_a_conversion_is_durable_before_the_next(
    tmp_path: Path, flushed: Flushed, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.unpack_archive(ARCHIVES / "0.1.0.tar.xz", tmp_path)
    storage, rename = StorageConfig(tmp_path / "infra0.etcd"), Path.rename
    places = storage.wal_path, storage.snapshot_path
    steps = []

    def checked_rename(path: Path, target: Path) -> Path:
        if target.parent.name == OLD_FILES:
            steps.append("move aside")
            assert CONVERTED in flushed[storage.directory.stat().st_ino]
        elif CONVERTED in path.parts and "replace" not in steps:
            steps.append("replace")
            assert unflushed(flushed, *places, *(place / OLD_FILES for place in places)) == []
        return rename(path, target)

    monkeypatch.setattr(Path, "rename", checked_rename)
    convert_old_files(storage)
    assert set(steps) == {"move aside", "replace"}
    assert unflushed(flushed, storage.directory, *places) == []
