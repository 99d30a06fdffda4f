"""A member warns of a log that may not fit in its memory, and of no other."""

from pathlib import Path

import pytest

import raft
from pyetcd.member.bootstrap.long_log import warn_of_long_log
from pyetcd.server.memory.plan import plan_for
from raft.storage.filesystem import DiskFiles
from raft.storage.snapshots import Snapshots

ENTRIES = 12_000


@pytest.fixture
def storage(tmp_path: Path) -> raft.StorageConfig:
    """A log of small entries, which takes 0.3 MiB on disk and counts as over 2.5 MiB."""
    config = raft.StorageConfig(tmp_path, segment_bytes=128 << 10)
    disk = raft.DiskStorage.create(config, b"")
    for first in range(1, ENTRIES, 1000):
        entries = [raft.Entry(first + at, 1, raft.NORMAL, bytes(20), 0) for at in range(1000)]
        disk.write_blocking(raft.Write(raft.HardState(1, 0, first), entries, None, []))
    disk.close()
    return config


def imitate_snapshot(storage: raft.StorageConfig, index: int, size: int) -> None:
    meta = raft.SnapshotMeta(index, 1, raft.Configuration(), 0)
    with Snapshots(DiskFiles(), storage.snapshot_path).path(meta).open("wb") as file:
        file.truncate(size)


@pytest.mark.parametrize(
    ("limit_mib", "snapshot_index", "warns"),
    [(6, 1, True), (8, 1, False), (6, ENTRIES // 2, False), (6, ENTRIES, False)],
)
def test_entries_after_the_snapshot_must_fit_beside_a_full_member(
    storage, caplog, limit_mib, snapshot_index, warns
):
    imitate_snapshot(storage, snapshot_index, 2 << 20)
    warn_of_long_log(storage, plan_for(limit_mib << 20))
    assert ("give it 9 MiB for one start" in caplog.text, bool(caplog.text)) == (warns, warns)


@pytest.mark.parametrize(("snapshot_mib", "warns"), [(1, False), (100, True)])
def test_small_state_leaves_space_for_a_longer_log(
    storage, caplog, monkeypatch, snapshot_mib, warns
):
    monkeypatch.setattr("pyetcd.member.bootstrap.long_log.ENTRY_BYTES", 10_000)
    imitate_snapshot(storage, 1, snapshot_mib << 20)
    warn_of_long_log(storage, plan_for(256 << 20))
    assert ("give it 384 MiB for one start" in caplog.text) == warns


def test_damaged_or_missing_log_is_left_to_the_code_that_opens_it(storage, caplog, tmp_path):
    max(storage.wal_path.glob("*.wal")).write_bytes(b"damaged")
    for config in storage, raft.StorageConfig(tmp_path / "new"):
        warn_of_long_log(config, plan_for(1 << 20))
    assert not caplog.text
