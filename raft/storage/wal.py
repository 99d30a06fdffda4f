"""The write-ahead log, which stores the entries, the hard state and the application's metadata.

`segment` defines the format, and `filesystem` performs the file operations. Each `write` appends
one record, which is durable when the call returns. The log is read only when it is opened.

What a crash can leave behind, and how `open` handles it:

1. While creating the first segment: possibly a `.tmp` file. The log does not exist yet.
2. While creating a later segment: possibly a `.tmp` file, which is removed. A segment is complete
   and durable before it is renamed into place.
3. During a write: a torn record at the end of the last segment, with some sectors still zero. It
   was never acknowledged, and is overwritten with zeros. A complete record is kept. Damage that
   zeroes the end of the log looks the same.
4. While purging segments: a gap in their numbers. Segments before the gap are ignored.

Anything else is corruption, and `open` rejects the log; see `SegmentReader.find_torn`. After a
failed write or flush, the log accepts no more writes, because the state of the disk is unknown.

A full disk is recoverable: segments are preallocated, so only creating the next one can fail, which
leaves the log unchanged. `make_room` allocates the next segment early, so that the server detects a
full disk and stops writing entries while there is still space for the terms and votes that Raft
must record. If a batch is refused for lack of space, the server writes just its term and vote.
"""

import logging
import re
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from raft.codec import Batch, DecodeError, decode_batch, encode_batch
from raft.errors import CorruptRecord
from raft.storage.filesystem import TEMPORARY, Files, NoRoom, is_full
from raft.storage.recovery import LogImage
from raft.storage.segment import (
    ALIGNMENT,
    MAX_METADATA_BYTES,
    Head,
    SegmentReader,
    encode_head,
    encode_record,
    record_bytes,
)
from raft.types import NO_HARD_STATE, EntryID

# The default segment size. It is small enough that old segments take little space, and large enough
# that creating one, which takes half a millisecond, is rare.
SEGMENT_BYTES: Final = 8 * 1024 * 1024
# The share of a segment (a quarter) that is reserved for terms and votes if the next segment cannot
# be preallocated.
_RESERVE_SHARE: Final = 4
SPARE: Final = "spare" + TEMPORARY
TRIAL: Final = "trial" + TEMPORARY
_NAME: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.wal")
_PAGE: Final = 4096
_REPAIR_BYTES: Final = 1024 * 1024
# The most zeros that are written after a record, as a multiple of its size and in bytes
_PADDING_RECORDS: Final = 16
_PADDING_BYTES: Final = 64 * 1024
# Above this record size, writing each block twice costs more time than padding saves.
_LARGEST_PADDED_BYTES: Final = 16 * 1024

log = logging.getLogger(__name__)


class Segment(NamedTuple):
    """A log file, as described by its name."""

    path: Path
    number: int
    # The last index before the segment. A snapshot at this index makes earlier segments redundant.
    base_index: int


def list_segments(files: Files, directory: Path) -> list[Segment]:
    """Return the segments in a directory, ignoring any that precede a gap in their numbering."""
    found = []
    for path in files.list_directory(directory):
        if path.suffix != ".wal":
            continue
        if (name := _NAME.fullmatch(path.name)) is None:
            log.warning("ignored %s, which is not a valid log file name", path)
        else:
            found.append(Segment(path, int(name[1], 16), int(name[2], 16) - 1))
    found.sort(key=lambda segment: segment.number)
    for at in range(len(found) - 1, 0, -1):
        if found[at].number != found[at - 1].number + 1:
            log.warning("ignored %s and earlier log files, which precede a gap", found[at - 1].path)
            return found[at:]
    return found


class Wal:
    """An open log.

    Invariants:
      1. The last segment is durable up to `_offset`, and all earlier segments are fully durable.
      2. The rest of the last segment consists of zeros.
    """

    def __init__(self, files: Files, directory: Path, segment_bytes: int) -> None:
        """Use `create` or `open` instead of calling this directly."""
        self._files = files
        self._directory = directory
        self._segment_bytes = segment_bytes
        self._segments: list[Segment] = []
        self._metadata = b""
        # The index and term of the last entry, or of the preceding snapshot if the log is empty.
        self._last_index = 0
        self._last_term = 0
        self._hard_state = NO_HARD_STATE
        # The segment that is being written, and the position of the next record in it.
        self._descriptor = -1
        self._salt = 0
        self._file_bytes = 0
        self._records = 0
        self._offset = 0
        # Where the last padding in this segment ends; see `_padded`.
        self._padded_to = 0
        # The descriptor of the preallocated file for the next segment, or -1.
        self._spare = -1
        # The size of the file that the last write failed to allocate, or 0.
        self._missing_bytes = 0
        # Whether the log's state on disk is unknown, because a write is running or has failed.
        self._is_unsure = False

    @classmethod
    def create(
        cls, files: Files, directory: Path, metadata: bytes, segment_bytes: int = SEGMENT_BYTES
    ) -> Wal:
        """Create a log in an empty directory."""
        assert len(metadata) <= MAX_METADATA_BYTES, f"{len(metadata)} bytes of metadata"
        wal = cls(files, directory, segment_bytes)
        wal._metadata = metadata
        wal._begin_segment(0)
        return wal

    @classmethod
    def open(
        cls,
        files: Files,
        directory: Path,
        snapshot_index: int,
        segment_bytes: int = SEGMENT_BYTES,
    ) -> tuple[Wal, LogImage, bytes]:
        """Open an existing log, and return it along with its contents and metadata.

        Skips the segments covered by a snapshot at `snapshot_index`. Raises CorruptRecord if the
        log is corrupt, and BlockingIOError if another process has it open.
        """
        wal = cls(files, directory, segment_bytes)
        wal._segments = list_segments(files, directory)
        assert wal._segments, f"there is no log in {directory}"
        # Opening the file locks it. Take the lock before reading the log, because a process that
        # was just killed may still be finishing a write.
        wal._descriptor = files.open(wal._segments[-1].path)
        try:
            image, reader = load(files, wal._segments, snapshot_index)
            wal._continue(reader, image)
        except BaseException:
            wal.close()
            raise
        return wal, image, wal._metadata

    def write(self, batch: Batch) -> None:
        """Make a batch durable. If it changes nothing, just check that the disk is writable.

        Raises NoRoom if the disk is full, in which case the batch can be retried later. After any
        other error, the log rejects all further writes.
        """
        assert not self._is_unsure, "a write after one that failed, or during another"
        if not batch.entries and batch.snapshot is None and batch.hard_state == self._hard_state:
            self._probe()
            return
        self._is_unsure = True
        payload = encode_batch(batch)
        if self._offset + record_bytes(len(payload)) > self._file_bytes:
            try:
                self._begin_segment(record_bytes(len(payload)))
            except NoRoom:
                self._is_unsure = False
                raise
        record = encode_record(self._salt, self._records, payload)
        self._files.write_durably(self._descriptor, self._padded(record), self._offset)
        self._offset += len(record)
        self._records += 1
        if batch.snapshot is not None:
            self._last_index, self._last_term = batch.snapshot.id
        if batch.entries:
            first, last = batch.entries[0], batch.entries[-1]
            assert first.index <= self._last_index + 1, f"{first.index} after {self._last_index}"
            self._last_index, self._last_term = last.index, last.term
        self._hard_state = batch.hard_state
        self._is_unsure = False

    @property
    def open_segment(self) -> tuple[str, int]:
        """The name and descriptor of the segment that is being written."""
        return self._segments[-1].path.name, self._descriptor

    @property
    def wants_room(self) -> bool:
        """Whether `make_room` should be called now."""
        is_half_full = 2 * self._offset >= self._file_bytes
        return self._missing_bytes > 0 or (self._spare < 0 and is_half_full)

    @property
    def is_short(self) -> bool:
        """Whether space is so low that the rest of the segment is reserved for terms and votes."""
        is_reserve = self._file_bytes - self._offset <= self._file_bytes // _RESERVE_SHARE
        return self._missing_bytes > 0 or (self._spare < 0 and is_reserve)

    def make_room(self) -> bool:
        """Preallocate the next segment if the current one is half full.

        Returns False if only the space reserved for terms and votes is left, or if a write that
        raised NoRoom still would not fit. Raises OSError for any failure other than a full disk.
        """
        try:
            if self._missing_bytes:
                path = self._directory / TRIAL
                self._files.close(self._allocate(path, self._missing_bytes))
                self._files.remove(path)
                self._missing_bytes = 0
            if self.wants_room:
                self._spare = self._allocate(self._directory / SPARE, self._segment_bytes)
        except NoRoom:
            return not self.is_short
        return True

    def purge(self, up_to_index: int, keep: int) -> None:
        """Remove the segments covered by a snapshot at `up_to_index`, but keep the last `keep`."""
        removed = 0
        # Modify the list in place, because another thread may be appending to it.
        while len(self._segments) > max(keep, 1) and self._segments[1].base_index <= up_to_index:
            segment = self._segments.pop(0)
            self._files.remove(segment.path)
            log.debug("removed %s", segment.path)
            removed += 1
        if removed:
            self._files.flush_directory(self._directory)

    def close(self) -> None:
        """Close the files. All writes are already durable."""
        for descriptor in (self._descriptor, self._spare):
            if descriptor >= 0:
                self._files.close(descriptor)
        self._descriptor = self._spare = -1

    # ---------------------------------------------------------------------------------- writing

    def _padded(self, record: bytes) -> bytes:
        """Return the bytes to write for a record: the record itself, and occasionally zeros.

        The first write to a preallocated block also has to flush the file system's metadata, which
        can double its latency. Padding pays that cost once for the next several records. It does
        not change the file's contents, because the rest of the segment already reads as zeros.
        """
        size = len(record)
        end = self._offset + size
        if end <= self._padded_to or size > _LARGEST_PADDED_BYTES:
            return record
        padding = min(_PADDING_RECORDS * size, _PADDING_BYTES, self._file_bytes - end)
        self._padded_to = end + padding
        return record + bytes(padding)

    def _probe(self) -> None:
        """Test the disk by rewriting the segment's last byte. Raises NoRoom if the disk is full."""
        # The last byte is 0xff if a record ends there (see `segment.py`), and otherwise zero.
        last_byte = b"\xff" if self._offset == self._file_bytes else b"\0"
        try:
            self._files.write_durably(self._descriptor, last_byte, self._file_bytes - 1)
        except OSError as error:
            if not is_full(error):
                self._is_unsure = True
                raise
            # Even overwriting needs space on a copy-on-write file system. The failed write changed
            # nothing, so the log is still usable.
            self._missing_bytes = self._segment_bytes
            raise NoRoom(error.errno, "no space to write the log", str(self._directory)) from error

    def _begin_segment(self, least_bytes: int) -> None:
        """Start a segment with at least `least_bytes` free. Raises NoRoom if the disk is full."""
        number = self._segments[-1].number + 1 if self._segments else 1
        head = Head(
            number=number,
            file_bytes=0,
            records_before=self._records,
            base=EntryID(self._last_index, self._last_term),
            hard_state=self._hard_state,
            metadata=self._metadata,
            salt=self._files.draw_salt(),
        )
        # Leave room for the header to grow by up to ALIGNMENT when `file_bytes` is filled in.
        least_bytes += len(encode_head(head)) + ALIGNMENT
        head.file_bytes = max(self._segment_bytes, least_bytes + -least_bytes % _PAGE)
        data = encode_head(head)
        path = self._directory / f"{number:016x}-{self._last_index + 1:016x}.wal"
        if self._spare >= 0 and head.file_bytes == self._segment_bytes:
            temporary, descriptor = self._directory / SPARE, self._spare
            self._spare = -1
        else:
            temporary = path.with_name(path.name + TEMPORARY)
            self._missing_bytes = head.file_bytes
            descriptor = self._allocate(temporary, head.file_bytes)
        self._files.write(descriptor, data, 0)
        self._files.flush(descriptor)
        self._files.rename(temporary, path)
        self._files.flush_directory(self._directory)
        if self._descriptor >= 0:
            self._files.close(self._descriptor)
        self._descriptor = descriptor
        self._segments.append(Segment(path, number, self._last_index))
        self._missing_bytes = 0
        self._salt = head.salt
        self._file_bytes = head.file_bytes
        self._records = 0
        self._offset = self._padded_to = len(data)

    def _allocate(self, path: Path, size: int) -> int:
        """Create a file of `size` zeros. On a full disk, remove it and raise NoRoom."""
        descriptor = -1
        try:
            descriptor = self._files.create(path)
            self._files.allocate(descriptor, size)
        except OSError as error:
            if not is_full(error):
                raise
            if descriptor >= 0:
                self._files.close(descriptor)
                self._files.remove(path)
            raise NoRoom(
                error.errno, f"no space for a log file of {size} bytes", str(path)
            ) from error
        return descriptor

    # ---------------------------------------------------------------------------------- loading

    def _continue(self, reader: SegmentReader, image: LogImage) -> None:
        """Prepare to write at the end of the last segment."""
        torn = reader.find_torn()
        path = self._segments[-1].path
        if torn is not None:
            start, stop = torn
            log.warning(
                "discarded an incomplete record at the end of %s (bytes %d to %d); after a crash,"
                " that loses no acknowledged write, but after a clean stop, it means that the disk"
                " has lost data",
                path,
                start,
                stop,
            )
            for at in range(start, stop, _REPAIR_BYTES):
                zeros = bytes(min(_REPAIR_BYTES, stop - at))
                self._files.write(self._descriptor, zeros, at)
        # If the previous process was killed, some records may exist only in the page cache. Flush
        # them before the server acts on them, so that they survive a later power failure.
        self._files.flush(self._descriptor)
        self._files.flush_directory(self._directory)
        self._metadata = reader.head.metadata
        self._salt = reader.head.salt
        self._file_bytes = reader.head.file_bytes
        self._records = reader.records
        self._offset = reader.end
        self._last_index, self._last_term = image.last
        self._hard_state = image.hard_state


def load(
    files: Files,
    segments: list[Segment],
    snapshot_index: int,
    decode: Callable[[memoryview], Batch] = decode_batch,
) -> tuple[LogImage, SegmentReader]:
    """Replay the segments needed after a snapshot at `snapshot_index`, without modifying them.

    Returns the replayed log and the last segment's reader, on which the caller must still call
    `find_torn`. Raises CorruptRecord if the log is corrupt.
    """
    assert segments, "no segments"
    start = 0
    for at, segment in enumerate(segments):
        if segment.base_index <= snapshot_index:
            start = at
    reader = _read_segment(files, segments[start])
    base = reader.head.base
    image = LogImage(base.index, base.term, [], reader.head.hard_state)
    _replay(reader, image, decode)
    for segment in segments[start + 1 :]:
        before, reader = reader, _read_segment(files, segment)
        before.check_ends_clean()
        _check_follows(reader, before, image)
        _replay(reader, image, decode)
    return image, reader


def _read_segment(files: Files, segment: Segment) -> SegmentReader:
    reader = SegmentReader(files.read(segment.path), str(segment.path))
    if (reader.head.number, reader.head.base.index) != (segment.number, segment.base_index):
        raise CorruptRecord(reader.path, 0, "the file name does not match the header")
    return reader


def _check_follows(reader: SegmentReader, before: SegmentReader, image: LogImage) -> None:
    """Check that a segment's header is consistent with the end of the previous segment."""
    head = reader.head
    if head.records_before != before.records:
        problem = f"only {before.records} of {head.records_before} records are left"
        raise CorruptRecord(before.path, before.end, problem)
    if head.base != image.last or head.hard_state != image.hard_state:
        raise CorruptRecord(
            reader.path, 0, "the header does not match the end of the previous file"
        )


def _replay(reader: SegmentReader, image: LogImage, decode: Callable[[memoryview], Batch]) -> None:
    for payload in reader.read():
        try:
            image.replay(decode(payload))
        except DecodeError as error:
            raise CorruptRecord(reader.path, reader.end, str(error)) from error
