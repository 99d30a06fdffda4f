"""Encodes and decodes a log file, and distinguishes torn writes from corruption.

    head    magic (8) salt (4) length (4) crc (4) payload (length)              padded to 16
    record  length (4) sequence (4) head crc (4) payload crc (4) payload        filled to 16
    ...
    zeros   up to the file size given in the head

A new file is filled with zeros. Each record is a single durable write, which completes before the
next one starts, so a crash can damage only the last record, and only by leaving some of its sectors
zeroed. A record's header is 16 bytes long and 16-byte aligned, so it lies within one sector and is
either complete or all zeros. format.md explains this with examples.

Files are never recycled. A server must start after a torn write, but not after corruption, which
may have destroyed an acknowledged entry or a vote, and only the zeros tell the two apart.

These functions only operate on bytes. `raft.storage.wal` does the file I/O.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from hashlib import shake_128
from typing import Final

from raft.codec import DecodeError, decode_hard_state, natural, pack, unpack
from raft.errors import CorruptRecord, describe_format
from raft.storage.checksum import crc32
from raft.types import EntryID, HardState

# The last byte is the format version.
MAGIC: Final = b"raftwal\x02"
# The smallest unit that a disk writes atomically. Larger sector sizes are multiples of it.
SECTOR: Final = 512
ALIGNMENT: Final = 16
MAX_METADATA_BYTES: Final = 64 * 1024

_HEAD: Final = struct.Struct("<8sIII")
_RECORD: Final = struct.Struct("<IIII")
_RECORD_START: Final = struct.Struct("<II")
# Each record ends with 1 to 16 bytes of 0xff, so that its last sector never looks unwritten.
_FILLING: Final = [b"\xff" * (ALIGNMENT - rest) for rest in range(ALIGNMENT)]
# This bit of the length field marks a masked payload. A payload is masked if it contains a run of
# zeros long enough to be mistaken for a lost sector.
_MASKED: Final = 1 << 31
_LOST_SECTOR: Final = bytes(SECTOR)
# Checksums are computed in pieces of this size, because zlib releases the GIL for larger inputs.
# Reacquiring the GIL from a busy event loop can take a thousand times as long as the checksum.
_CRC_BYTES: Final = 5 * 1024


@dataclass(slots=True, eq=False, repr=False)
class Head:
    """A segment's header, which has everything needed to start reading the log at that segment."""

    # Segments are numbered from 1, without gaps.
    number: int
    # The size of the file, which is fixed at creation.
    file_bytes: int
    # The number of records in the previous segment, or 0 for the first segment.
    records_before: int
    # The ID of the last entry before this segment.
    base: EntryID
    hard_state: HardState
    # Application metadata, which is identical in all segments.
    metadata: bytes
    # A random seed for the record checksums, which ensures that user data, even a copy of a log
    # file, is never mistaken for a record.
    salt: int


def encode_head(head: Head) -> bytes:
    payload = pack(
        (
            head.number,
            head.file_bytes,
            head.records_before,
            head.base,
            head.hard_state,
            head.metadata,
        )
    )
    crc = _head_crc(head.salt, payload)
    data = _HEAD.pack(MAGIC, head.salt, len(payload), crc) + payload
    return data + bytes(-len(data) % ALIGNMENT)


def decode_head(data: bytes, path: str, *, any_size: bool = False) -> tuple[Head, int]:
    """Return a segment's header and the offset of its first record.

    Raises CorruptRecord if the header is invalid, or if the file size is wrong and `any_size` is
    false. An invalid header cannot be the result of a crash, because a segment is renamed into
    place only once its header is durable.
    """
    if len(data) < _HEAD.size:
        raise CorruptRecord(path, len(data), "the file is truncated")
    magic, salt, length, crc = _HEAD.unpack_from(data)
    if magic != MAGIC:
        raise CorruptRecord(path, 0, f"the file {describe_format(magic, MAGIC)}")
    payload = memoryview(data)[_HEAD.size : _HEAD.size + length]
    if len(payload) != length or _head_crc(salt, payload) != crc:
        raise CorruptRecord(path, 0, "the file header is damaged")
    try:
        head = _checked_head(unpack(payload), salt)
    except DecodeError as error:
        raise CorruptRecord(path, 0, str(error)) from error
    if len(data) != head.file_bytes and not any_size:
        raise CorruptRecord(
            path, len(data), f"the file should be {head.file_bytes} bytes long, but ends"
        )
    end = _HEAD.size + length
    return head, end + -end % ALIGNMENT


def _checked_head(row: object, salt: int) -> Head:
    if not isinstance(row, tuple) or len(row) != 6:
        raise DecodeError("invalid file header: expected an array of 6 fields")
    *numbers, base, hard_state, metadata = row
    if not isinstance(base, tuple) or len(base) != 2 or not isinstance(metadata, bytes):
        raise DecodeError("invalid file header: malformed base entry or metadata")
    values = [natural(value) for value in (*numbers, *base)]
    number, file_bytes, records_before, base_index, base_term = values
    return Head(
        number,
        file_bytes,
        records_before,
        EntryID(base_index, base_term),
        decode_hard_state(hard_state),
        metadata,
        salt,
    )


def encode_record(salt: int, sequence: int, payload: bytes) -> bytes:
    """Encode a record. `sequence` is its zero-based position in the segment."""
    length = len(payload)
    assert length < _MASKED, f"a record of {length} bytes"
    if length >= SECTOR and _LOST_SECTOR in payload:
        payload = _mask(payload, salt)
        length |= _MASKED
    start = _RECORD_START.pack(length, sequence)
    head_crc = crc32(start, salt)
    return b"".join(
        (
            _RECORD.pack(length, sequence, head_crc, _crc_of(payload, head_crc)),
            payload,
            _FILLING[len(payload) % ALIGNMENT],
        )
    )


def record_bytes(payload_bytes: int) -> int:
    return _RECORD.size + payload_bytes + ALIGNMENT - payload_bytes % ALIGNMENT


class SegmentReader:
    """Reads the records of one segment, then checks the bytes after the last valid one."""

    def __init__(self, data: bytes, path: str) -> None:
        """Decode the header. Raises CorruptRecord if it is invalid or the file size is wrong."""
        self.path = path
        self.head, self.end = decode_head(data, path)
        # The number of valid records before `end`.
        self.records = 0
        self._data = data

    def read(self) -> Iterator[memoryview]:
        """Yield the payloads of the valid records, advancing `end` past each one."""
        data = self._data
        view = memoryview(data)
        salt = self.head.salt
        unpack_record = _RECORD.unpack_from
        size = _RECORD.size
        limit = len(data) - size
        while self.end <= limit:
            offset = self.end
            length, sequence, head_crc, payload_crc = unpack_record(data, offset)
            is_masked = length & _MASKED
            length &= ~_MASKED
            start = offset + size
            payload = view[start : start + length]
            if (
                length == 0
                or sequence != self.records
                or crc32(view[offset : offset + 8], salt) != head_crc
                or len(payload) != length
                or crc32(payload, head_crc) != payload_crc
            ):
                return
            yield memoryview(_mask(payload, salt)) if is_masked else payload
            self.records += 1
            self.end = (start + length + ALIGNMENT) & -ALIGNMENT

    def find_torn(self) -> tuple[int, int] | None:
        """Return the byte range of a torn final record, or None. Call this after `read`.

        Raises CorruptRecord if a torn write cannot explain the bytes after the last valid record.
        Those bytes might hold a vote or an acknowledged entry, so they must not be discarded.
        """
        if self._is_zero_from(self.end):
            return None
        rest = self._data[self.end :]
        dirty = self.end + len(rest) - len(rest.lstrip(b"\0"))
        if dirty < self.end + _RECORD.size:
            self._check_torn_payload()
        else:
            self._check_torn_head(dirty)
        return self.end, len(self._data.rstrip(b"\0"))

    def check_ends_clean(self) -> None:
        """Check that only zeros follow the valid records. Call this after `read`.

        Every segment must pass this check except the last, which may end in a torn record.
        """
        if not self._is_zero_from(self.end):
            raise self._corrupt("a damaged record with records after it")

    def _is_zero_from(self, offset: int) -> bool:
        return self._data.endswith(bytes(len(self._data) - offset))

    def _check_torn_payload(self) -> None:
        """Check that the last record is torn: its header is valid and a later sector is zeroed."""
        length, sequence, head_crc, _ = _RECORD.unpack_from(self._data, self.end)
        if crc32(_RECORD_START.pack(length, sequence), self.head.salt) != head_crc:
            raise self._corrupt("a record with a damaged header")
        length &= ~_MASKED
        stop = self.end + record_bytes(length)
        if sequence != self.records or length == 0 or stop > len(self._data):
            raise self._corrupt("a record with an invalid sequence number or length")
        if not self._is_zero_from(stop):
            raise self._corrupt("a damaged record with records after it")
        if not self._has_lost_sector(stop):
            raise self._corrupt("a damaged record that is not a torn write")

    def _has_lost_sector(self, stop: int) -> bool:
        start = self.end - self.end % SECTOR + SECTOR
        for at in range(start, stop, SECTOR):
            piece = self._data[at : min(at + SECTOR, stop)]
            if piece == _LOST_SECTOR[: len(piece)]:
                return True
        return False

    def _check_torn_head(self, dirty: int) -> None:
        """Check that the last record is torn: its first sector is zeroed and no record follows."""
        if dirty < self.end - self.end % SECTOR + SECTOR:
            raise self._corrupt("a record without a header")
        for offset in range(dirty - dirty % SECTOR, len(self._data) - _RECORD.size, ALIGNMENT):
            length, sequence, head_crc, payload_crc = _RECORD.unpack_from(self._data, offset)
            if not length or crc32(self._data[offset : offset + 8], self.head.salt) != head_crc:
                continue
            length &= ~_MASKED
            start = offset + _RECORD.size
            payload = self._data[start : start + length]
            if len(payload) == length and crc32(payload, head_crc) == payload_crc:
                raise self._corrupt(f"a missing record before record {sequence}")

    def _corrupt(self, problem: str) -> CorruptRecord:
        return CorruptRecord(self.path, self.end, problem)


def _mask(payload: bytes | memoryview, salt: int) -> bytes:
    """XOR the payload with pseudo-random bytes. Masking it again restores the original.

    Users cannot predict the mask, so they cannot craft a value that masks to zeros.
    """
    size = len(payload)
    mask = shake_128(struct.pack("<I", salt)).digest(size)
    mixed = int.from_bytes(payload, "little") ^ int.from_bytes(mask, "little")
    return mixed.to_bytes(size, "little")


def _crc_of(payload: bytes, crc: int) -> int:
    if len(payload) <= _CRC_BYTES:
        return crc32(payload, crc)
    view = memoryview(payload)
    for at in range(0, len(payload), _CRC_BYTES):
        crc = crc32(view[at : at + _CRC_BYTES], crc)
    return crc


def _head_crc(salt: int, payload: bytes | memoryview) -> int:
    return crc32(payload, crc32(struct.pack("<II", salt, len(payload))))
