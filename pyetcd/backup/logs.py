"""Decides which files belong to one log, from the facts that they record.

Machines that are rolled back, or bootstrapped again, repeat their cluster's ID, indexes and terms.
But they elect another leader, which the samples of the log show, and they write their entries at
other times, which the positions show. A missing fact can hide a second log, but never invent one.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple
from zlib import crc32

import msgpack

from raft import Sample, find_conflict

# How far the clocks of two members may differ without raising doubts
SKEW_SECONDS: Final = 5


class Trace(NamedTuple):
    """What is known about the entries of a log."""

    # The index and the cluster time of some entries
    positions: Sequence[tuple[int, int]] = ()
    samples: Sequence[Sample] = ()

    @staticmethod
    def decode(value: Any) -> Trace:
        """Parse decoded msgpack or JSON. Raises TypeError or ValueError if it is malformed."""
        positions, samples = value
        return Trace(
            tuple((int(index), int(time)) for index, time in positions),
            tuple(Sample(*map(int, sample)) for sample in samples),
        )

    def pack(self) -> bytes:
        """Encode the trace with a checksum, so that damage is not mistaken for another log."""
        data = msgpack.packb(self)
        return bytes(data + crc32(data).to_bytes(4))

    @staticmethod
    def unpack(data: bytes) -> Trace:
        """Raises ValueError if the data is damaged."""
        if crc32(data[:-4]) != int.from_bytes(data[-4:]):
            raise ValueError("the checksum does not match")
        return Trace.decode(msgpack.unpackb(data[:-4])) if data else Trace()


class Dates(NamedTuple):
    """When files were saved, as pairs of a log index and a Unix time."""

    full_backups: Sequence[tuple[int, int]]
    end: tuple[int, int]
    # Numbers that no other cluster shares, such as the offsets from cluster time to Unix time
    identifiers: set[int]


def merge(traces: Iterable[Trace]) -> Trace:
    positions, samples = set[tuple[int, int]](), set[Sample]()
    for trace in traces:
        positions.update(trace.positions)
        samples.update(trace.samples)
    return Trace(tuple(sorted(positions)), tuple(sorted(samples)))


def is_one_log(*traces: Trace) -> bool:
    """Return whether one log can have all these entries."""
    positions, samples = merge(traces)
    return not find_conflict(samples, ()) and all(
        low[0] < high[0] and low[1] <= high[1] for low, high in pairwise(positions)
    )


def are_copies(one: tuple[Trace, Dates], other: tuple[Trace, Dates]) -> bool:
    """Return whether the files that were saved in two directories can be of one log.

    Old backups have no samples. Only if they share nothing else either, the members' clocks have to
    show a second bootstrap: an earlier entry was then saved later.
    """
    (our_trace, ours), (their_trace, theirs) = one, other
    is_related = {*our_trace.samples} & {*their_trace.samples}
    return is_one_log(our_trace, their_trace) and (
        bool(is_related or ours.identifiers & theirs.identifiers - {0})
        or all(
            index >= last_index or time <= last_time + SKEW_SECONDS
            for dates, (last_index, last_time) in ((ours, theirs.end), (theirs, ours.end))
            for index, time in dates.full_backups
        )
    )


def group[T](furthest_first: Iterable[T], fit: Callable[[T, T], bool]) -> list[list[T]]:
    """Group parts into logs. A part that ends before two logs diverge belongs to both."""
    logs: list[list[T]] = []
    for part in furthest_first:
        if not (fitting := [log for log in logs if all(fit(part, other) for other in log)]):
            logs.append([part])
        for log in fitting:
            log.append(part)
    return logs


def separate[T](traces: dict[T, Trace]) -> list[set[T]]:
    """Return the parts of each log, starting with the longest. Each trace must have a position."""
    if is_one_log(*traces.values()):
        return [set(traces)]
    ends = {part: max(trace.positions) for part, trace in traces.items()}
    # A part that passes the end of another one continues it, and so inherits all of its facts.
    lines: dict[T, set[T]] = {}
    for part in sorted(traces, key=ends.__getitem__):
        passed = set(traces[part].positions)
        lines[part] = {part}.union(*(line for last, line in lines.items() if ends[last] in passed))
    continued = {earlier for part, line in lines.items() for earlier in line - {part}}
    tips = [part for part in reversed(lines) if part not in continued]
    whole = {tip: merge(traces[part] for part in lines[tip]) for tip in tips}
    logs = group(tips, lambda one, other: is_one_log(whole[one], whole[other]))
    return [{part for tip in log for part in lines[tip]} for log in logs]
