"""A server without a disk can stop, and start again with the same state."""

from pathlib import Path

import pytest

from raft.interfaces import Write
from raft.storage.disk import DirectoryInUse, DiskStorage, StorageConfig
from raft.storage.memory import MemoryFiles
from raft.types import NORMAL, Configuration, Entry, HardState, SnapshotMeta

CONFIG = StorageConfig(Path("memory:"), max_wals=1, max_snapshots=1, segment_bytes=8192)
STATE = HardState(2, 1, 0)


def write(disk: DiskStorage, first: int, last: int) -> None:
    entries = [Entry(index, 2, NORMAL, b"%d" % index * 100) for index in range(first, last + 1)]
    disk.write_blocking(Write(STATE, entries, None, []))


def test_in_memory_storage_keeps_its_state_between_runs() -> None:
    files = MemoryFiles()
    assert not DiskStorage.exists(CONFIG, files)
    disk = DiskStorage.create(CONFIG, b"me", files)
    # Enough for several log files.
    for index in range(1, 201):
        write(disk, index, index)
        assert disk.make_room()
    meta = SnapshotMeta(150, 2, Configuration(voters=(1,)))
    writer = disk.begin_snapshot(meta)
    writer.write(b"state")
    writer.commit()
    disk.release(meta)
    disk.close()

    assert DiskStorage.exists(CONFIG, files)
    disk, recovered = DiskStorage.open(CONFIG, files)
    # All entries of a snapshot are committed.
    assert (recovered.metadata, recovered.hard_state) == (b"me", STATE._replace(commit=150))
    assert recovered.snapshot == meta
    assert [entry.index for entry in recovered.entries] == list(range(151, 201))
    assert list(disk.read_snapshot(meta)) == [b"state"]
    write(disk, 201, 201)
    disk.close()
    assert DiskStorage.open(CONFIG, files)[1].entries[-1].index == 201


def test_in_memory_storage_is_locked_while_in_use() -> None:
    files = MemoryFiles()
    disk = DiskStorage.create(CONFIG, b"me", files)
    with pytest.raises(DirectoryInUse):
        DiskStorage.open(CONFIG, files)
    disk.close()
    DiskStorage.open(CONFIG, files)[0].close()


def test_missing_snapshot_in_memory_is_an_error() -> None:
    disk = DiskStorage.create(CONFIG, b"me", MemoryFiles())
    with pytest.raises(FileNotFoundError, match="no such file in memory"):
        disk.read_snapshot(SnapshotMeta(1, 1, Configuration(voters=(1,))))
