"""Unusable files are moved away, and stay readable."""

import asyncio
import errno
import os
import shutil
from contextlib import ExitStack
from itertools import product
from pathlib import Path

import pytest

import raft
from pyetcd.backup.creating import Target, require_empty
from pyetcd.backup.errors import BackupError
from pyetcd.config import parse
from pyetcd.member.bootstrap import BootstrapError, open_log
from pyetcd.member.bootstrap.set_aside import list_copies, require_space, set_aside
from tests.pyetcd.member.bootstrap.network import FakeNetwork
from tests.support.virtual_time import virtual


def create(storage: raft.StorageConfig, metadata: bytes) -> None:
    raft.DiskStorage.create(storage, metadata).close()


def metadata(storage: raft.StorageConfig) -> bytes:
    disk, recovered = raft.DiskStorage.open(storage)
    disk.close()
    return recovered.metadata


def test_each_copy_is_a_data_directory_inside_the_original_one(tmp_path: Path) -> None:
    storage = raft.StorageConfig(tmp_path / "data", segment_bytes=4096)
    for text in (b"first", b"second"):
        create(storage, text)
        set_aside(storage)
    create(storage, b"third")
    assert os.listdir(tmp_path) == ["data"]
    places = ("set-aside/1", "set-aside/2", ".")
    found = [metadata(raft.StorageConfig(tmp_path / "data" / place)) for place in places]
    assert found == [b"first", b"second", b"third"]


def test_log_on_another_file_system_stays_there(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage = raft.StorageConfig(tmp_path / "data", tmp_path / "log", segment_bytes=4096)
    create(storage, b"old")
    rename = Path.rename

    def rename_within_mount(source: Path, target: Path) -> Path:
        if source.is_relative_to(storage.wal_path) != target.is_relative_to(storage.wal_path):
            raise OSError(errno.EXDEV, "cross-device link")
        return rename(source, target)

    monkeypatch.setattr(Path, "rename", rename_within_mount)
    set_aside(storage)
    create(storage, b"new")
    copy = raft.StorageConfig(tmp_path / "data/set-aside/1", tmp_path / "log/set-aside/1")
    assert metadata(copy) == b"old"


def test_interrupted_move_leaves_no_usable_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage = raft.StorageConfig(tmp_path, segment_bytes=4096)
    create(storage, b"old")

    def fail(*_: Path) -> Path:
        monkeypatch.undo()
        raise OSError(errno.EIO, "input/output error")

    monkeypatch.setattr(Path, "rename", fail)
    with pytest.raises(OSError, match="input/output"):
        set_aside(storage)
    with pytest.raises(raft.DirectoryOutdated):
        metadata(storage)


def test_move_is_durable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    storage = raft.StorageConfig(tmp_path, segment_bytes=4096)
    create(storage, b"old")
    flushed: dict[Path, set[Path]] = {}
    monkeypatch.setattr(
        "pyetcd.member.bootstrap.set_aside.flush_directory",
        lambda directory: flushed.update({directory: set(directory.iterdir())}),
    )
    set_aside(storage)
    (moved,) = tmp_path.rglob("*.wal")
    for directory in (storage.wal_path, *moved.parents):
        if directory.is_relative_to(tmp_path):
            assert flushed[directory] == set(directory.iterdir())


@pytest.mark.parametrize("sizes", [(), (5,), (5, 9), (9, 5)])
def test_repair_needs_space_for_two_snapshots_and_four_segments(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sizes: tuple[int, ...]
) -> None:
    storage, usage = raft.StorageConfig(tmp_path, segment_bytes=4096), shutil.disk_usage(tmp_path)
    storage.snapshot_path.mkdir(parents=True)
    for number, size in enumerate(sizes):
        (storage.snapshot_path / f"{number}.snap").write_bytes(bytes(size))
    free = 2 * max(sizes, default=0) + 4 * 4096
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(free=free))
    require_space(storage)
    free -= 1
    with pytest.raises(BootstrapError, match=r"deleting earlier copies in .*/set-aside"):
        require_space(storage)


@virtual
async def test_member_without_space_keeps_its_files_and_is_not_replaced(tmp_path: Path) -> None:
    storage = raft.StorageConfig(tmp_path, segment_bytes=4096)
    create(storage, b"old")
    raft.DiskStorage.mark_outdated(storage)
    config = parse([f"--data-dir={tmp_path}", "--initial-cluster-state=auto"], {})
    too_large = raft.StorageConfig(tmp_path, segment_bytes=2**60)
    network = FakeNetwork().network()
    with ExitStack() as closing, pytest.raises(BootstrapError, match="a new copy needs"):
        await asyncio.wait_for(open_log(config, too_large, None, network, closing), 60)
    assert list_copies(storage) == []


def test_restore_accepts_the_leftovers_of_a_waiting_member_on_a_mount_point(tmp_path: Path) -> None:
    for name in ("new-member-id", "set-aside/1/old.wal", "lost+found/#12"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    require_empty(Target("a", tmp_path))
    (tmp_path / "other").touch()
    with pytest.raises(BackupError, match="not empty"):
        require_empty(Target("a", tmp_path))


def test_every_file_moves_to_a_private_directory_after_all_earlier_copies(tmp_path: Path) -> None:
    storage = raft.StorageConfig(tmp_path, tmp_path / "lost/log")
    for parent, name in product((tmp_path, storage.snapshot_path), ("1", "2", "notes")):
        (parent / "set-aside" / name).mkdir(parents=True)
    for name in (names := {"a.snap", "b.snap"}):
        (storage.snapshot_path / name).touch()
    assert len(list_copies(storage)) == 6
    set_aside(storage)
    copy = raft.StorageConfig(tmp_path / "set-aside/3").snapshot_path
    assert {*os.listdir(copy)} == names
    assert [path.stat().st_mode & 0o777 for path in (copy, storage.wal_path)] == [0o700] * 2
