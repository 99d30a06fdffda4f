"""A bounded summary of the deletions that automatic compactions have discarded."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from itertools import compress
from typing import Any, Final

from pyetcd.base.step_size import StepSize
from pyetcd.v3.store.keys import common_prefix
from pyetcd.v3.store.snapshot import CorruptSnapshot
from pyetcd.v3.store.version import Version

# Spans are merged down to this number once there are twice as many.
_MERGED_SPANS: Final[StepSize] = 1024
# A prefix is crowded if more than this many spans start with it.
_CROWD: Final[StepSize] = 32
# Keys are truncated to this length, which keeps the summary below 1 MB.
_KEY_BYTES: Final = 128


class Deletions:
    """Tells in which ranges a key may have been deleted. It can only err by reporting too much.

    The summary consists of spans, each with a first and a last key, and the newest revision that
    deleted a key within it. It is not replicated state: members may differ in what they can prove.

    Invariants:
    1. The spans are sorted and do not overlap.
    2. Each discarded deletion since `first_revision` lies in a span whose revision is no lower.
    """

    def __init__(self, first_revision: int) -> None:
        # Nothing is known about earlier revisions.
        self.first_revision = first_revision
        self._firsts: list[bytes] = []
        self._lasts: list[bytes] = []
        self._revisions: list[int] = []

    def add(self, deletion: Version) -> None:
        key, revision = deletion.key, deletion.mod_revision
        if revision < self.first_revision:
            return
        if len(key) > _KEY_BYTES:
            key = key[:_KEY_BYTES]
        at: int = bisect_right(self._firsts, key)
        if at and key <= self._lasts[at - 1]:
            if revision > self._revisions[at - 1]:
                self._revisions[at - 1] = revision
            return
        self._firsts.insert(at, key)
        self._lasts.insert(at, key)
        self._revisions.insert(at, revision)
        if len(self._firsts) >= 2 * _MERGED_SPANS:
            while len(self._firsts) > _MERGED_SPANS:
                self._merge()

    def _merge(self) -> None:
        """Join the spans of the most crowded prefixes, which leaves quiet folders uncovered."""
        crowds = _crowds(self._firsts, 0, len(self._firsts))
        crowds.sort(key=lambda crowd: crowd[1] - crowd[0])
        chosen: list[tuple[int, int]] = []
        excess = len(self._firsts) - _MERGED_SPANS
        while crowds and excess > 0:
            start, end = crowds.pop()
            chosen.append((start, end))
            excess -= end - start - 1
        for start, end in sorted(chosen, reverse=True):
            self._join(start, end)

    def _join(self, start: int, end: int) -> None:
        del self._firsts[start + 1 : end]
        del self._lasts[start : end - 1]
        self._revisions[start:end] = [max(self._revisions[start:end])]

    def forget_before(self, revision: int) -> None:
        self.first_revision = max(self.first_revision, revision)
        kept = [deleted_at >= revision for deleted_at in self._revisions]
        self._firsts = list(compress(self._firsts, kept))
        self._lasts = list(compress(self._lasts, kept))
        self._revisions = list(compress(self._revisions, kept))

    def may_include(self, key: bytes, range_end: bytes, since: int) -> bool:
        """Return whether a key in a range may have been deleted in revision `since` or later.

        `since` must not precede `first_revision`.
        """
        start = bisect_left(self._lasts, key[:_KEY_BYTES])
        end = len(self._firsts) if range_end == b"\0" else bisect_left(self._firsts, range_end)
        return start < end and max(self._revisions[start:end]) >= since

    def encode(self) -> tuple[int, list[tuple[bytes, bytes, int]]]:
        spans = zip(self._firsts, self._lasts, self._revisions, strict=True)
        return self.first_revision, list(spans)

    @staticmethod
    def decode(first_revision: int, spans: Iterable[Any]) -> "Deletions":
        """Rebuild a summary from the result of `encode`. Raises CorruptSnapshot if malformed."""
        deletions = Deletions(first_revision)
        for span in spans:
            match span:
                case [bytes(first), bytes(last), int(revision)]:
                    deletions._firsts.append(first)
                    deletions._lasts.append(last)
                    deletions._revisions.append(revision)
                case _:
                    raise CorruptSnapshot("malformed summary of deletions")
        return deletions


def _crowds(keys: list[bytes], start: int, end: int) -> list[tuple[int, int]]:
    """Return the slices of the longest prefixes that more than `_CROWD` of the sorted keys share.

    Returns the given slice if it has no such part.
    """
    length = len(common_prefix(keys[start], keys[end - 1])) + 1
    found: list[tuple[int, int]] = []
    at = start + 1 if len(keys[start]) < length else start
    while end - at > _CROWD:
        stop = bisect_right(keys, keys[at][:length] + b"\xff" * _KEY_BYTES, at, end)
        if stop - at > _CROWD:
            found += _crowds(keys, at, stop)
        at = stop
    return found or [(start, end)]
