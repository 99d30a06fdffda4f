"""Encodes and reads the bytes of one log file, and tells an incomplete write from damage.

    head    magic (8) salt (4) length (4) crc (4) payload (length)              padded to 16
    record  length (4) sequence (4) head crc (4) payload crc (4) payload        filled to 16
    ...
    zeros   up to the size that the head names

A file consists of zeros before the first record. Each record is one durable write, which ends
before the next one begins. So a crash can damage only the last record, and only by leaving some of
its sectors zero. The head of a record has 16 bytes at a multiple of 16. So it lies in one sector,
and is either complete or zero. format.md explains this with examples.

These are pure functions of bytes. `raft.storage.wal` reads and writes the files.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from hashlib import shake_128
from typing import Final
from zlib import crc32

from raft.codec import DecodeError, decode_hard_state, natural, pack, unpack
from raft.errors import CorruptRecord, describe_format
from raft.types import EntryID, HardState

# The last byte is the version of the format.
MAGIC: Final = b"raftwal\x02"
# The smallest unit that a disk writes as a whole. Larger units are multiples of it.
SECTOR: Final = 512
ALIGNMENT: Final = 16
MAX_METADATA_BYTES: Final = 64 * 1024

_HEAD: Final = struct.Struct("<8sIII")
_RECORD: Final = struct.Struct("<IIII")
_RECORD_START: Final = struct.Struct("<II")
# A record ends with 1 to 16 of these bytes, so that a last sector with few bytes is never zero.
_FILLING: Final = [b"\xff" * (ALIGNMENT - rest) for rest in range(ALIGNMENT)]
# Set in the length of a record with a masked payload. A payload is masked if it contains so many
# zeros that they could look like a lost sector.
_MASKED: Final = 1 << 31
_LOST_SECTOR: Final = bytes(SECTOR)
# For larger pieces, zlib releases the interpreter lock. The thread would have to get it back from a
# busy event loop, which can take a thousand times as long as the checksum.
_CRC_BYTES: Final = 5 * 1024


@dataclass(slots=True, eq=False, repr=False)
class Head:
    """The beginning of a segment. It has all that is needed to read the log from here."""

    # Segments are numbered from 1, without gaps.
    number: int
    # The size of the file, fixed when it is made.
    file_bytes: int
    # The number of records in the segment before; 0 in the first segment.
    records_before: int
    # The last entry before the segment.
    base: EntryID
    hard_state: HardState
    # Bytes of the user, the same in all segments.
    metadata: bytes
    # A random number that is part of each record's checksum. So a value of a user, even a copy of a
    # log, never looks like a record.
    salt: int


def encode_head(head: Head) -> bytes:
    """Return the first bytes of a segment."""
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
    """Return the head of a segment and the offset of its first record. Raises CorruptRecord.

    With `any_size`, the end of the file may be missing.

    A crash leaves no incomplete head, because a segment gets its name when the head is durable.
    """
    if len(data) < _HEAD.size:
        raise CorruptRecord(path, len(data), "the file is cut short")
    magic, salt, length, crc = _HEAD.unpack_from(data)
    if magic != MAGIC:
        raise CorruptRecord(path, 0, f"the file {describe_format(magic, MAGIC)}")
    payload = memoryview(data)[_HEAD.size : _HEAD.size + length]
    if len(payload) != length or _head_crc(salt, payload) != crc:
        raise CorruptRecord(path, 0, "the head of the file is damaged")
    try:
        head = _checked_head(unpack(payload), salt)
    except DecodeError as error:
        raise CorruptRecord(path, 0, str(error)) from error
    if len(data) != head.file_bytes and not any_size:
        raise CorruptRecord(path, len(data), f"the file should end at {head.file_bytes}, but ends")
    end = _HEAD.size + length
    return head, end + -end % ALIGNMENT


def _checked_head(row: object, salt: int) -> Head:
    if not isinstance(row, tuple) or len(row) != 6:
        raise DecodeError("the head of the file is not an array of six")
    *numbers, base, hard_state, metadata = row
    if not isinstance(base, tuple) or len(base) != 2 or not isinstance(metadata, bytes):
        raise DecodeError("the head of the file has other fields")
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
    """Return the bytes of a record. `sequence` counts the records of a segment from 0."""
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
    """Return the size of a record with a payload of this size."""
    return _RECORD.size + payload_bytes + ALIGNMENT - payload_bytes % ALIGNMENT


class SegmentReader:
    """Reads the records of one segment, then checks the bytes after the last valid one."""

    def __init__(self, data: bytes, path: str) -> None:
        """Read the head. Raises CorruptRecord."""
        self.path = path
        self.head, self.end = decode_head(data, path)
        # The number of valid records before `end`.
        self.records = 0
        self._data = data

    def read(self) -> Iterator[memoryview]:
        """Return the payloads of the valid records. Afterwards, `end` is their end."""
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
        """Return the range of an incomplete last record, or None. Call this after `read`.

        Raises CorruptRecord if the bytes cannot come from a crash during the last write. They can
        contain a vote or an acknowledged entry, so they must not be discarded.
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
        """Check that only zeros follow, as in any earlier segment. Call this after `read`."""
        if not self._is_zero_from(self.end):
            raise self._corrupt("a damaged record with records after it")

    def _is_zero_from(self, offset: int) -> bool:
        return self._data.endswith(bytes(len(self._data) - offset))

    def _check_torn_payload(self) -> None:
        """Check a record with a head: the head must be valid, and a later sector must be zero."""
        length, sequence, head_crc, _ = _RECORD.unpack_from(self._data, self.end)
        if crc32(_RECORD_START.pack(length, sequence), self.head.salt) != head_crc:
            raise self._corrupt("a record with a damaged head")
        length &= ~_MASKED
        stop = self.end + record_bytes(length)
        if sequence != self.records or length == 0 or stop > len(self._data):
            raise self._corrupt("a misplaced record")
        if not self._is_zero_from(stop):
            raise self._corrupt("a damaged record with records after it")
        if not self._has_lost_sector(stop):
            raise self._corrupt("a damaged record whose sectors were all written")

    def _has_lost_sector(self, stop: int) -> bool:
        start = self.end - self.end % SECTOR + SECTOR
        zeros = bytes(SECTOR)
        for at in range(start, stop, SECTOR):
            piece = self._data[at : min(at + SECTOR, stop)]
            if piece == zeros[: len(piece)]:
                return True
        return False

    def _check_torn_head(self, dirty: int) -> None:
        """Check a record without a head: its sector must be zero, and no record may follow."""
        if dirty < self.end - self.end % SECTOR + SECTOR:
            raise self._corrupt("a record without a head")
        for offset in range(dirty - dirty % SECTOR, len(self._data) - _RECORD.size, ALIGNMENT):
            length, sequence, head_crc, payload_crc = _RECORD.unpack_from(self._data, offset)
            if not length or crc32(self._data[offset : offset + 8], self.head.salt) != head_crc:
                continue
            length &= ~_MASKED
            start = offset + _RECORD.size
            payload = self._data[start : start + length]
            if len(payload) == length and crc32(payload, head_crc) == payload_crc:
                raise self._corrupt(f"a lost record, with record {sequence} after it,")

    def _corrupt(self, problem: str) -> CorruptRecord:
        return CorruptRecord(self.path, self.end, problem)


def _mask(payload: bytes | memoryview, salt: int) -> bytes:
    """Combine the payload with pseudo-random bytes. A second call restores the payload.

    Users cannot predict these bytes, so they cannot choose a value that is zero afterwards.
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
