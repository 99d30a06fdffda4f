"""Records the deletion of many keys without allocating a tombstone for each.

A deletion can be neither refused nor split, and frees nothing until it is compacted. Tombstones
would add a third to the memory of small keys, which a full member does not have. So one
`BulkDeletion` takes the place of all of them, in the key index and in the history, and the
functions below create tombstones as they are read.
"""

from bisect import bisect_left
from operator import attrgetter
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.v3.store.version import Version

# The number of keys from which a deletion is recorded in bulk. Fewer would save little.
BULK_KEYS: Final[StepSize] = 8

_key: Final = attrgetter("key")
_RELEASED: Final = Version()


class BulkDeletion(Version):
    """The tombstones of several keys in one revision, in key order.

    It has their `mod_revision` and `is_deletion`, but no `key` and no `previous`. A history lists
    it once for each key, in consecutive places.
    """

    __slots__ = ("_found", "_released", "_taken", "entries")

    def __init__(self, revision: int, replaced: list[Version]) -> None:
        Version.__init__(self, b"", 0, revision)
        # For each key, the version that was deleted, or its tombstone once that has to be unique
        self.entries = replaced
        # How many entries `take` has returned, and how many of those it has dropped since
        self._taken = 0
        self._released = 0
        # The last result of `index_of`
        self._found = 0

    def tombstone(self, index: int) -> Version:
        entry = self.entries[index]
        if entry.is_deletion:
            return entry
        return Version(entry.key, 0, self.mod_revision, 0, b"", 0, entry)

    def tombstones(self, start: int, end: int) -> list[Version]:
        return [self.tombstone(index) for index in range(start, end)]

    def index_of(self, key: bytes) -> int:
        """Return the index of the first entry whose key is not below `key`."""
        entries = self.entries
        # Scans, reverts and compactions go through the keys in order.
        for index in range(self._found, min(self._found + 2, len(entries))):
            if entries[index].key == key:
                break
        else:
            index = bisect_left(entries, key, self._released, key=_key)
        self._found = index
        return index

    def keep(self, tombstone: Version) -> None:
        """Return this very object from now on, because a later version links to it."""
        self.entries[self.index_of(tombstone.key)] = tombstone

    def take(self, count: int) -> list[Version]:
        """Return the next tombstones to discard. They can be looked up until the next call."""
        start, end = self._taken, self._taken + count
        self.entries[self._released : start] = [_RELEASED] * (start - self._released)
        self.entries[start:end] = taken = self.tombstones(start, end)
        self._released, self._taken = start, end
        return taken


def newest_of(versions: dict[bytes, Version], key: bytes) -> Version | None:
    """Look up a key in an index that may hold bulk deletions."""
    version = versions.get(key)
    if isinstance(version, BulkDeletion):
        return version.tombstone(version.index_of(key))
    return version


def set_newest(versions: dict[bytes, Version], version: Version) -> None:
    """Add a version to such an index. Its `previous` must be the result of `newest_of`."""
    previous = version.previous
    if previous is not None and previous.is_deletion:
        replaced = versions[version.key]
        if isinstance(replaced, BulkDeletion):
            replaced.keep(previous)
    versions[version.key] = version


def read_changes(history: list[Version], start: int, end: int) -> list[Version]:
    """Return a slice of a history, with tombstones in place of its bulk deletions."""
    page = history[start:end]
    at = 0 if BulkDeletion in map(type, page) else len(page)
    while at < len(page):
        change, count = page[at], 1
        if isinstance(change, BulkDeletion):
            # Count from its end, because its first places may have been discarded.
            left = _count_places(history, start + at)
            first, count = len(change.entries) - left, min(left, len(page) - at)
            page[at : at + count] = change.tombstones(first, first + count)
        at += count
    return page


def take_changes(history: list[Version], start: int, end: int) -> list[Version]:
    """Like `read_changes`, but for the oldest changes, which the caller then discards."""
    page = history[start:end]
    at = 0 if BulkDeletion in map(type, page) else len(page)
    while at < len(page):
        change, count = page[at], 1
        if isinstance(change, BulkDeletion):
            count = _count_places(page, at)
            page[at : at + count] = change.take(count)
        at += count
    return page


def _count_places(history: list[Version], start: int) -> int:
    """Return how many places from `start` onward hold the same bulk deletion."""
    deletion = history[start]
    return bisect_left(history, True, start, key=lambda change: change is not deletion) - start
