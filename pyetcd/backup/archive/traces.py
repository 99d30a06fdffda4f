"""Gathers the facts for `pyetcd/backup/logs.py` from a member's log and from change files."""

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from functools import cache
from typing import Final

from pyetcd.backup.archive.changes import ChangeFile, Changes, read_changes
from pyetcd.backup.archive.location import Location
from pyetcd.backup.logs import Trace
from pyetcd.server.server import MemberServer
from raft import Sample, add_samples

# How many multiples of each power of two are recorded before the end of a log. Two logs thus record
# the same entries, which reveals machines that were resumed from memory, without an election.
_MULTIPLES: Final = 16
# The entries that identify a term's leader can be spread over this many files.
_FIRST_FILES: Final = 3


def trace_member(server: MemberServer, wanted: Collection[int] = ()) -> Trace:
    """Return the trace of the entries that a member has applied, including the `wanted` indexes."""
    log, last = server.node.core.log, server.applier.raft_index
    indexes = (index for index in {log.base.index, *wanted, *_spaced(last)} if index <= last)
    positions = [(index, log.time(index)) for index in indexes if index >= log.base.index]
    return Trace(sorted(positions), log.samples(last))


def trace_changes(
    location: Location, files: Sequence[ChangeFile], start: Trace, wanted: Collection[int] = ()
) -> Trace:
    """Return the trace of the sorted `files`, which continue `start`. Raises OSError.

    This reads only the last intact file, and those in which a term begins or an index is `wanted`.
    """

    read = cache(lambda number: _read(location, files[number]))

    def last_term(number: int) -> float:
        later = filter(None, map(read, range(number, len(files))))
        return next((changes.entries[-1].term for changes in later), math.inf)

    numbers = range(len(files))
    last = next((number for number in reversed(numbers) if read(number)), -1)
    chosen = {number for number in numbers if number == last or _covers(files[number], wanted)}
    term: float = max((sample.term for sample in start.samples), default=0)
    while last >= 0 and term < last_term(last):
        first = bisect_right(numbers, term, hi=last, key=last_term)
        chosen.update(numbers[first : first + _FIRST_FILES])
        term = last_term(first)
    positions: list[tuple[int, int]] = [file.last for file in files]
    samples: list[Sample] = []
    indexes = {*wanted, *_spaced(max(positions, default=(0, 0))[0])}
    for previous, _, entries in filter(None, map(read, chosen)):
        positions.append(previous)
        positions += [(entry.index, entry.time) for entry in entries if entry.index in indexes]
        add_samples(own := list[Sample](), entries, len(entries))
        samples += own
    return Trace(positions, samples)


def find_chains(location: Location, files: Sequence[ChangeFile]) -> Iterator[list[ChangeFile]]:
    """Yield each longest sequence of files that continue each other. Raises OSError."""
    ending_at = defaultdict[int, list[ChangeFile]](list)
    for file in files:
        ending_at[file.last.index].append(file)
    previous = {}
    for file in files:
        before = ending_at[file.first_index - 1]
        if len({other.last for other in before}) > 1:
            changes = _read(location, file)
            before = [other for other in before if changes and other.last == changes.previous]
        if before:
            previous[file] = before[0]
    for file in sorted({*files} - {*previous.values()}):
        chain = [file]
        while chain[-1] in previous:
            chain.append(previous[chain[-1]])
        yield chain[::-1]


def _read(location: Location, file: ChangeFile) -> Changes | None:
    try:
        return read_changes(location, file)
    except ValueError, PermissionError:
        return None  # A restore reports the damage if it needs the file.


def _covers(file: ChangeFile, indexes: Collection[int]) -> bool:
    return any(file.first_index - 1 <= index < file.last.index for index in indexes)


def _spaced(last: int) -> set[int]:
    powers = range(last.bit_length())
    return {((last >> power) - count) << power for power in powers for count in range(_MULTIPLES)}
