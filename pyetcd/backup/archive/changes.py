"""The format of a change file, which holds consecutive committed log entries.

    "pyetcdchanges\\1"                   the last byte is the format version
    [index, time, shipped_at]           msgpack: the preceding entry's position, and a Unix time
    [[term, kind, data, time], ...]     msgpack: a batch of entries; repeated
    CRC-32C of all the above            4 bytes, big-endian

The file is named `FIRST-LAST-TIME.changes`, after the first and last entries' indexes and the last
entry's cluster time. Files may overlap, because two members can ship the same entries.

An entry's position consists of its index and its cluster time. The time is needed because a cluster
that is bootstrapped again reuses its ID, indexes and terms.
"""

import re
import threading
from collections import deque
from collections.abc import Generator, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import cache
from itertools import islice, starmap
from typing import Any, Final, NamedTuple

import msgpack
from crc32c import crc32c

from pyetcd.backup.archive.location import Location
from pyetcd.base.step_size import StepSize
from pyetcd.server import commands
from pyetcd.v3.machine.commands import SetClock
from raft import NORMAL, Entry

# The parent folder for change files. It has one subfolder per full backup.
CHANGES: Final = "changes"
_MAGIC: Final = b"pyetcdchanges"
_VERSION: Final = b"\1"
_CHECKSUM_BYTES: Final = 4
_NAME: Final = re.compile(r"(\d{16,20})-(\d{16,20})-(\d{1,20})\.changes", re.ASCII)
# How many entries are encoded at a time, kept low because encoding holds the GIL and would
# otherwise stall the event loop
_BATCH_ENTRIES: Final[StepSize] = 500
# How many files are prefetched, to hide the latency of an object store
_READ_AHEAD: Final = 4


class Position(NamedTuple):
    """Identifies a log entry by its index and its cluster time in nanoseconds."""

    index: int  # type: ignore[assignment]
    time: int


class ChangeFile(NamedTuple):
    first_index: int
    last: Position
    # The file's path within the backup location
    name: str
    size: int

    @property
    def folder(self) -> str:
        return self.name.rpartition("/")[0]


class Changes(NamedTuple):
    previous: Position
    # Unix time by which all of the entries had been committed
    shipped_at: float
    entries: list[Entry]

    def after(self, position: Position) -> list[Entry] | None:
        """Return the entries after `position`, or None if this file does not continue from it."""
        count = position.index - self.previous.index
        if not 0 <= count <= len(self.entries):
            return None
        time = self.entries[count - 1].time if count else self.previous.time
        return self.entries[count:] if time == position.time else None


def sets_clock(entry: Entry) -> bool:
    return entry.kind == NORMAL and entry.data.startswith(_set_clock_prefix())


@cache
def _set_clock_prefix() -> bytes:
    """Return the array header and the command's number, which is not yet declared on import."""
    return commands.encode(0, SetClock(0, 0))[:2]


def clock_offsets(changes: Changes) -> dict[int, int]:
    """Map the index of each `SetClock` entry to its offset from cluster time to Unix time."""
    offsets = {}
    for entry in changes.entries:
        if sets_clock(entry):
            with suppress(commands.BadCommand):
                if isinstance(command := commands.decode(entry.data).command, SetClock):
                    offsets[entry.index] = command.clock - entry.time
    return offsets


def list_changes(location: Location, folder: str, first_index: int = 0) -> list[ChangeFile]:
    """Return a folder's change files that begin at or after `first_index`. Raises OSError."""
    files = location.files(folder, f"{first_index:016d}" if first_index else "")
    return sorted(
        ChangeFile(int(found[1]), Position(int(found[2]), int(found[3])), f"{folder}/{name}", size)
        for name, size in files.items()
        if (found := _NAME.fullmatch(name))
    )


def file_name(entries: Sequence[Entry]) -> str:
    return f"{entries[0].index:016d}-{entries[-1].index:016d}-{entries[-1].time}.changes"


def encode(changes: Changes) -> Iterator[bytes]:
    piece = _MAGIC + _VERSION + msgpack.packb((*changes.previous, changes.shipped_at))
    checksum = crc32c(piece)
    yield piece
    for start in range(0, len(changes.entries), _BATCH_ENTRIES):
        batch = changes.entries[start : start + _BATCH_ENTRIES]
        piece = msgpack.packb([(entry.term, entry.kind, entry.data, entry.time) for entry in batch])
        checksum = crc32c(piece, checksum)
        yield piece
    yield checksum.to_bytes(_CHECKSUM_BYTES, "big")


def decode(data: bytes) -> Changes:
    """Decode a change file. Raises ValueError if it is damaged or in a newer format."""
    body = memoryview(data)[:-_CHECKSUM_BYTES]
    if not data.startswith(_MAGIC) or crc32c(body) != int.from_bytes(data[len(body) :], "big"):
        raise ValueError("its checksum does not match")
    if not data.startswith(_VERSION, len(_MAGIC)):
        raise ValueError("a newer release of pyetcd wrote it")
    records = msgpack.Unpacker(use_list=False, max_buffer_size=len(data))
    records.feed(body[len(_MAGIC + _VERSION) :])
    try:
        match records.unpack():
            case (int(index), int(time), float(shipped_at)):
                rows = (row for batch in records for row in batch)
                entries = list(starmap(_entry, enumerate(rows, index + 1)))
                return Changes(Position(index, time), shipped_at, entries)
            case _:
                raise ValueError("it has an invalid header")
    except (TypeError, msgpack.UnpackException) as error:
        raise ValueError(f"it has an invalid record: {error}") from None


def _entry(index: int, row: Any) -> Entry:
    term, kind, data, time = row
    if (type(term), type(kind), type(data), type(time)) != (int, int, bytes, int):
        raise ValueError(f"entry {index} is invalid")
    return Entry(index, term, kind, data, time)


def read_changes(location: Location, file: ChangeFile) -> Changes:
    """Read and verify a change file. Raises ValueError if it is damaged or missing.

    Storage failures raise OSError.
    """
    try:
        changes = decode(location.read(file.name, 0, file.size))
    except FileNotFoundError:
        raise ValueError(f"{location}/{file.name} is missing") from None
    except ValueError as error:
        raise ValueError(f"{location}/{file.name} is damaged: {error}") from None
    if changes.previous.index + 1 != file.first_index or changes.after(file.last) != []:
        raise ValueError(f"{location}/{file.name} is damaged: its content does not match its name")
    return changes


def read_ahead(
    files: Iterable[tuple[Location, ChangeFile]],
) -> Generator[tuple[ChangeFile, Future[Changes]]]:
    """Yield each file with a future for its contents. Background threads read a few files ahead."""

    def read(location: Location, file: ChangeFile, content: Future[Changes]) -> None:
        try:
            content.set_result(read_changes(location, file))
        except BaseException as error:
            content.set_exception(error)

    def start(location: Location, file: ChangeFile) -> tuple[ChangeFile, Future[Changes]]:
        content: Future[Changes] = Future()
        # An executor would make Ctrl-C wait for reads that are being retried.
        threading.Thread(target=read, args=(location, file, content), daemon=True).start()
        return file, content

    started = starmap(start, files)
    window = deque(islice(started, _READ_AHEAD))
    while window:
        window.extend(islice(started, 1))
        yield window.popleft()
