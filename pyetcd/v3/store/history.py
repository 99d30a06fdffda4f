"""The changes to all keys, in revision order."""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import chain, repeat
from operator import attrgetter
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.v3.store.bulk_deletion import BulkDeletion, read_changes, take_changes
from pyetcd.v3.store.history_index import HistoryIndex
from pyetcd.v3.store.version import Version
from pyetcd.v3.store.watch import RangeWatcher

_mod_revision: Final = attrgetter("mod_revision")
# The size limit for one batch of past changes sent to a watcher, including the previous values. The
# limit is low enough that a batch within it never has to be split.
_NOTIFIED_BYTES: Final[StepSize] = 64 << 10
# The number of changes that an iterator copies from the list at a time
_COPIED_CHANGES: Final[StepSize] = 100
# The number of changes per page of `pages_before`
_PAGE_CHANGES: Final[StepSize] = 1000
# A placeholder for discarded versions, which avoids shifting the list on every discard
_DISCARDED: Final = Version()


class History:
    """All changes since the compacted revision, preceded by older ones not yet discarded.

    Invariants:
    1. The revisions never decrease.
    """

    def __init__(self, versions: list[Version], discarded_revision: int = 0) -> None:
        """Take ownership of `versions`, which holds all changes after `discarded_revision`."""
        # Apart from their revisions, read these with `read_changes`.
        self._versions = versions
        # The newest revision whose changes have been at least partly discarded
        self.discarded_revision = discarded_revision
        # The number of placeholders at the start of the list
        self._discarded = 0
        # The number of placeholders removed from the list so far. A change's position is its list
        # index plus this number, so positions are unaffected by removals.
        self._removed = 0
        self._index = HistoryIndex(versions)

    @property
    def last(self) -> Version | None:
        versions = self._versions
        last = versions[-1] if versions else None
        return last.tombstone(len(last.entries) - 1) if isinstance(last, BulkDeletion) else last

    def add(self, versions: list[Version]) -> int:
        """Add the changes of the next revision, and return how many keys they stand for."""
        history = self._versions
        count = len(history)
        for version in versions:
            if isinstance(version, BulkDeletion):
                history.extend(repeat(version, len(version.entries)))
            else:
                history.append(version)
        return len(history) - count

    # ---------------------------------------------------------------------------------- reads

    def count_since(self, revision: int) -> int:
        """Return the number of changes at or after a revision."""
        return len(self._versions) - self._position(revision)

    def positions_since(self, revision: int) -> tuple[int, int]:
        """Return the start and end positions of the changes at or after a revision."""
        return self._removed + self._position(revision), self._removed + len(self._versions)

    def at_positions(self, start: int, end: int) -> Iterator[Version]:
        """Return the changes between two positions. Positions are stable across discards."""
        return chain.from_iterable(self._slices(start, end))

    def between(self, first: int, last: int) -> Iterator[Version]:
        """Return the changes from revision `first` to `last`, inclusive.

        The iterator stays valid across writes, provided that none of its changes is discarded.
        """
        start, end = self._position(first), self._position(last + 1)
        return self.at_positions(self._removed + start, self._removed + end)

    def _slices(self, start: int, end: int) -> Iterator[list[Version]]:
        """Like `at_positions`, but yield the changes in slices."""
        for at in range(start, end, _COPIED_CHANGES):
            removed = self._removed
            assert at >= removed + self._discarded, "a change was discarded while it was being read"
            stop = min(at + _COPIED_CHANGES, end)
            yield read_changes(self._versions, at - removed, stop - removed)

    def read(self, watcher: RangeWatcher, limit: int) -> tuple[list[Version], bool]:
        """Return the next changes for a watcher, and whether it has now caught up.

        Returns at most `limit` changes, stopping at a revision boundary if possible. A revision
        larger than `limit` can take several calls, between which `watcher.examined` is nonzero.
        """
        versions = self._versions
        start = self._position(watcher.next_revision) + watcher.examined
        rest = self._position(watcher.next_revision + 1) if watcher.examined else len(versions)
        end = min(start + limit, rest)
        matching = watcher.select(read_changes(versions, start, end))
        if end < rest and 2 * len(matching) < limit:
            # Most changes are of other keys, so it pays to skip them.
            found, end = self._index.search(
                watcher, end, rest, self._removed, limit - len(matching)
            )
            matching += found
        if end < len(versions):
            # Leave out a revision that only partly fits, unless it is the only one in the batch.
            revision = versions[end].mod_revision
            if (begin := self._position(revision)) > start:
                end = begin
                del matching[bisect_left(matching, revision, key=_mod_revision) :]
        if len(matching) > 1 and (count := _count_sendable(matching)) < len(matching):
            end = self._position(matching[count].mod_revision)
            del matching[count:]
        if end < len(versions):
            watcher.next_revision = versions[end].mod_revision
            watcher.examined = end - self._position(watcher.next_revision)
        elif start < end:
            watcher.next_revision = versions[-1].mod_revision + 1
            watcher.examined = 0
        return matching, end == len(versions)

    def _position(self, revision: int) -> int:
        """Return the index of the first change at or after a revision."""
        return bisect_left(self._versions, revision, key=_mod_revision)

    # ------------------------------------------------------------------------------- discards

    def has_before(self, revision: int) -> bool:
        """Return whether any changes older than a revision remain."""
        versions = self._versions
        if self._discarded == len(versions):
            return False
        return versions[self._discarded].mod_revision < revision

    def pages_before(self, revision: int) -> Iterator[list[Version]]:
        """Yield the changes older than a revision, except those that are discarded meanwhile."""
        position = 0
        while True:
            start = max(position - self._removed, self._discarded)
            end = min(start + _PAGE_CHANGES, self._position(revision))
            if start >= end:
                return
            position = self._removed + end
            yield read_changes(self._versions, start, end)

    def take_before(self, revision: int, limit: int) -> list[Version]:
        """Remove and return up to `limit` changes older than a revision, oldest first."""
        versions = self._versions
        start = self._discarded
        end = min(start + limit, len(versions))
        if start < end and versions[end - 1].mod_revision >= revision:
            end = bisect_left(versions, revision, start, end, key=_mod_revision)
        taken = take_changes(versions, start, end)
        if taken:
            self.discarded_revision = taken[-1].mod_revision
            versions[start:end] = [_DISCARDED] * len(taken)
            self._discarded = end
            self._index.forget_before(self._removed + end)
        if 2 * self._discarded > len(versions):
            # Delete in place, because a copy would touch every version and stall all requests.
            del versions[: self._discarded]
            self._removed += self._discarded
            self._discarded = 0
        return taken

    def check(self) -> None:
        revisions = [version.mod_revision for version in self._versions]
        assert revisions == sorted(revisions), "the history is not in order"
        self._index.check()


def _count_sendable(versions: list[Version]) -> int:
    """Return how many changes fit in one response, always taking one or more whole revisions."""
    size = count = 0
    for at, version in enumerate(versions):
        if at and version.mod_revision != versions[at - 1].mod_revision:
            count = at
        size += version.size
        if version.previous is not None:
            size += version.previous.size
        if size > _NOTIFIED_BYTES and count:
            return count
    return len(versions)
