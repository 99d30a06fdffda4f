"""Reads an etcd member's write-ahead log.

Each record consists of its length (7 bytes, little-endian), a byte whose low bits give the padding
length, the encoded `LogRecord`, and the padding. Zeros follow the last record in a file.
"""

import mmap
import re
from collections.abc import Callable, Iterator
from itertools import pairwise
from pathlib import Path
from typing import Final

from crc32c import crc32c

from pyetcd.base.system import probe
from pyetcd.protocol.messages import DecodeError
from pyetcd.protocol.messages.storage import LogEntry, LogMetadata, LogRecord

# Record types
_METADATA: Final = 1
_ENTRY: Final = 2
_CHECKSUM: Final = 4

# The length and type of the short checksum record with which each file begins
_FIRST_RECORD: Final = re.compile(rb".\0{6}.\x08\x04", re.DOTALL)
_HEAD_BYTES: Final = 8
_SECTOR_BYTES: Final = 512
# A log file's name holds its sequence number and the index of its first entry.
_NAME: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.wal")


def has_log(directory: Path) -> bool:
    """Return whether a directory has log files of etcd, which are named like ours."""
    for path in probe.matching(directory, "*.wal"):
        with path.open("rb") as file:
            if _FIRST_RECORD.match(file.read(_SECTOR_BYTES)):
                return True
    return False


def read_member_id(directory: Path) -> int:
    """Return the ID of the member that wrote a log. Raises ValueError or OSError if unreadable."""
    for record in _read_records(_find_files(directory, 0)[-1:]):
        if record.type == _METADATA:
            return LogMetadata.decode(record.data).nodeID
    raise ValueError(f"{directory} has no member ID")


def read_entries(
    directory: Path, index: int, is_needed: Callable[[LogEntry], bool] | None = None
) -> list[LogEntry]:
    """Return the entries after `index`, possibly preceded by some earlier ones.

    To save memory, an entry loses its data if `is_needed` returns False for it.

    The result may include entries that no quorum acknowledged, because the log does not record
    which of the last entries are committed. Raises ValueError or OSError if the log is unreadable.
    """
    entries: list[LogEntry] = []
    for record in _read_records(_find_files(directory, index)):
        if record.type == _ENTRY:
            entry = LogEntry.decode(record.data)
            if is_needed is not None and not is_needed(entry):
                entry.data = b""
            position = entry.index - entries[0].index if entries else 0
            if not 0 <= position <= len(entries):
                if entry.index > index + 1:
                    raise ValueError(f"{directory} has no entry {entries[-1].index + 1}")
                position = 0  # A follower skips the entries that it receives as a snapshot.
            # An index repeats if a new leader overwrote uncommitted entries, so drop the old ones.
            entries[position:] = [entry]
    if entries and entries[0].index > index + 1:
        raise ValueError(f"{directory} has no entry {index + 1}")
    return entries


def _find_files(directory: Path, index: int) -> list[Path]:
    """Return the log files, starting with the one that holds the entry after `index`."""
    files = sorted(path for path in directory.iterdir() if _NAME.fullmatch(path.name))
    if not files:
        raise ValueError(f"{directory} has no etcd log; for a pyetcd data directory, use `backup`")
    older = [path for path in files if int(path.name[17:33], 16) <= index + 1]
    return files[max(len(older) - 1, 0) :]


def _read_records(files: list[Path]) -> Iterator[LogRecord]:
    """Yield all records, except a torn one left at the end by a crash."""
    checksum = 0
    for path, data in _mapped(files):
        start = 0
        while head := int.from_bytes(data[start : start + _HEAD_BYTES], "little"):
            end = start + _HEAD_BYTES + (head & (1 << 56) - 1)
            record = _decode(data[start + _HEAD_BYTES : end])
            if record is not None and record.type == _CHECKSUM and checksum == 0:
                checksum = record.crc  # Resume the running checksum from the earlier files.
            if record is None or record.crc != crc32c(record.data, checksum):
                if path == files[-1] and _has_empty_sector(data, start, end):
                    return
                raise ValueError(
                    f"{path} is damaged at offset {start}; if etcd can start with it, start and"
                    " stop etcd, and try again"
                )
            checksum = record.crc
            yield record
            start = end + (head >> 56 & 7)


def _mapped(files: list[Path]) -> Iterator[tuple[Path, mmap.mmap]]:
    """Yield the files that are not empty. Reading one would take 64 MB of memory."""
    for path in files:
        if path.stat().st_size:
            with (
                path.open("rb") as file,
                mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data,
            ):
                yield path, data


def _decode(data: bytes) -> LogRecord | None:
    try:
        return LogRecord.decode(data)
    except DecodeError:
        return None


def _has_empty_sector(data: mmap.mmap, start: int, end: int) -> bool:
    """Return whether a record contains an all-zero sector, which indicates a torn write."""
    end = min(end, len(data))
    first = start - start % _SECTOR_BYTES + _SECTOR_BYTES
    borders = [start + _HEAD_BYTES, *range(first, end, _SECTOR_BYTES), end]
    return any(not any(data[left:right]) for left, right in pairwise(borders) if left < right)
