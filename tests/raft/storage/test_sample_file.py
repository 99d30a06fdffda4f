"""The samples of compacted entries survive a restart, but only beside their own log."""

from pathlib import Path
from unittest.mock import Mock, call

import pytest

import raft
from raft import Configuration, DiskStorage, Entry, HardState, SnapshotMeta, StorageConfig, Write
from raft.storage.filesystem import DiskFiles
from raft.storage.sample_file import write_samples
from raft.types import NORMAL, Sample

VOTERS = Configuration((1,))
SAMPLES = [Sample(index, 2, 100 + index) for index in (1, 2, 3, 20, 30)]


def meta(index: int, time: int = 0) -> SnapshotMeta:
    return SnapshotMeta(index, 2, VOTERS, time or index)


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StorageConfig:
    """A log of 30 entries in two files, with a snapshot at 20, which is in the second."""
    monkeypatch.setattr("os.fsync", lambda _: None)
    config = StorageConfig(tmp_path, segment_bytes=4096)
    disk = DiskStorage.create(config, b"")
    for index in range(1, 31):
        entry = Entry(index, 2, NORMAL, b"x" * 200, index)
        disk.write_blocking(Write(HardState(2, 1, index), [entry], None, []))
    disk.begin_snapshot(meta(20)).commit()
    disk.close()
    assert len([*config.wal_path.glob("*.wal")]) == 2
    return config


def save(config: StorageConfig, snapshot: SnapshotMeta, *, is_logged: bool = True) -> None:
    disk, _ = DiskStorage.open(config)
    samples = [sample for sample in SAMPLES if sample.index <= snapshot.index]
    disk.save_samples(snapshot, samples, is_logged=is_logged)
    disk.close()


def recover(config: StorageConfig, **options) -> raft.Recovered:
    disk, recovered = DiskStorage.open(config, **options)
    disk.close()
    return recovered


@pytest.mark.parametrize("index", [20, 30])
def test_samples_are_recovered_even_if_their_snapshot_was_never_finished(config, index):
    config.samples_path.with_suffix(".tmp").write_bytes(b"left by a crash")
    save(config, meta(index))
    assert recover(config).samples == SAMPLES[:4]


@pytest.mark.parametrize("other", [meta(3), meta(20, time=7), meta(30, time=7), meta(31)])
def test_samples_of_another_log_or_an_older_snapshot_are_ignored(config, other):
    save(config, other)
    assert recover(config).samples == []


def test_directory_of_an_earlier_release_needs_no_file(config, caplog):
    assert (recover(config).samples, caplog.text) == ([], "")


def test_file_without_any_snapshot_is_ignored(config):
    save(config, meta(20))
    next(config.snapshot_path.glob("*.snap")).unlink()
    assert recover(config).samples == []


def test_file_is_flushed_before_it_replaces_the_old_one(config):
    files = Mock(wraps=DiskFiles())
    write_samples(files, config.samples_path, meta(20), SAMPLES, is_logged=True)
    steps = [name for name, _, _ in files.method_calls]
    assert steps[-5:] == ["write", "flush", "close", "rename", "flush_directory"]


def test_damaged_file_is_ignored_with_a_warning(config, caplog):
    save(config, meta(20))
    intact = config.samples_path.read_bytes()
    flipped = [intact[:at] + bytes([intact[at] ^ 1]) + intact[at + 1 :] for at in range(0, 20, 2)]
    for damaged in (b"", intact[:-1], *flipped):
        config.samples_path.write_bytes(damaged)
        assert recover(config).samples == []
    assert caplog.text.count("the file is damaged") == 12


def test_log_that_has_lost_its_newest_file_is_refused_until_the_loss_is_accepted(config):
    save(config, meta(20))
    max(config.wal_path.glob("*.wal")).unlink()
    with pytest.raises(raft.Unrecoverable, match="newest file is missing") as refusal:
        recover(config)
    assert str(config.samples_path) in str(refusal.value)
    assert "newest file is missing" in str(raft.inspect_storage(config).contradiction)
    config.samples_path.unlink()
    assert recover(config).snapshot == meta(20)


def test_inspection_accepts_a_log_that_still_reaches_its_snapshot(config):
    save(config, meta(20))
    found = raft.inspect_storage(config)
    assert (found.contradiction, found.recovered.snapshot) == (None, meta(20))


def test_snapshot_that_never_was_in_the_log_still_replaces_it(config):
    """It came from the leader, or the disk was too full for its entries."""
    save(config, meta(20), is_logged=False)
    max(config.wal_path.glob("*.wal")).unlink()
    assert recover(config).samples == SAMPLES[:4]


def test_repair_may_truncate_the_log_before_its_snapshot(config, tmp_path, monkeypatch):
    save(config, meta(20))
    newest = max(config.wal_path.glob("*.wal"))
    content = bytearray(newest.read_bytes())
    content[200] ^= 1
    newest.write_bytes(content)
    damage, files = raft.inspect_storage(config).damage, Mock(wraps=DiskFiles())
    monkeypatch.setattr("raft.storage.inspection.DiskFiles", lambda: files)
    raft.truncate_log(config, damage, tmp_path / "copy")
    assert recover(config).snapshot == meta(20)
    # Otherwise a power cut could bring the file back beside the truncated log.
    removal = files.method_calls.index(call.remove(config.samples_path))
    assert files.method_calls[removal + 1] == call.flush_directory(config.samples_path.parent)


def test_forked_log_opens_only_to_seed_a_new_cluster(config):
    disk, before = DiskStorage.open(config)
    disk.record_log_lost()
    disk.record_fork()
    disk.close()
    found = raft.inspect_storage(config)
    assert (found.is_outdated, found.is_forked) == (True, True)
    with pytest.raises(raft.HistoryForked, match="only copy of acknowledged writes"):
        recover(config)
    assert recover(config, allow_outdated=True) == before
    DiskStorage.clear_outdated(config)
    assert recover(config) == before
    assert not raft.inspect_storage(config).is_forked
