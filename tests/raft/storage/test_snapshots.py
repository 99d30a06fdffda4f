"""Damaged snapshots are never used."""

import struct
import tracemalloc
from pathlib import Path
from zlib import crc32

import pytest

from raft.errors import CorruptRecord
from raft.storage.filesystem import DiskFiles
from raft.storage.snapshots import MAGIC, MAX_CHUNK_BYTES, Snapshots, encode_snapshot, verify
from raft.types import Configuration, SnapshotMeta
from tests.raft.storage.crash_files import UnflushedFiles

pytestmark = pytest.mark.usefixtures("each_platform")

CHUNKS = [b"first", b"x" * 150, b"last"]


def meta(raft_index: int, term: int = 1) -> SnapshotMeta:
    return SnapshotMeta(raft_index, term, Configuration(voters=(1, 2, 3), learners=(9,)))


@pytest.fixture
def snapshots(tmp_path: Path) -> Snapshots:
    return Snapshots(UnflushedFiles(), tmp_path)


def save(snapshots: Snapshots, named: SnapshotMeta) -> Path:
    writer = snapshots.begin(named)
    for chunk in CHUNKS:
        writer.write(chunk)
    writer.commit()
    return snapshots.path(named)


def test_snapshot_returns_its_chunks(snapshots: Snapshots) -> None:
    path = save(snapshots, meta(255, 16))
    assert path.name == "0000000000000010-00000000000000ff.snap"
    assert list(snapshots.read(meta(255, 16))) == CHUNKS
    assert verify(DiskFiles(), path) == meta(255, 16)


def test_empty_chunk_in_a_batch_does_not_end_the_snapshot(snapshots: Snapshots) -> None:
    writer = snapshots.begin(meta(1))
    writer.write_all([CHUNKS[0], b"", *CHUNKS[1:], b""])
    writer.commit()
    assert list(snapshots.read(meta(1))) == CHUNKS


def test_large_chunk_is_written_without_a_copy(snapshots: Snapshots) -> None:
    chunk = bytes(range(251)) * 30_000
    writer = snapshots.begin(meta(1))
    tracemalloc.start()
    try:
        writer.write(chunk)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    writer.commit()
    assert peak < len(chunk) / 2
    assert list(snapshots.read(meta(1))) == [chunk]


def test_empty_snapshot_is_valid(snapshots: Snapshots) -> None:
    writer = snapshots.begin(meta(1))
    writer.write(b"")
    writer.commit()
    assert list(snapshots.read(meta(1))) == []


def test_incomplete_snapshot_is_not_found(snapshots: Snapshots, tmp_path: Path) -> None:
    writer = snapshots.begin(meta(5))
    writer.write(b"half")
    assert snapshots.find_newest() is None
    assert len(list(tmp_path.iterdir())) == 1
    writer.abort()
    assert list(tmp_path.iterdir()) == []


def test_same_snapshot_can_be_written_twice_concurrently(snapshots: Snapshots) -> None:
    ours, other = snapshots.begin(meta(5)), snapshots.begin(meta(5))
    ours.write(b"same")
    other.write(b"same")
    other.commit()
    ours.commit()
    assert list(snapshots.read(meta(5))) == [b"same"]


def test_newest_snapshot_has_highest_index(snapshots: Snapshots) -> None:
    save(snapshots, meta(9, 7))
    save(snapshots, meta(10, 3))
    newest = save(snapshots, meta(11, 3))
    assert snapshots.find_newest() == meta(11, 3)
    newest.write_bytes(b"")
    assert snapshots.find_newest() == meta(10, 3)


def test_renamed_snapshot_is_refused(snapshots: Snapshots) -> None:
    save(snapshots, meta(3)).rename(snapshots.path(meta(8)))
    assert snapshots.find_newest() is None
    with pytest.raises(CorruptRecord, match="name does not match its snapshot 3@1"):
        list(snapshots.read(meta(8)))


def test_unrelated_file_is_ignored(snapshots: Snapshots, tmp_path: Path) -> None:
    (tmp_path / "mine.snap").write_bytes(b"")
    assert snapshots.list_files() == []


@pytest.mark.sampled
@pytest.mark.every_build
def test_snapshot_with_any_flipped_byte_is_refused(snapshots: Snapshots) -> None:
    path = save(snapshots, meta(7))
    good = path.read_bytes()
    for at in range(len(good)):
        path.write_bytes(good[:at] + bytes([good[at] ^ 0x10]) + good[at + 1 :])
        with pytest.raises(CorruptRecord):
            list(snapshots.read(meta(7)))


@pytest.mark.sampled
@pytest.mark.every_build
def test_truncated_or_extended_snapshot_is_refused(snapshots: Snapshots) -> None:
    path = save(snapshots, meta(7))
    good = path.read_bytes()
    for length in range(len(good)):
        path.write_bytes(good[:length])
        with pytest.raises(CorruptRecord):
            verify(DiskFiles(), path)
    path.write_bytes(good + b"\0")
    with pytest.raises(CorruptRecord, match="data after the last frame"):
        verify(DiskFiles(), path)


@pytest.mark.parametrize("damage", ["flipped", "truncated"])
@pytest.mark.parametrize("damaged", range(3))
def test_reader_gets_exactly_the_chunks_before_a_damaged_one(
    snapshots: Snapshots, damage: str, damaged: int
) -> None:
    chunks = [b"A" * 300_000, b"BBBBBBBB", b"C" * 300_000]
    data = bytearray(b"".join(encode_snapshot(meta(7), chunks)))
    at = data.index(chunks[damaged]) + 4
    data[at] ^= 0x10
    snapshots.path(meta(7)).write_bytes(data[:at] if damage == "truncated" else data)
    received = []
    with pytest.raises(CorruptRecord, match="a damaged frame") as caught:
        received.extend(snapshots.read(meta(7)))
    assert received == chunks[:damaged]
    assert caught.value.offset == at - 12


def test_snapshot_with_swapped_frames_is_refused(snapshots: Snapshots) -> None:
    writer = snapshots.begin(meta(7))
    writer.write(b"aaaa")
    writer.write(b"bbbb")
    writer.commit()
    path = snapshots.path(meta(7))
    good = path.read_bytes()
    one, other, end = good[-32:-20], good[-20:-8], good[-8:]
    path.write_bytes(good[:-32] + other + one + end)
    with pytest.raises(CorruptRecord, match="a damaged frame"):
        verify(DiskFiles(), path)


def test_snapshot_with_invalid_header_is_rejected(snapshots: Snapshots) -> None:
    path = save(snapshots, meta(7))
    payload = b"\x93\x00\x01\x90"
    frame = struct.pack("<I", len(payload))
    crc = crc32(payload, crc32(frame))
    path.write_bytes(MAGIC + frame + struct.pack("<I", crc) + payload)
    with pytest.raises(CorruptRecord, match="invalid snapshot metadata"):
        verify(DiskFiles(), path)


def test_frame_above_size_limit_is_refused(snapshots: Snapshots) -> None:
    path = save(snapshots, meta(7))
    path.write_bytes(path.read_bytes()[:8] + b"\xff\xff\xff\xff" + bytes(4))
    with pytest.raises(CorruptRecord, match="oversized frame of 4294967295 bytes"):
        verify(DiskFiles(), path)
    writer = snapshots.begin(meta(8))
    with pytest.raises(AssertionError, match="a chunk of"):
        writer.write(bytes(MAX_CHUNK_BYTES + 1))
    writer.abort()


def test_received_snapshot_is_verified_before_commit(snapshots: Snapshots, tmp_path: Path) -> None:
    good = save(snapshots, meta(7)).read_bytes()
    (tmp_path / "other").mkdir()
    other = Snapshots(UnflushedFiles(), tmp_path / "other")
    for bad in (good[:-9], good[:-8], b""):
        receiver = other.receive(meta(7))
        receiver.write(bad)
        with pytest.raises(CorruptRecord, match="truncated"):
            receiver.commit()
        receiver.abort()
    assert list((tmp_path / "other").iterdir()) == []
    for size in (1, 7, 1000):
        receiver = other.receive(meta(7))
        for start in range(0, len(good), size):
            receiver.write(good[start : start + size])
        receiver.commit()
        assert list(other.read(meta(7))) == CHUNKS


def test_received_snapshot_is_refused_at_first_damaged_frame(
    snapshots: Snapshots, tmp_path: Path
) -> None:
    good = save(snapshots, meta(7)).read_bytes()
    head = len(next(encode_snapshot(meta(7), [])))
    huge = good[:head] + b"\xff" * 8
    changed = good[: head + 9] + bytes([good[head + 9] ^ 1]) + good[head + 10 :]
    for bad, problem in (
        (b"POST", "does not match the announced snapshot"),
        (save(snapshots, meta(8)).read_bytes(), "does not match the announced snapshot"),
        (huge, "oversized frame of 4294967295 bytes"),
        (changed, "a damaged frame"),
        (good + b"x", "data after the last frame"),
    ):
        receiver = Snapshots(UnflushedFiles(), tmp_path).receive(meta(7))
        with pytest.raises(CorruptRecord, match=problem):
            receiver.write(bad)
        receiver.abort()


def test_read_of_missing_snapshot_fails_at_once(snapshots: Snapshots) -> None:
    with pytest.raises(FileNotFoundError):
        snapshots.read(meta(7))
    with pytest.raises(FileNotFoundError):
        snapshots.open_raw(meta(7))


def test_purge_keeps_given_and_newer_snapshots(snapshots: Snapshots) -> None:
    paths = [save(snapshots, meta(i)) for i in (1, 2, 3, 4)]
    snapshots.purge(meta(3), 1)
    assert snapshots.list_files() == [paths[3], paths[2]]
    snapshots.purge(meta(9), 1)
    assert snapshots.list_files() == [paths[3], paths[2]]
    snapshots.purge(meta(4), 1)
    assert snapshots.list_files() == [paths[3]]


def test_purged_snapshot_can_be_read_to_its_end(snapshots: Snapshots) -> None:
    save(snapshots, meta(1))
    save(snapshots, meta(2))
    reader = snapshots.read(meta(1))
    assert next(reader) == CHUNKS[0]
    snapshots.purge(meta(2), 1)
    assert list(reader) == CHUNKS[1:]


class CountingFiles(UnflushedFiles):
    """Counts flushes, and fails one on demand."""

    flushes = 0
    failing = False

    def flush(self, descriptor: int) -> None:
        self.flushes += 1
        if self.failing:
            self.failing = False
            raise OSError(28, "No space left on device")


def test_large_snapshot_is_flushed_in_parts(tmp_path: Path) -> None:
    files = CountingFiles()
    writer = Snapshots(files, tmp_path).begin(meta(1))
    for _ in range(9):
        writer.write(bytes(256 * 1024))
    assert files.flushes == 2
    writer.abort()


def test_snapshot_after_failed_flush_cannot_be_committed(tmp_path: Path) -> None:
    files = CountingFiles()
    snapshots = Snapshots(files, tmp_path)
    writer = snapshots.begin(meta(1))
    files.failing = True
    with pytest.raises(OSError, match="No space left"):
        writer.write(bytes(5 * 1024 * 1024))
    with pytest.raises(AssertionError, match="after one that failed"):
        writer.write(b"more")
    with pytest.raises(AssertionError, match="after one that failed"):
        writer.commit()
    writer.abort()
    assert snapshots.find_newest() is None
