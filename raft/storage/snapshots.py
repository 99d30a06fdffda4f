"""Writes, reads and receives snapshot files, which are named after their last term and index.

    magic (8)
    frame   length (4) crc (4) bytes (length)     the first frame contains the metadata
    ...                                           one frame for each chunk of the state
    end     0 (4) crc (4)                         the file ends here

The checksums are chained, so missing, duplicated or reordered frames are detected. A new file has a
`.tmp` suffix until it is complete and durable. Temporary files left by a crash are removed at the
next startup. Snapshots are sent to other servers in the same format.

Any thread can read and write snapshots, but each writer or receiver belongs to one thread.
"""

import logging
import os
import re
import struct
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate, count
from pathlib import Path
from typing import BinaryIO, Final

from raft.codec import DecodeError, decode_meta, encode_meta
from raft.errors import CorruptRecord, describe_format
from raft.storage.checksum import crc32
from raft.storage.filesystem import TEMPORARY, DiskFiles, Files, is_full
from raft.types import SnapshotMeta

# The last byte is the format version.
MAGIC: Final = b"raftsnp\x02"
# The maximum frame size. Longer frames count as corrupt, so that a bad length can't exhaust memory.
MAX_CHUNK_BYTES: Final = 64 * 1024 * 1024
# How many bytes are written between flushes. One big flush at the end would delay log writes.
_FLUSH_BYTES: Final = 1024 * 1024
_TRANSFER_BYTES: Final = 256 * 1024
_FRAME: Final = struct.Struct("<II")
_LENGTH: Final = struct.Struct("<I")
_NAME: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.snap")

log = logging.getLogger(__name__)


class Snapshots:
    """The snapshots in one directory."""

    def __init__(self, files: Files, directory: Path) -> None:
        self._files = files
        self._directory = directory
        # A counter for naming temporary files. A name based on the term and index could clash,
        # because a server may be saving a snapshot while it receives the same one from its leader.
        self._numbers = count(1)
        # Called to free up space when the disk is full, before the operation is retried.
        self.on_full: Callable[[], None] = lambda: None

    def begin(self, meta: SnapshotMeta) -> SnapshotWriter:
        file = self._new_file()
        try:
            return SnapshotWriter(file, meta, self.path(meta))
        except OSError:
            file.abort()
            raise

    def receive(self, meta: SnapshotMeta) -> SnapshotReceiver:
        return SnapshotReceiver(self._new_file(), meta, self.path(meta))

    def read(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Return a snapshot's chunks. Raises CorruptRecord or OSError, even while iterating."""
        path = self.path(meta)
        found, chunks = _read_file(self._files.open_for_reading(path), str(path))
        if found != meta:
            raise CorruptRecord(
                str(path), len(MAGIC), f"the file name does not match its snapshot {found.id}"
            )
        return chunks

    def open_raw(self, meta: SnapshotMeta) -> Iterator[bytes]:
        return _read_pieces(self._files.open_for_reading(self.path(meta)))

    def find_newest(self) -> SnapshotMeta | None:
        """Return the metadata of the newest intact snapshot, or None if there is none."""
        for path in self.list_files():
            try:
                return verify(self._files, path)
            except CorruptRecord as error:
                log.error("ignored a corrupt snapshot: %s", error)
        return None

    def list_files(self) -> list[Path]:
        """Return the paths of all snapshot files, newest first."""
        named = []
        for path in self._files.list_directory(self._directory):
            if path.suffix != ".snap":
                continue
            if (name := _NAME.fullmatch(path.name)) is None:
                log.warning("ignored %s, which is not a valid snapshot file name", path)
            else:
                # Sort by index first, because it alone determines the order of committed entries.
                named.append((int(name[2], 16), int(name[1], 16), path))
        return [path for _, _, path in sorted(named, reverse=True)]

    def purge(self, up_to: SnapshotMeta, keep: int, max_old_bytes: int = 0) -> None:
        """Remove old snapshots. Keep the newest `keep`, as well as `up_to` and all later ones.

        A nonzero `max_old_bytes` also limits the total size of the snapshots older than `up_to`.
        """
        kept = self.list_files()
        newest = kept.index(self.path(up_to)) + 1 if self.path(up_to) in kept else len(kept)
        if max_old_bytes:
            totals = accumulate(map(self._size, kept[newest:keep]))
            keep = newest + sum(total <= max_old_bytes for total in totals)
        unneeded = kept[max(keep, newest) :]
        for path in reversed(unneeded):
            self._files.remove(path)
        if unneeded:
            self._files.flush_directory(self._directory)

    def path(self, meta: SnapshotMeta) -> Path:
        return self._directory / _name(meta)

    def _size(self, path: Path) -> int:
        with self._files.open_for_reading(path) as file:
            return file.seek(0, os.SEEK_END)

    def _new_file(self) -> _NewFile:
        path = self._directory / f"{next(self._numbers)}.snap{TEMPORARY}"
        return _NewFile(self._files, path, lambda: self.on_full())


class SnapshotWriter:
    """Writes one snapshot. Finish by calling `commit` or `abort`."""

    def __init__(self, file: _NewFile, meta: SnapshotMeta, path: Path) -> None:
        self._file = file
        self._path = path
        self._crc = 0
        file.write(MAGIC)
        self._write_frame(encode_meta(meta))

    def write(self, chunk: bytes) -> None:
        """Append a chunk to the snapshot. Raises OSError if the write fails."""
        assert len(chunk) <= MAX_CHUNK_BYTES, f"a chunk of {len(chunk)} bytes"
        if chunk:
            self._write_frame(chunk)

    def write_all(self, chunks: list[bytes]) -> None:
        """Append chunks like `write`. All but the last are copied to be written in one call."""
        frames = []
        for chunk in filter(None, chunks[:-1]):
            assert len(chunk) <= MAX_CHUNK_BYTES, f"a chunk of {len(chunk)} bytes"
            self._crc, frame = _frame(self._crc, chunk)
            frames.append(frame)
        if frames:
            self._file.write(b"".join(frames))
        self.write(chunks[-1])

    def commit(self) -> None:
        """Make the snapshot durable and rename it into place. Raises OSError on failure."""
        self._write_frame(b"")
        self._file.commit(self._path)

    def abort(self) -> None:
        self._file.abort()

    def _write_frame(self, data: bytes) -> None:
        # Write in pieces, because prepending the header to a large chunk would copy all of it.
        self._crc = _frame_crc(self._crc, data)
        self._file.write(_FRAME.pack(len(data), self._crc) + data[:_FLUSH_BYTES])
        for start in range(_FLUSH_BYTES, len(data), _FLUSH_BYTES):
            self._file.write(data[start : start + _FLUSH_BYTES])


class SnapshotReceiver:
    """Receives a snapshot from another server. Finish by calling `commit` or `abort`.

    If `commit` fails, call `abort` too. Each frame is verified as it arrives, so that a sender
    cannot fill the disk with garbage.
    """

    def __init__(self, file: _NewFile, meta: SnapshotMeta, path: Path) -> None:
        self._file = file
        self._path = path
        self._crc, first_frame = _frame(0, encode_meta(meta))
        # The part of the magic and the metadata frame that has not arrived yet.
        self._beginning = MAGIC + first_frame
        # The current frame's partial header, outstanding byte count and expected checksum.
        self._head = b""
        self._missing = 0
        self._expected = 0
        self._is_complete = False

    def write(self, data: bytes) -> None:
        """Verify and write the next bytes of the file. Raises CorruptRecord or OSError."""
        self._verify(memoryview(data))
        self._file.write(data)

    def commit(self) -> None:
        """Flush the file and rename it into place. Raises CorruptRecord if it is incomplete."""
        if not self._is_complete:
            raise self._corrupt("the file is truncated")
        self._file.commit(self._path)

    def abort(self) -> None:
        self._file.abort()

    def _verify(self, data: memoryview) -> None:
        if self._beginning:
            size = min(len(self._beginning), len(data))
            if data[:size] != self._beginning[:size]:
                raise self._corrupt("the header does not match the announced snapshot")
            self._beginning, data = self._beginning[size:], data[size:]
        while data:
            if self._is_complete:
                raise self._corrupt("unexpected data after the last frame")
            if self._missing == 0:
                size = _FRAME.size - len(self._head)
                self._head, data = self._head + data[:size], data[size:]
                if len(self._head) < _FRAME.size:
                    return
                self._missing, self._expected = _FRAME.unpack(self._head)
                self._crc = crc32(self._head[: _LENGTH.size], self._crc)
                self._head = b""
                self._is_complete = self._missing == 0
                if self._missing > MAX_CHUNK_BYTES:
                    raise self._corrupt(f"an oversized frame of {self._missing} bytes")
            else:
                part, data = data[: self._missing], data[self._missing :]
                self._crc = crc32(part, self._crc)
                self._missing -= len(part)
            if self._missing == 0 and self._crc != self._expected:
                raise self._corrupt("a damaged frame")

    def _corrupt(self, problem: str) -> CorruptRecord:
        return CorruptRecord(f"received {self._path.name}", self._file.offset, problem)


class _NewFile:
    """A temporary file that is renamed into place once it is complete."""

    def __init__(self, files: Files, path: Path, on_full: Callable[[], None]) -> None:
        self.path = path
        self._on_full = on_full
        self._files = files
        self._descriptor = files.create(path)
        self.offset = 0
        self._flushed = 0
        # Whether the state on disk is unknown, because an operation is in progress or has failed.
        self._is_unsure = False

    def write(self, data: bytes) -> None:
        assert not self._is_unsure, f"{self.path}: a write after one that failed"
        self._is_unsure = True
        try:
            self._files.write(self._descriptor, data, self.offset)
        except OSError as error:
            if not is_full(error):
                raise
            self._on_full()
            self._files.write(self._descriptor, data, self.offset)
        self.offset += len(data)
        if self.offset - self._flushed >= _FLUSH_BYTES:
            self._files.flush(self._descriptor)
            self._flushed = self.offset
        self._is_unsure = False

    def commit(self, path: Path) -> None:
        assert not self._is_unsure, f"{self.path}: a commit after a write that failed"
        self._is_unsure = True
        self._files.flush(self._descriptor)
        self._files.rename(self.path, path)
        self._files.flush_directory(path.parent)
        self._files.close(self._descriptor)

    def abort(self) -> None:
        self._files.close(self._descriptor)
        self._files.remove(self.path)


def encode_snapshot(meta: SnapshotMeta, chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the bytes of a snapshot file, without writing anything to disk."""
    crc, frame = _frame(0, encode_meta(meta))
    yield MAGIC + frame
    for chunk in chunks:
        assert len(chunk) <= MAX_CHUNK_BYTES, f"a chunk of {len(chunk)} bytes"
        if chunk:
            crc, frame = _frame(crc, chunk)
            yield frame
    yield _frame(crc, b"")[1]


def read_snapshot(path: Path) -> tuple[SnapshotMeta, Iterator[bytes]]:
    """Return the metadata and the chunks of a snapshot file in any directory.

    Both the call and the iterator can raise CorruptRecord or OSError, so the snapshot is known to
    be intact only once the iterator is exhausted.
    """
    return _read_file(DiskFiles().open_for_reading(path), str(path))


def verify(files: Files, path: Path) -> SnapshotMeta:
    """Verify a whole snapshot file and return its metadata. Raises CorruptRecord or OSError."""
    meta, chunks = _read_file(files.open_for_reading(path), str(path))
    for _ in chunks:
        pass
    if path.name != _name(meta):
        raise CorruptRecord(
            str(path), len(MAGIC), f"the file name does not match its snapshot {meta.id}"
        )
    return meta


def _name(meta: SnapshotMeta) -> str:
    return f"{meta.term:016x}-{meta.index:016x}.snap"


def _read_file(file: BinaryIO, path: str) -> tuple[SnapshotMeta, Iterator[bytes]]:
    """Return the metadata and the chunks. The file is closed when the iterator is exhausted."""
    frames = read_frames(file, path, MAGIC)
    try:
        return decode_meta(next(frames, b"")), frames
    except DecodeError as error:
        raise CorruptRecord(path, len(MAGIC), str(error)) from error


def read_frames(file: BinaryIO, path: str, expected_magic: bytes) -> Iterator[bytes]:
    """Verify and yield each frame, then close `file`. Raises CorruptRecord or OSError."""
    with file:
        if (magic := file.read(len(expected_magic))) != expected_magic:
            raise CorruptRecord(path, 0, f"the file {describe_format(magic, expected_magic)}")
        offset = len(magic)
        crc = 0
        while True:
            head = file.read(_FRAME.size)
            if len(head) < _FRAME.size:
                raise CorruptRecord(path, offset, "the file is truncated")
            length, expected = _FRAME.unpack(head)
            if length > MAX_CHUNK_BYTES:
                raise CorruptRecord(path, offset, f"an oversized frame of {length} bytes")
            data = file.read(length)
            crc = _frame_crc(crc, data)
            if len(data) < length or crc != expected:
                raise CorruptRecord(path, offset, "a damaged frame")
            offset += _FRAME.size + length
            if length == 0:
                break
            yield data
        if file.read(1):
            raise CorruptRecord(path, offset, "unexpected data after the last frame")


def _read_pieces(file: BinaryIO) -> Iterator[bytes]:
    with file:
        while piece := file.read(_TRANSFER_BYTES):
            yield piece


def _frame(crc: int, data: bytes) -> tuple[int, bytes]:
    """Encode `data` as a frame, and return the updated checksum along with that frame."""
    crc = _frame_crc(crc, data)
    return crc, _FRAME.pack(len(data), crc) + data


def _frame_crc(crc: int, data: bytes) -> int:
    return crc32(data, crc32(_LENGTH.pack(len(data)), crc))
