"""`inspect_storage` changes nothing, and `truncate_log` first copies what it removes."""

import os
from pathlib import Path

import pytest

from raft import (
    NORMAL,
    Configuration,
    CorruptRecord,
    DiskStorage,
    Entry,
    HardState,
    Inspection,
    SnapshotMeta,
    StorageConfig,
    Write,
    inspect_storage,
    read_newest_snapshot,
    truncate_log,
)
from raft.storage.wal import SPARE
from tests.raft.storage.crash_files import RecordingFiles

# So small that a few entries fill a segment.
SEGMENT_BYTES = 8192
META = SnapshotMeta(3, 1, Configuration(voters=(1,)))


def entry(index: int) -> Entry:
    return Entry(index, 1, NORMAL, b"%d" % index * 2500)


def fill(storage: StorageConfig, *, entries: int = 9, snapshot: bool = False) -> None:
    """Write each entry as a record of its own."""
    disk = DiskStorage.create(storage, b"me")
    for index in range(1, entries + 1):
        disk.write_blocking(Write(HardState(1, 0, index - 1), [entry(index)], None, []))
    if snapshot:
        writer = disk.begin_snapshot(META)
        writer.write(b"state")
        writer.commit()
    disk.close()


@pytest.fixture
def storage(tmp_path: Path) -> StorageConfig:
    return StorageConfig(tmp_path / "data", segment_bytes=SEGMENT_BYTES)


def contents(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def flip(path: Path, needle: bytes) -> None:
    """Flip a bit in the first byte of `needle`."""
    data = bytearray(path.read_bytes())
    at = data.index(needle)
    data[at] ^= 1
    path.write_bytes(data)


def indexes(found: Inspection) -> list[int]:
    assert found.recovered is not None
    return [entry.index for entry in found.recovered.entries]


def test_inspection_finds_state_and_changes_nothing(storage: StorageConfig) -> None:
    fill(storage, snapshot=True)
    before = contents(storage.directory)
    found = inspect_storage(storage)
    assert contents(storage.directory) == before
    assert len(found.segments) > 1
    assert found.snapshots == [META]
    assert (found.damage, found.torn, found.contradiction) == (None, None, None)
    assert not found.in_use
    assert indexes(found) == [4, 5, 6, 7, 8, 9]
    assert b"".join(read_newest_snapshot(storage, META)) == b"state"
    disk, recovered = DiskStorage.open(storage)
    disk.close()
    assert found.recovered == recovered


def test_inspection_reports_directory_in_use(storage: StorageConfig) -> None:
    fill(storage)
    disk, _ = DiskStorage.open(storage)
    assert inspect_storage(storage).in_use
    disk.close()
    assert not inspect_storage(storage).in_use


def test_inspection_of_missing_directory_is_empty(tmp_path: Path) -> None:
    found = inspect_storage(StorageConfig(tmp_path / "none"))
    assert found == Inspection()
    assert list(tmp_path.iterdir()) == []


def test_inspection_reports_torn_record(storage: StorageConfig) -> None:
    fill(storage, entries=2)
    (segment,) = inspect_storage(storage).segments
    data = bytearray(segment.path.read_bytes())
    end = len(bytes(data).rstrip(b"\0"))
    data[end - 1024 : end] = bytes(1024)
    segment.path.write_bytes(data)
    found = inspect_storage(storage)
    assert found.torn is not None
    assert found.damage is None
    assert indexes(found) == [1]


def test_inspection_ignores_spare_log_file(storage: StorageConfig) -> None:
    disk = DiskStorage.create(storage, b"")
    while not disk.wants_room:
        disk.write_blocking(Write(HardState(1, 0, 0), [entry(1)], None, []))
    assert disk.make_room()
    disk.close()
    assert (storage.wal_path / SPARE).exists()
    assert inspect_storage(storage).unfinished == []


def test_inspection_reports_damaged_and_incomplete_snapshots(storage: StorageConfig) -> None:
    fill(storage, snapshot=True)
    (path,) = storage.snapshot_path.glob("*.snap")
    (storage.snapshot_path / "1.snap.tmp").write_bytes(b"half")
    flip(path, b"state")
    found = inspect_storage(storage)
    assert found.snapshots == []
    assert [broken.path for broken in found.broken] == [str(path)]
    assert [left.name for left in found.unfinished] == ["1.snap.tmp"]


@pytest.mark.parametrize("index", [1, 2, 5, 9])
def test_cut_truncates_log_before_damage_and_copies_the_rest(
    storage: StorageConfig, tmp_path: Path, index: int
) -> None:
    fill(storage)
    needle = entry(index).data
    path = next(p for p in sorted(storage.wal_path.glob("*.wal")) if needle in p.read_bytes())
    flip(path, needle)
    before = contents(storage.wal_path)
    found = inspect_storage(storage)
    assert found.damage is not None
    assert found.recovered is None
    kept = truncate_log(storage, found.damage, tmp_path / "aside")
    assert [p.name for p in kept] == [
        p.name for p in sorted(before) if p.name >= path.name and p.suffix
    ]
    for copy in kept:
        assert copy.read_bytes() == before[storage.wal_path / copy.name]
    assert indexes(inspect_storage(storage)) == list(range(1, index))
    disk, recovered = DiskStorage.open(storage)
    disk.write_blocking(Write(recovered.hard_state._replace(term=1), [entry(index)], None, []))
    disk.close()
    assert indexes(inspect_storage(storage)) == list(range(1, index + 1))


def test_cut_removes_segment_with_damaged_header(storage: StorageConfig, tmp_path: Path) -> None:
    fill(storage)
    last = inspect_storage(storage).segments[-1].path
    flip(last, b"raftwal")
    found = inspect_storage(storage)
    assert found.damage is not None
    (kept,) = truncate_log(storage, found.damage, tmp_path / "aside")
    assert kept.name == last.name
    assert not last.exists()
    assert indexes(inspect_storage(storage))[-1] < 9


def test_cut_of_whole_log_is_refused(storage: StorageConfig, tmp_path: Path) -> None:
    fill(storage, entries=1)
    (segment,) = inspect_storage(storage).segments
    flip(segment.path, b"me")
    found = inspect_storage(storage)
    assert found.damage is not None
    with pytest.raises(CorruptRecord):
        truncate_log(storage, found.damage, tmp_path / "aside")
    assert not (tmp_path / "aside").exists()


def test_inspection_reports_missing_snapshot(storage: StorageConfig) -> None:
    disk = DiskStorage.create(storage, b"me")
    disk.write_blocking(Write(HardState(1, 0, 3), [], META, []))
    disk.close()
    found = inspect_storage(storage)
    assert found.recovered is None
    assert "no readable snapshot" in str(found.contradiction)


def test_cut_keeps_the_beginning_of_an_incomplete_file(
    storage: StorageConfig, tmp_path: Path
) -> None:
    """Such a file is left by a copy that was interrupted."""
    fill(storage)
    last = inspect_storage(storage).segments[-1].path
    end = last.read_bytes().index(entry(9).data)
    os.truncate(last, end)
    found = inspect_storage(storage)
    assert found.damage is not None
    truncate_log(storage, found.damage, tmp_path / "aside")
    assert indexes(inspect_storage(storage)) == list(range(1, 9))


def test_cut_flushes_private_copies_first_and_never_leaves_a_gap(
    storage: StorageConfig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(storage)
    first, second, third = sorted(storage.wal_path.glob("*.wal"))
    flip(first, entry(2).data)
    files, aside = RecordingFiles(), tmp_path / "new" / "aside"
    monkeypatch.setattr("raft.storage.inspection.DiskFiles", lambda: files)
    truncate_log(storage, inspect_storage(storage).damage, aside)
    assert [name for name, *_ in files.operations[:9]] == ["create", "write", "flush"] * 3
    flush_log = "flush_directory", storage.wal_path
    assert files.operations[9:14] == [
        ("flush_directory", aside),
        ("remove", third),
        flush_log,
        ("remove", second),
        flush_log,
    ]
    assert aside.stat().st_mode & 0o777 == 0o700
