"""The registry that notifies watchers of changes.

Watchers are called synchronously during a write, so they cannot miss a change between reading the
history and registering. A callback may add and remove watchers, but must not write to the store.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from itertools import chain, islice
from operator import attrgetter
from typing import Final, TypeAlias

from pyetcd.base.step_size import StepSize
from pyetcd.v3.store.bulk_deletion import BulkDeletion
from pyetcd.v3.store.keys import common_prefix, end_of_prefix
from pyetcd.v3.store.prefixes import Prefixes
from pyetcd.v3.store.version import Version
from pyetcd.v3.store.watch import KeyChange, RangeWatcher

# How much event data a write delivers immediately (a few milliseconds of work). Once this budget is
# spent, the remaining watchers have to catch up later.
AT_ONCE_BYTES: Final[StepSize] = 2 << 20
# The cost charged against `AT_ONCE_BYTES` for each watcher, and for each change delivered to it
WATCHER_BYTES: Final = 1536
CHANGE_BYTES: Final = 20
# The cost per change of building a notification. Watchers with the same changes share this cost.
LISTED_BYTES: Final = 200

# An ordered set of watchers, in registration order
Group: TypeAlias = dict[RangeWatcher, None]
# A watcher, and the start and end indexes of the keys that it matches in a sorted list
Match: TypeAlias = tuple[RangeWatcher, int, int]


class _Revision:
    """The changes of one revision, which can be selected by key."""

    def __init__(self, versions: list[Version]) -> None:
        self._versions = versions
        self._bulks = [at for at, one in enumerate(versions) if isinstance(one, BulkDeletion)]
        # The indexes of the other changes, sorted by key
        self._singles = [at for at, one in enumerate(versions) if not isinstance(one, BulkDeletion)]
        self._singles.sort(key=self._key_at)
        # All changed keys, in order
        self.keys = [versions[at].key for at in self._singles]
        for version in versions:
            if isinstance(version, BulkDeletion):
                self.keys.extend(map(attrgetter("key"), version.entries))
        self.keys.sort()

    def _key_at(self, at: int) -> bytes:
        return self._versions[at].key

    def select(self, key: bytes, range_end: bytes) -> list[Version]:
        """Return the changes in a range, in the order in which they were made."""
        start = bisect_left(self._singles, key, key=self._key_at)
        end = bisect_left(self._singles, range_end, key=self._key_at)
        found: list[Version] = []
        for at in sorted(self._singles[start:end] + self._bulks):
            version = self._versions[at]
            if isinstance(version, BulkDeletion):
                found += version.tombstones(version.index_of(key), version.index_of(range_end))
            else:
                found.append(version)
        return found


class Watchers:
    """The watchers that have received all changes so far.

    Watchers are grouped by prefix, to avoid testing each change against all the watchers. Every
    key in a range starts with the common prefix of the range's bounds, so the prefixes of a changed
    key identify all groups that can match.

    Invariants:
    1. No group is empty.
    2. `_prefixes` contains the keys of `_of_prefix` and `_of_range`.
    3. Watchers in `overdue` receive no changes.
    """

    def __init__(self) -> None:
        # Watchers of a single key, of a prefix, and of any other range (keyed by its common prefix)
        self._of_key: dict[bytes, Group] = {}
        self._of_prefix: dict[bytes, Group] = {}
        self._of_range: dict[bytes, Group] = {}
        self._prefixes = Prefixes()
        # Watchers that missed a revision but have not been told yet, mapped to that revision.
        # Telling thousands of them immediately would delay the write.
        self.overdue: dict[RangeWatcher, int] = {}

    def __len__(self) -> int:
        return sum(map(len, self._groups()))

    def __iter__(self) -> Iterator[RangeWatcher]:
        return chain.from_iterable(self._groups())

    @property
    def are_none(self) -> bool:
        return not self._of_key and not self._of_prefix and not self._of_range

    def add(self, watcher: RangeWatcher) -> None:
        groups, key = self._group_of(watcher)
        if key not in groups:
            groups[key] = {}
            if groups is not self._of_key and key not in self._prefixes:
                self._prefixes.add(key)
        groups[key][watcher] = None

    def remove(self, watcher: RangeWatcher, revision: int) -> None:
        """Remove a watcher if it is registered.

        Unless the watcher is overdue, record that it has received all changes up to `revision`.
        """
        groups, key = self._group_of(watcher)
        group = groups.get(key)
        if group is None or watcher not in group:
            return
        del group[watcher]
        if self.overdue:
            revision = self.overdue.pop(watcher, revision + 1) - 1
        size = len(group)
        if not size:
            del groups[key]
            is_used = key in self._of_prefix or key in self._of_range
            if groups is not self._of_key and not is_used:
                self._prefixes.remove(key)
        elif size & (size - 1) == 0:
            # Rebuild the dict whenever its size drops to a power of two. Otherwise, it would keep
            # the slots of removed items, and every notification would iterate over them.
            groups[key] = dict(group)
        watcher.next_revision = max(watcher.next_revision, revision + 1)

    def remove_all(self, revision: int) -> list[RangeWatcher]:
        watchers = list(self)
        for watcher in watchers:
            self.remove(watcher, revision)
        return watchers

    def notify(
        self,
        revision: int,
        versions: list[Version],
        changes_of: Callable[[list[Version]], list[KeyChange]],
    ) -> None:
        """Notify watchers of one revision, using `changes_of` to build the notifications."""
        left = AT_ONCE_BYTES
        if len(versions) == 1 and not isinstance(versions[0], BulkDeletion):
            found = self.find(versions[0].key)
            if found:
                changes = changes_of(versions)
                size = _size_of(changes)
                for watcher in found:
                    self._notify(watcher, revision, changes if left > 0 else None)
                    left -= size
            return
        changed = _Revision(versions)
        keys = changed.keys
        lists: dict[tuple[int, int], tuple[list[KeyChange], int]] = {}
        for watcher, start, end in self.find_all(keys):
            shared = lists.get((start, end))
            if shared is None and left >= LISTED_BYTES * (end - start):
                left -= LISTED_BYTES * (end - start)
                matching = changes_of(changed.select(keys[start], keys[end - 1] + b"\0"))
                shared = lists[start, end] = (matching, _size_of(matching))
            self._notify(watcher, revision, shared[0] if shared and left > 0 else None)
            left -= 0 if shared is None else shared[1]

    def _notify(
        self, watcher: RangeWatcher, revision: int, changes: list[KeyChange] | None
    ) -> None:
        """Notify a watcher, or mark it overdue if not ready or over budget (`changes` is None)."""
        if watcher.next_revision > revision or (self.overdue and watcher in self.overdue):
            return
        if changes is None:
            self.overdue[watcher] = revision
            return
        on_error = watcher.on_error
        try:
            if watcher.is_ready():
                watcher.on_changes(revision, changes)
            else:
                self.overdue[watcher] = revision
        except Exception as bug:
            self.remove(watcher, revision - 1)
            on_error(bug)

    def dismiss_overdue(self, limit: int) -> None:
        """Remove at most `limit` overdue watchers, and tell them to catch up."""
        for watcher in [*islice(self.overdue, limit)]:
            # An earlier callback may have removed this watcher.
            if watcher in self.overdue:
                self.remove(watcher, self.overdue.pop(watcher) - 1)
                on_error = watcher.on_error
                try:
                    watcher.on_outdated()
                except Exception as bug:
                    on_error(bug)

    def _group_of(self, watcher: RangeWatcher) -> tuple[dict[bytes, Group], bytes]:
        """Return the dict that holds a watcher's group, and the group's key in that dict."""
        key, range_end = watcher.key, watcher.range_end
        if not range_end:
            return self._of_key, key
        if range_end == end_of_prefix(key):
            return self._of_prefix, key
        # The keys of an unbounded range have no common prefix.
        return self._of_range, b"" if range_end == b"\0" else common_prefix(key, range_end)

    def _groups(self) -> list[Group]:
        return [*self._of_key.values(), *self._of_prefix.values(), *self._of_range.values()]

    def find(self, key: bytes) -> list[RangeWatcher]:
        found = list(self._of_key.get(key, ()))
        for prefix in self._prefixes.find(key):
            found += self._of_prefix.get(prefix, ())
            if prefix in self._of_range:
                found += [watcher for watcher in self._of_range[prefix] if watcher.matches(key)]
        return found

    def find_all(self, keys: list[bytes]) -> list[Match]:
        """Return each watcher that matches any of the sorted `keys`, with the matching slice.

        A single traversal of the prefix tree covers all keys.
        """
        found: list[Match] = []
        if self._of_key:
            for at, key in enumerate(keys):
                if key in self._of_key and (at == 0 or keys[at - 1] != key):
                    end = bisect_right(keys, key, at)
                    found += [(key_watcher, at, end) for key_watcher in self._of_key[key]]
        for prefix, start, end in self._prefixes.find_all(keys):
            found += [
                (prefix_watcher, start, end) for prefix_watcher in self._of_prefix.get(prefix, ())
            ]
            for watcher in self._of_range.get(prefix, ()):
                first, last = bisect_left(keys, watcher.key, start, end), end
                if watcher.range_end != b"\0":
                    last = bisect_left(keys, watcher.range_end, first, end)
                if first < last:
                    found.append((watcher, first, last))
        return found

    def check(self) -> None:
        assert all(self._groups()), "an empty group was left behind"
        for prefix in (*self._of_prefix, *self._of_range):
            assert prefix in self._prefixes, "the prefix of a group is missing"
        self._prefixes.check()


def _size_of(changes: list[KeyChange]) -> int:
    """Return the cost, in bytes, of delivering these changes to one watcher."""
    return WATCHER_BYTES + sum([CHANGE_BYTES + change.size for change in changes])
