"""The estimate counts the entries after the newest snapshot, and their size on disk."""

from pathlib import Path

import pytest

from raft import (
    Configuration,
    DiskStorage,
    Entry,
    HardState,
    SnapshotMeta,
    StorageConfig,
    Write,
    estimate_storage,
)
from raft.storage.filesystem import DiskFiles
from raft.storage.wal import list_segments
from raft.types import NORMAL

ENTRIES = 100
DATA_BYTES = 200


@pytest.fixture(autouse=True)
def _no_flushes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.fsync", lambda _: None)


def write_log(directory: Path, *snapshot_indexes: int) -> StorageConfig:
    config = StorageConfig(directory, segment_bytes=4096)
    disk = DiskStorage.create(config, b"")
    for index in range(1, ENTRIES + 1):
        entry = Entry(index, 2, NORMAL, b"x" * DATA_BYTES, index)
        disk.write_blocking(Write(HardState(2, 1, index), [entry], None, []))
    for index in snapshot_indexes:
        writer = disk.begin_snapshot(SnapshotMeta(index, 2, Configuration((1,)), index))
        writer.write_all([bytes(1000 * index)])
        writer.commit()
    disk.close()
    return config


@pytest.mark.parametrize("indexes", [(), (1,), (3, 42), (ENTRIES - 1,), (ENTRIES,)])
def test_entries_after_the_newest_snapshot_are_counted(tmp_path: Path, indexes) -> None:
    newest = max(indexes, default=0)
    found = estimate_storage(write_log(tmp_path, *indexes), reads_last_file=True)
    assert found.entries == ENTRIES - newest
    assert found.entries * DATA_BYTES <= found.log_bytes <= 1.5 * found.entries * DATA_BYTES
    assert found.snapshot_bytes == pytest.approx(1000 * newest, abs=200)


def test_last_file_is_left_out_unless_it_may_be_read(tmp_path: Path) -> None:
    config = write_log(tmp_path)
    last = list_segments(DiskFiles(), config.wal_path)[-1]
    last.path.write_bytes(b"damaged")
    assert 0 < estimate_storage(config, reads_last_file=False).entries == last.base_index < ENTRIES


def test_new_server_has_nothing_to_read(tmp_path: Path) -> None:
    assert estimate_storage(StorageConfig(tmp_path), reads_last_file=True) == (0, 0, 0)
