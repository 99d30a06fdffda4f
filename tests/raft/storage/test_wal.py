"""The log repairs incomplete writes and refuses damaged files."""

import errno
import logging
import struct
from itertools import pairwise
from pathlib import Path
from unittest.mock import Mock
from zlib import crc32

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raft.codec import Batch, encode_batch, pack
from raft.errors import CorruptRecord
from raft.storage.filesystem import DiskFiles, NoRoom
from raft.storage.segment import MAGIC, SECTOR, SegmentReader, encode_record
from raft.storage.wal import Wal, list_segments
from raft.types import NO_HARD_STATE, NORMAL, Configuration, Entry, HardState, SnapshotMeta
from tests.raft.storage.crash_files import UnflushedFiles
from tests.raft.storage.sample_logs import SEGMENT, entries, load

pytestmark = pytest.mark.usefixtures("each_platform")


def create(directory: Path) -> Wal:
    return Wal.create(UnflushedFiles(), directory, b"me", SEGMENT)


def written(directory: Path, *sizes: int) -> tuple[Path, list[int]]:
    """Write a record for each size, and return the file and the offsets of the records."""
    wal = create(directory)
    for at, size in enumerate(sizes, start=1):
        wal.write(Batch(None, entries(at, 1, size), HardState(1, 1, at - 1)))
    wal.close()
    (path,) = directory.glob("*.wal")
    reader = SegmentReader(path.read_bytes(), str(path))
    offsets = [reader.end]
    for _ in reader.read():
        offsets.append(reader.end)
    # The reader moves `end` when the next record is requested, so the first offset came twice.
    return path, [*offsets[1:], reader.end]


@pytest.mark.parametrize("is_full", [False, True])
def test_empty_batch_touches_the_disk_but_leaves_the_file_unchanged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_full: bool
) -> None:
    wal, hard_state = create(tmp_path), HardState(1, 1, 0)
    (path,) = tmp_path.glob("*.wal")
    # The second size fills the segment to its last byte.
    size = SEGMENT - wal._offset - 45 if is_full else 30
    wal.write(Batch(None, entries(1, 1, size), hard_state))
    before, flushes = path.read_bytes(), []
    assert before.endswith(b"\xff") == is_full
    write = UnflushedFiles.write_durably
    monkeypatch.setattr(UnflushedFiles, "write_durably", lambda *args: flushes.append(write(*args)))
    wal.write(Batch(None, [], hard_state))
    wal.close()
    assert (len(flushes), path.read_bytes()) == (1, before)


def test_probe_without_space_reports_a_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A copy-on-write file system cannot even overwrite a byte."""
    wal = create(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(UnflushedFiles, "write_durably", Mock(side_effect=OSError(errno.ENOSPC, "")))
        with pytest.raises(NoRoom):
            wal.write(Batch(None, [], NO_HARD_STATE))
    assert wal.is_short
    assert wal.make_room()
    wal.write(Batch(None, entries(1, 1), HardState(1, 1, 0)))
    wal.close()
    assert load(tmp_path).entries == entries(1, 1)


def test_write_after_a_failed_probe_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    wal = create(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(UnflushedFiles, "write_durably", Mock(side_effect=OSError(errno.EIO, "I/O")))
        with pytest.raises(OSError, match="I/O"):
            wal.write(Batch(None, [], NO_HARD_STATE))
    with pytest.raises(AssertionError, match="after one that failed"):
        wal.write(Batch(None, entries(1, 1), HardState(1, 1, 0)))
    wal.close()


# ------------------------------------------------------------------------------------ round trips

BATCHES = st.lists(
    st.tuples(st.integers(0, 5), st.integers(0, 3), st.integers(0, 700)), min_size=1, max_size=25
)


@pytest.mark.sampled
@pytest.mark.every_build
@settings(
    deadline=None, max_examples=25, suppress_health_check=[HealthCheck.function_scoped_fixture]
)
@given(BATCHES)
def test_log_reads_back_random_writes(
    tmp_path_factory: pytest.TempPathFactory, drawn: list[tuple[int, int, int]]
) -> None:
    directory = tmp_path_factory.mktemp("wal")
    wal = create(directory)
    model: list[Entry] = []
    hard_state = NO_HARD_STATE
    for term, (count, back, size) in enumerate(drawn, start=1):
        del model[max(0, len(model) - back) :]
        new = entries(len(model) + 1, count, size, term)
        model += new
        if not new:
            model = [*model, *(new := entries(len(model) + 1, 1, 0, term))]
        hard_state = HardState(term, count, 0)
        wal.write(Batch(None, new, hard_state))
        if size % 7 == 0:
            wal.close()
            wal, image, _ = Wal.open(UnflushedFiles(), directory, 0, SEGMENT)
            assert image.entries == model
    wal.close()
    image = load(directory)
    assert image.entries == model
    assert image.hard_state == hard_state


def test_received_snapshot_replaces_entries(tmp_path: Path) -> None:
    wal = create(tmp_path)
    wal.write(Batch(None, entries(1, 3), HardState(1, 1, 0)))
    meta = SnapshotMeta(70, 2, Configuration(voters=(1, 2)))
    wal.write(Batch(meta, entries(71, 2, term=2), HardState(2, 0, 70)))
    wal.close()
    image = load(tmp_path, 70)
    assert (image.base_index, image.base_term, image.marker) == (70, 2, (70, 2))
    assert image.entries == entries(71, 2, term=2)


def test_snapshot_is_recorded_even_if_nothing_else_changes(tmp_path: Path) -> None:
    wal, hard_state = create(tmp_path), HardState(2, 1, 0)
    meta = SnapshotMeta(70, 2, Configuration(voters=(1, 2)))
    wal.write(Batch(None, entries(1, 3), hard_state))
    wal.write(Batch(meta, [], hard_state))
    wal.close()
    assert load(tmp_path).entries == []


def test_large_record_gets_larger_segment(tmp_path: Path) -> None:
    wal = create(tmp_path)
    wal.write(Batch(None, entries(1, 1), HardState(1, 1, 0)))
    wal.write(Batch(None, entries(2, 1, size=3 * SEGMENT), HardState(1, 1, 0)))
    wal.write(Batch(None, entries(3, 1), HardState(1, 1, 0)))
    wal.close()
    sizes = [path.stat().st_size for path in sorted(tmp_path.iterdir())]
    assert sizes[0] == SEGMENT
    assert 3 * SEGMENT < sizes[1] <= 4 * SEGMENT
    assert [len(entry.data) for entry in load(tmp_path).entries] == [30, 3 * SEGMENT, 30]


def test_segments_are_named_and_preallocated(tmp_path: Path) -> None:
    wal = create(tmp_path)
    for i in range(1, 30):
        wal.write(Batch(None, entries(i, 1, size=1000), HardState(1, 1, 0)))
    wal.close()
    segments = list_segments(DiskFiles(), tmp_path)
    assert segments[0].path.name == "0000000000000001-0000000000000001.wal"
    assert segments[1].path.name == "0000000000000002-0000000000000008.wal"
    assert all(segment.path.stat().st_size == SEGMENT for segment in segments)
    assert all(segment.path.stat().st_blocks * 512 >= SEGMENT for segment in segments)


# ------------------------------------------------------------------------------------------ damage


@pytest.mark.slow
@pytest.mark.every_build
def test_any_flipped_byte_is_harmless_or_detected(tmp_path: Path) -> None:
    path, offsets = written(tmp_path, 3, 400, 3)
    good = path.read_bytes()
    whole = load(tmp_path)
    for at in [*range(offsets[-1] + 40), offsets[-1] + 600, SEGMENT - 1]:
        path.write_bytes(good[:at] + bytes([good[at] ^ 0x40]) + good[at + 1 :])
        try:
            image = load(tmp_path)
        except CorruptRecord:
            continue
        # Only in fillings and in sectors that were never written.
        assert image == whole, f"byte {at}"


def test_damaged_record_is_reported_with_file_and_offset(tmp_path: Path) -> None:
    path, offsets = written(tmp_path, 30, 700, 30)
    data = bytearray(path.read_bytes())
    data[offsets[1] + 100] ^= 1
    path.write_bytes(data)
    expected = f"{path}: a damaged record with records after it at offset {offsets[1]}"
    with pytest.raises(CorruptRecord) as caught:
        load(tmp_path)
    assert str(caught.value) == expected


@pytest.mark.sampled
@pytest.mark.every_build
def test_truncated_file_is_refused(tmp_path: Path) -> None:
    path, _ = written(tmp_path, 30, 700, 30)
    good = path.read_bytes()
    for length in [*range(0, 1500, 7), *range(1500, SEGMENT, 97), SEGMENT - 1]:
        path.write_bytes(good[:length])
        with pytest.raises(CorruptRecord):
            load(tmp_path)
    path.write_bytes(good + b"\0")
    with pytest.raises(CorruptRecord, match="should be 8192 bytes long"):
        load(tmp_path)


def test_lost_sector_before_last_record_is_refused(tmp_path: Path) -> None:
    path, offsets = written(tmp_path, 30, 2000, 30)
    good = path.read_bytes()
    first = offsets[1] - offsets[1] % SECTOR + SECTOR
    for at in (first, first + SECTOR):
        path.write_bytes(good[:at] + bytes(SECTOR) + good[at + SECTOR :])
        with pytest.raises(CorruptRecord, match="a damaged record with records after it"):
            load(tmp_path)
    zeroed = good[: offsets[1]] + bytes(first - offsets[1]) + good[first:]
    path.write_bytes(zeroed)
    with pytest.raises(CorruptRecord, match="a missing record before record 2"):
        load(tmp_path)
    path.write_bytes(good[: offsets[1]] + bytes(16) + good[offsets[1] + 16 :])
    with pytest.raises(CorruptRecord, match="a record without a header"):
        load(tmp_path)


def test_damage_in_earlier_segment_is_refused(tmp_path: Path) -> None:
    wal = create(tmp_path)
    for i in range(1, 20):
        wal.write(Batch(None, entries(i, 1, size=1000), HardState(1, 1, 0)))
    wal.close()
    path = list_segments(DiskFiles(), tmp_path)[0].path
    good = path.read_bytes()
    reader = SegmentReader(good, str(path))
    offsets = [reader.end for _ in reader.read()]
    path.write_bytes(good[: offsets[-1]] + bytes(len(good) - offsets[-1]))
    with pytest.raises(CorruptRecord, match="only 6 of 7 records are left"):
        load(tmp_path)
    path.write_bytes(good[:-8] + b"scribble")
    with pytest.raises(CorruptRecord, match="a damaged record with records after it"):
        load(tmp_path)
    path.write_bytes(good)
    assert len(load(tmp_path).entries) == 19


def test_segment_with_wrong_name_is_refused(tmp_path: Path) -> None:
    path, _ = written(tmp_path, 30)
    path.rename(tmp_path / "0000000000000001-0000000000000002.wal")
    with pytest.raises(CorruptRecord, match="name does not match the header"):
        load(tmp_path, 1)


def test_segment_of_other_log_is_refused(tmp_path: Path) -> None:
    logs = []
    for name, term in (("a", 1), ("b", 2)):
        (tmp_path / name).mkdir()
        wal = create(tmp_path / name)
        for i in range(1, 12):
            wal.write(Batch(None, entries(i, 1, size=1000, term=term), HardState(term, 1, 0)))
        wal.close()
        logs.append(list_segments(DiskFiles(), tmp_path / name))
    logs[0][1].path.write_bytes(logs[1][1].path.read_bytes())
    with pytest.raises(CorruptRecord, match="does not match the end of the previous file"):
        load(tmp_path / "a")


@pytest.mark.parametrize(
    ("payload", "problem"),
    [
        (b"\xc1", "invalid msgpack"),
        (pack((None, (), (1, 2))), "invalid hard state"),
        (encode_batch(Batch(None, entries(5, 1), HardState(1, 0, 0))), "missing between 1@1 and 5"),
        (encode_batch(Batch(None, entries(2, 1), HardState(0, 0, 0))), "decreases from 1 to 0"),
    ],
)
def test_record_with_valid_checksum_and_invalid_content_is_rejected(
    tmp_path: Path, payload: bytes, problem: str
) -> None:
    path, offsets = written(tmp_path, 30)
    data = bytearray(path.read_bytes())
    salt = SegmentReader(bytes(data), str(path)).head.salt
    record = encode_record(salt, 1, payload)
    data[offsets[-1] : offsets[-1] + len(record)] = record
    path.write_bytes(data)
    with pytest.raises(CorruptRecord, match=problem) as caught:
        load(tmp_path)
    assert caught.value.offset == offsets[-1]


# -------------------------------------------------------------------------------------- torn tails


def test_torn_last_record_is_discarded(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    path, offsets = written(tmp_path, 30, 200, 2000)
    good = path.read_bytes()
    start, stop = offsets[2], offsets[3]
    bounds = [start, *range(start - start % SECTOR + SECTOR, stop, SECTOR), stop]
    pieces = list(pairwise(bounds))
    for lost in range(1, 2 ** len(pieces)):
        data = bytearray(good)
        for at, (a, b) in enumerate(pieces):
            if lost >> at & 1:
                data[a:b] = bytes(b - a)
        path.write_bytes(data)
        wal, image, _ = Wal.open(UnflushedFiles(), tmp_path, 0, SEGMENT)
        assert [entry.index for entry in image.entries] == [1, 2], f"lost {lost:b}"
        wal.write(Batch(None, entries(3, 1, size=9), HardState(7, 1, 2)))
        wal.close()
        again = load(tmp_path)
        assert again.hard_state == HardState(7, 1, 2)
        assert len(again.entries) == 3
    assert "discarded an incomplete record" in caplog.text


def test_complete_last_record_is_kept(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING)
    written(tmp_path, 30, 700)
    assert len(load(tmp_path).entries) == 2
    assert caplog.text == ""


def test_torn_record_with_copied_log_is_discarded(tmp_path: Path) -> None:
    path, offsets = written(tmp_path, 30, 30)
    copied = path.read_bytes()[: offsets[-1]]
    wal, _, _ = Wal.open(UnflushedFiles(), tmp_path, 0, SEGMENT)
    other_salt = encode_record(7, 3, b"payload")
    value = bytes(600) + copied + bytes(-len(copied) % 16) + other_salt * 40
    wal.write(Batch(None, [Entry(3, 1, NORMAL, value)], HardState(1, 1, 2)))
    wal.close()
    data = bytearray(path.read_bytes())
    start = offsets[-1]
    data[start : start - start % SECTOR + SECTOR] = bytes(SECTOR - start % SECTOR)
    path.write_bytes(data)
    assert len(load(tmp_path).entries) == 2


def test_damaged_last_record_of_any_size_is_refused(tmp_path: Path) -> None:
    for size in range(380, 380 + SECTOR, 9):
        directory = tmp_path / str(size)
        directory.mkdir()
        wal = create(directory)
        wal.write(Batch(None, entries(1, 1, size), HardState(0, 0, 0)))
        wal.close()
        (path,) = directory.glob("*.wal")
        data = bytearray(path.read_bytes())
        data[300] ^= 1
        path.write_bytes(data)
        with pytest.raises(CorruptRecord, match="not a torn write"):
            load(directory)


def test_misplaced_record_is_refused(tmp_path: Path) -> None:
    path, offsets = written(tmp_path, 30)
    good = path.read_bytes()
    salt = SegmentReader(good, str(path)).head.salt
    for record in (encode_record(salt, 5, b"x"), encode_record(salt, 1, bytes(SEGMENT))[:64]):
        path.write_bytes(
            good[: offsets[-1]] + record + bytes(len(good) - offsets[-1] - len(record))
        )
        with pytest.raises(CorruptRecord, match="invalid sequence number or length"):
            load(tmp_path)


@pytest.mark.parametrize(
    ("payload", "problem"),
    [
        (b"\xc1", "invalid msgpack"),
        (pack((1, 2, 3)), "expected an array of 6 fields"),
        (pack((1, SEGMENT, 0, None, (0, 0, 0), b"")), "malformed base entry or metadata"),
        (pack((1, SEGMENT, -1, (0, 0), (0, 0, 0), b"")), "64-bit integer, not -1"),
    ],
)
def test_header_with_invalid_content_is_rejected(
    tmp_path: Path, payload: bytes, problem: str
) -> None:
    path, _ = written(tmp_path, 30)
    start = struct.pack("<II", 7, len(payload))
    crc = crc32(payload, crc32(start))
    data = MAGIC + start + struct.pack("<I", crc) + payload
    path.write_bytes(data + bytes(SEGMENT - len(data)))
    with pytest.raises(CorruptRecord, match=problem):
        load(tmp_path)


# ------------------------------------------------------------------------------------------- purge


def filled(directory: Path) -> tuple[Wal, list[int]]:
    """Return a log with several segments, and their first indexes."""
    wal = create(directory)
    for i in range(1, 60):
        wal.write(Batch(None, entries(i, 1, size=1000), HardState(1, 1, i - 1)))
    return wal, [segment.base_index + 1 for segment in list_segments(DiskFiles(), directory)]


def test_purge_keeps_entries_after_snapshot(tmp_path: Path) -> None:
    wal, firsts = filled(tmp_path)
    wal.purge(firsts[3] - 2, keep=1)
    assert [segment.base_index + 1 for segment in list_segments(DiskFiles(), tmp_path)] == firsts[
        2:
    ]
    wal.purge(firsts[3] - 1, keep=1)
    assert [segment.base_index + 1 for segment in list_segments(DiskFiles(), tmp_path)] == firsts[
        3:
    ]
    wal.purge(59, keep=2)
    assert [segment.base_index + 1 for segment in list_segments(DiskFiles(), tmp_path)] == firsts[
        -2:
    ]
    wal.purge(59, keep=0)
    wal.close()
    image = load(tmp_path, 59)
    assert image.hard_state == HardState(1, 1, 58)
    assert image.last == (59, 1)


def test_open_skips_segments_before_snapshot(tmp_path: Path) -> None:
    wal, firsts = filled(tmp_path)
    wal.close()
    list_segments(DiskFiles(), tmp_path)[0].path.write_bytes(b"rubbish")
    assert load(tmp_path, firsts[3] + 1).base_index == firsts[3] - 1
    with pytest.raises(CorruptRecord, match="is truncated"):
        load(tmp_path, 1)


def test_segments_before_gap_are_ignored(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    wal, firsts = filled(tmp_path)
    wal.close()
    (tmp_path / "notes.wal").write_bytes(b"")
    list_segments(DiskFiles(), tmp_path)[1].path.unlink()
    assert [segment.base_index + 1 for segment in list_segments(DiskFiles(), tmp_path)] == firsts[
        2:
    ]
    assert "which precede a gap" in caplog.text
    assert "notes.wal, which is not a valid log file name" in caplog.text


def test_segment_can_replace_entries_of_previous_one(tmp_path: Path) -> None:
    wal = create(tmp_path)
    wal.write(Batch(None, entries(1, 20, size=300), HardState(1, 1, 0)))
    wal.write(Batch(None, entries(15, 10, size=300, term=2), HardState(2, 1, 0)))
    wal.close()
    second = list_segments(DiskFiles(), tmp_path)[1]
    assert second.base_index == 20
    image = load(tmp_path, 20)
    assert image.base_index == 14
    assert image.entries == entries(15, 10, size=300, term=2)


def test_entry_of_earlier_term_is_refused(tmp_path: Path) -> None:
    wal = create(tmp_path)
    wal.write(Batch(None, entries(1, 2, term=2), HardState(2, 1, 0)))
    wal.write(Batch(None, entries(3, 2, term=1), HardState(2, 1, 0)))
    wal.close()
    with pytest.raises(CorruptRecord, match="entry 3@1 follows an entry of the later term 2"):
        load(tmp_path)


@pytest.mark.parametrize("filling", [bytes(4 * 512), b"x" * 700 + bytes(1024)])
def test_damaged_record_with_zeros_is_refused(tmp_path: Path, filling: bytes) -> None:
    wal = create(tmp_path)
    wal.write(Batch(None, [Entry(1, 1, NORMAL, filling)], HardState(1, 0, 0)))
    wal.close()
    path = list_segments(DiskFiles(), tmp_path)[0].path
    good = path.read_bytes()
    wal, image, _ = Wal.open(UnflushedFiles(), tmp_path, 0, SEGMENT)
    wal.close()
    assert image.entries[0].data == filling
    end = len(good.rstrip(b"\0"))
    for offset in range(end - 600, end, 37):
        path.write_bytes(good[:offset] + bytes([good[offset] ^ 4]) + good[offset + 1 :])
        with pytest.raises(CorruptRecord):
            Wal.open(UnflushedFiles(), tmp_path, 0, SEGMENT)
