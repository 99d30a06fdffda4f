"""A bounded summary of the deletions that automatic compactions have discarded."""

from bisect import bisect_left, bisect_right
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.v3.store.keys import common_prefix
from pyetcd.v3.store.version import Version

# A prefix is crowded if more than this many spans start with it. Spans are merged once there are
# four times as many in all.
_CROWD: Final[StepSize] = 512
# The bounds of a span are truncated to this length.
_KEY_BYTES: Final = 128
# The limit on the memory for `Span.keys` in all spans, and what a key takes besides its length
_LISTED_BYTES: Final = 1 << 20
_OVERHEAD_BYTES: Final = 100
# The least `_closeness` of two keys in the same folder
_ONE_FOLDER: Final = 1 << 16


class Span:
    """What is known about the deleted keys from `first` to `last`, inclusive."""

    __slots__ = ("deleted_at", "first", "keys", "last", "size", "written_at")

    def __init__(
        self, first: bytes, last: bytes, deleted_at: int, written_at: int, keys: set[bytes]
    ) -> None:
        self.first = first
        self.last = last
        # None of the keys was deleted, or had been put, after these revisions.
        self.deleted_at = deleted_at
        self.written_at = written_at
        # All keys that revision `deleted_at` has deleted, or none if they are unknown
        self.keys = keys
        self.size = 0
        for key in keys:
            self.size += _OVERHEAD_BYTES + len(key)

    def absorb(self, other: Span) -> None:
        """Also cover a span that starts no earlier, which must not be used afterwards."""
        self.last = max(self.last, other.last)
        self.written_at = max(self.written_at, other.written_at)
        if other.deleted_at > self.deleted_at:
            self.deleted_at, self.keys, self.size = other.deleted_at, other.keys, other.size
        elif other.deleted_at == self.deleted_at:
            if not self.keys or not other.keys:
                self.forget_keys()
            elif not other.keys <= self.keys:
                self.keys |= other.keys
                self.size += other.size

    def forget_keys(self) -> None:
        self.keys, self.size = set(), 0


class Deletions:
    """Tells in which ranges a key may have been deleted. It can only err by reporting too much.

    The summary is not replicated state: members may differ in what they can prove.

    Invariants:
    1. The spans are sorted and do not overlap.
    2. Each discarded deletion since `first_revision` lies in a span.
    """

    def __init__(
        self, first_revision: int, spans: list[Span] | None = None, recreated_at: int = 0
    ) -> None:
        # Nothing is known about earlier revisions.
        self.first_revision = first_revision
        # No later revision has deleted a key and put it again, which only rare transactions do.
        self.recreated_at = recreated_at
        self.spans: list[Span] = []
        self._firsts: list[bytes] = []
        self._listed_bytes = 0
        self._set_spans(spans or [])

    def _set_spans(self, spans: list[Span]) -> None:
        self.spans = spans
        self._firsts = [span.first for span in spans]
        self._listed_bytes = sum([span.size for span in spans])

    def discard(self, change: Version) -> Version | None:
        """Record a compacted change, and detach and return the version that it has replaced.

        This is the only way in which history is freed, whether a store is serving or loading.
        """
        self.record(change)
        previous, change.previous = change.previous, None
        return previous

    def record(self, change: Version) -> None:
        """Remember what the store will no longer show of a change. Repeating this is harmless."""
        revision, previous = change.mod_revision, change.previous
        if revision < self.first_revision:
            return
        # Snapshots omit the versions that their oldest revision has replaced.
        replaced_at = revision - 1 if previous is None else previous.mod_revision
        if change.is_deletion:
            bound = change.key[:_KEY_BYTES]
            self._add(Span(bound, bound, revision, replaced_at, {change.key}))
        elif replaced_at == revision:
            self.recreated_at = max(self.recreated_at, revision)

    def _add(self, added: Span) -> None:
        at: int = bisect_right(self._firsts, added.first)
        if at and added.first <= self.spans[at - 1].last:
            span = self.spans[at - 1]
            self._listed_bytes -= span.size
            span.absorb(added)
        else:
            span = added
            self.spans.insert(at, span)
            self._firsts.insert(at, span.first)
        self._listed_bytes += span.size
        if len(self.spans) >= 4 * _CROWD:
            self._merge()
        if self._listed_bytes > _LISTED_BYTES:
            self._forget_largest_lists()

    def _merge(self) -> None:
        """Merge the closest spans of the most crowded prefix, and leave other prefixes alone."""
        spans = self.spans
        crowds = _crowds(self._firsts, 0, len(spans))
        start, end = max(crowds, key=lambda crowd: crowd[1] - crowd[0])
        closeness = [
            _closeness(spans[at].first, spans[at + 1].last) for at in range(start, end - 1)
        ]
        gaps = sorted(range(len(closeness)), key=closeness.__getitem__)
        # Merging within a folder does little harm, so do more of it at once.
        quarter = len(gaps) // 4
        kept = quarter if closeness[gaps[quarter]] >= _ONE_FOLDER else 3 * quarter
        open_gaps = set(gaps[:kept])
        merged = spans[: start + 1]
        for gap, span in enumerate(spans[start + 1 : end]):
            if gap in open_gaps:
                merged.append(span)
            else:
                merged[-1].absorb(span)
        self._set_spans(merged + spans[end:])

    def _forget_largest_lists(self) -> None:
        by_size = sorted(self.spans, key=lambda span: span.size)
        while self._listed_bytes > _LISTED_BYTES * 3 // 4:
            largest = by_size.pop()
            self._listed_bytes -= largest.size
            largest.forget_keys()

    def forget_before(self, revision: int) -> None:
        self.first_revision = max(self.first_revision, revision)
        self._set_spans([span for span in self.spans if span.deleted_at >= revision])

    def find(self, key: bytes, range_end: bytes, since: int) -> list[Span]:
        """Return the spans that may have a deletion within a range, in revision `since` or later.

        `since` must not precede `first_revision`.
        """
        key = key[:_KEY_BYTES]
        start: int = bisect_left(self._firsts, key)
        if start and key <= self.spans[start - 1].last:
            start -= 1
        end = len(self.spans) if range_end == b"\0" else bisect_left(self._firsts, range_end)
        return [span for span in self.spans[start:end] if span.deleted_at >= since]


def _closeness(first: bytes, last: bytes) -> int:
    """Rate how unlikely it is that a watch covers only some of the keys between these two.

    Programs watch folders, so keys that are directly in the same folder are closest. After that,
    the depth of the common prefix decides, and then its length.
    """
    prefix = common_prefix(first, last)
    depth = prefix.count(b"/", 1)
    is_one_folder = depth > 0 and first.count(b"/", 1) == depth == last.count(b"/", 1)
    return (_ONE_FOLDER if is_one_folder else 0) + depth * _KEY_BYTES + len(prefix)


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
