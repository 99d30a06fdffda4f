"""Samples of a log, by which two servers can tell whether they have the same history.

Raft assumes that no server forgets a vote or an entry. If directories are deleted or replaced by
old copies, servers can commit different entries at one index, even in one term. The entries may be
compacted long before those servers meet, so each log keeps a few samples of every term:

- Its first and last entries show where the term begins and ends.
- The checksums of its first commands identify its leader, in case the term has had two.

A sample only states a fact about a log, so missing samples can hide a fork, but never invent one.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Final
from zlib import crc32

from raft.types import Entry, Sample

# How many entries are sampled at the start of a term. The first is the leader's no-op.
FIRST_ENTRIES: Final = 3
# Beyond this number, samples are dropped. The oldest stay, because they identify the cluster.
MAX_SAMPLES: Final = 512
_OLDEST_SAMPLES: Final = 8
# Commands begin with a random request ID, so there is no need to read a large one to its end.
_CHECKSUM_BYTES: Final = 256

_term_of = attrgetter("term")


def sample_of(entry: Entry) -> Sample:
    if entry.term == 1:
        # Term 1 has no leader. Each server writes its entries from its own settings.
        return Sample(entry.index, entry.term, 0)
    return Sample(entry.index, entry.term, crc32(entry.data[:_CHECKSUM_BYTES], entry.kind) | 1)


def add_samples(samples: list[Sample], entries: Sequence[Entry], count: int) -> None:
    """Extend the samples of a log by those of its next `count` entries."""
    start = 0
    while start < count:
        term = entries[start].term
        end = bisect_right(entries, term, start, count, key=_term_of)
        known = sum([sample.term == term for sample in samples[-FIRST_ENTRIES - 1 :]])
        if known > FIRST_ENTRIES:
            samples.pop()  # It is no longer the last entry of its term.
        first_entries = entries[start : min(start + max(FIRST_ENTRIES - known, 0), end - 1)]
        samples += [sample_of(entry) for entry in (*first_entries, entries[end - 1])]
        start = end
    if len(samples) > MAX_SAMPLES:
        del samples[_OLDEST_SAMPLES : _OLDEST_SAMPLES - MAX_SAMPLES]


def find_conflict(ours: Iterable[Sample], theirs: Iterable[Sample]) -> int:
    """Return an index by which two logs differ, or 0 if one log could contain all the samples."""
    for before, after in pairwise(sorted([*ours, *theirs])):
        if before.index == after.index:
            if before.term != after.term or before.checksum not in (0, after.checksum):
                return after.index
        elif before.term > after.term:
            return before.index
    return 0
