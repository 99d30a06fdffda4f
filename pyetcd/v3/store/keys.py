"""All keys with their versions since the compacted revision.

Each version refers to the one that it replaced. So a read at a past revision begins at the newest
version of a key and goes back, and a write copies nothing.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from pyetcd.scheduler import Steps
from pyetcd.step_size import StepSize
from pyetcd.v3.messages.kv import KeyValue
from pyetcd.v3.store.kept import Kept
from pyetcd.v3.store.sorted_keys import SortedKeys
from pyetcd.v3.store.version import Version

# About a tenth of a millisecond of work
PAGE_KEYS: Final[StepSize] = 250
# The later versions that a page goes past: about a millisecond of work
PAGE_VERSIONS: Final[StepSize] = 20_000
# How many keys a new store takes over in one step
_TAKEN_KEYS: Final[StepSize] = 2000
# The size of the groups that it sorts
_GROUP: Final[StepSize] = 500
# It is faster to go through all keys than to find one of so many after the other.
_REBUILT: Final = 8


class Keys:
    """The keys by name and in order.

    Invariants:
      1. Each key is in `_present` or `_deleted`, as its newest version says.
      2. `size` is the size of the newest versions in `_present`.
    """

    def __init__(self) -> None:
        # By key
        self._newest: dict[bytes, Version] = {}
        # In order. Deleted keys are kept until the deletion is compacted.
        self._present = SortedKeys()
        self._deleted = SortedKeys()
        self.size = 0

    @staticmethod
    def create_in_steps(newest: dict[bytes, Version]) -> "Steps[Keys]":
        """Take over the newest version of each key."""
        keys = Keys()
        keys._newest = newest
        present: list[bytes] = []
        deleted: list[bytes] = []
        for count, version in enumerate(newest.values(), start=1):
            if version.is_deletion:
                deleted.append(version.key)
            else:
                present.append(version.key)
                keys.size += version.size
            if count % _TAKEN_KEYS == 0:
                yield
        yield from _sort(present, keys._present)
        yield from _sort(deleted, keys._deleted)
        return keys

    def __len__(self) -> int:
        """Return the number of keys that exist."""
        return len(self._present)

    @property
    def deleted_count(self) -> int:
        """The number of keys whose deletion is not compacted yet."""
        return len(self._deleted)

    # ---------------------------------------------------------------------------------- reads

    def get(self, key: bytes) -> Version | None:
        """Return the newest content of a key, or None if it does not exist."""
        version = self._newest.get(key)
        return None if version is None or version.is_deletion else version

    def get_at(self, key: bytes, revision: int) -> Version | None:
        """Return the content of a key at a revision, or None if it did not exist."""
        version = self.newest(key)
        return None if version is None else version.at(revision)

    def count(self, key: bytes, range_end: bytes) -> int:
        """Return the number of keys in a range."""
        present = self._present
        end = len(present) if range_end == b"\0" else present.bisect_left(range_end)
        return max(0, end - int(present.bisect_left(key)))

    def select(self, key: bytes, range_end: bytes, limit: int | None = None) -> list[Version]:
        """Return the newest content of the first `limit` keys of a range, in order."""
        keys = _irange(self._present, key, range_end)
        return [*map(self._newest.__getitem__, islice(keys, limit))]

    def pages(
        self, key: bytes, range_end: bytes, revision: int, kept: Kept | None = None
    ) -> Iterator[list[Version]]:
        """Yield the content of a range at a revision, in order. A page can be empty.

        Changes between two pages do not matter, as long as `kept` receives those of its versions
        that are discarded.
        """
        while names := self._first_names(key, range_end, kept):
            yield from self._contents_at(names, revision, kept)
            # The first key that can follow
            key = names[-1] + b"\0"

    def _first_names(self, key: bytes, range_end: bytes, kept: Kept | None) -> list[bytes]:
        """Return the first keys of a range, those that are deleted included."""
        both = [_irange(keys, key, range_end) for keys in (self._present, self._deleted)]
        names = [name for keys in both for name in islice(keys, PAGE_KEYS)]
        if kept is None or not kept.size:
            return sorted(names)[:PAGE_KEYS]
        names += islice(kept.names(key, range_end), PAGE_KEYS)
        # Repetitions go last, or the page could reach beyond the kept names that it has seen.
        return sorted(set(sorted(names)[:PAGE_KEYS]))

    def _contents_at(
        self, names: list[bytes], revision: int, kept: Kept | None
    ) -> Iterator[list[Version]]:
        """Yield the content of some keys at a revision: one page, or more if that takes long."""
        found: list[Version] = []
        passed = 0
        for name in names:
            version = self.newest(name)
            while version is not None and version.mod_revision > revision:
                version = version.previous
                passed += 1
                if passed % PAGE_VERSIONS == 0:
                    yield found
                    found = []
            if version is None and kept is not None:
                version = kept.get_at(name, revision)
            if version is not None and not version.is_deletion:
                found.append(version)
        yield found

    def contents(self, keys: list[bytes]) -> list[KeyValue]:
        """Return the newest content of existing keys."""
        newest = self._newest
        return [newest[key] for key in keys]

    def names(self, key: bytes, range_end: bytes, *, deleted: bool = False) -> Iterator[bytes]:
        """Return the keys of a range in order, or its deleted keys. A write ends the iterator."""
        return _irange(self._deleted if deleted else self._present, key, range_end)

    def versions(self) -> Iterable[Version]:
        """Return the newest version of each key, deletions included."""
        return self._newest.values()

    # --------------------------------------------------------------------------------- writes

    def add(self, version: Version) -> None:
        """Add new content, whose `previous` is the newest version so far."""
        key, previous = version.key, version.previous
        self._newest[key] = version
        if previous is not None and not previous.is_deletion:
            self.size += len(version.value) - len(previous.value)
        else:
            self.size += version.size
            self._present.add(key)
            if previous is not None:
                self._deleted.remove(key)

    def delete(self, keys: list[bytes], revision: int) -> list[Version]:
        """Delete existing keys, and return the deletions.

        One loop does most of the work, because it takes longer to fetch a hundred thousand versions
        from memory than to use them.
        """
        newest = self._newest
        deletions: list[Version] = []
        for key in keys:
            previous = newest[key]
            self.size -= previous.size
            deletion = Version(key, mod_revision=revision, previous=previous)
            newest[key] = deletion
            deletions.append(deletion)
        self._present.remove_all(keys)
        self._deleted.update(keys)
        return deletions

    def in_order(self, keys: set[bytes]) -> list[bytes]:
        """Sort existing keys."""
        if _REBUILT * len(keys) > len(self._present):
            # They are in order already, and it takes long to compare a hundred thousand.
            return [key for key in self._present if key in keys]
        return sorted(keys)

    def newest(self, key: bytes) -> Version | None:
        """Return the newest version of a key, which can be a deletion."""
        return self._newest.get(key)

    def forget(self, deletion: Version) -> bool:
        """Forget a deleted key; return False if it was put again."""
        if self._newest.get(deletion.key) is not deletion:
            return False
        del self._newest[deletion.key]
        self._deleted.remove(deletion.key)
        return True

    def check(self) -> None:
        """Assert the invariants."""
        for keys, are_deleted in ((self._present, False), (self._deleted, True)):
            expected = sorted(
                key for key, version in self._newest.items() if version.is_deletion == are_deleted
            )
            assert list(keys) == expected, "the order of the keys is wrong"
        sizes = (version.size for version in self._newest.values() if not version.is_deletion)
        assert self.size == sum(sizes), "the size is wrong"


def is_between(key: bytes, first: bytes, range_end: bytes) -> bool:
    """Tell whether a key is in a range; a `range_end` of one zero byte is the end."""
    return first <= key and (range_end == b"\0" or key < range_end)


def end_of_prefix(prefix: bytes) -> bytes:
    """Return the `range_end` that selects the keys with a prefix."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"


def common_prefix(first: bytes, last: bytes) -> bytes:
    """Return the bytes with which both texts begin."""
    length = 0
    for left, right in zip(first, last, strict=False):
        if left != right:
            break
        length += 1
    return first[:length]


def _sort(keys: list[bytes], result: SortedKeys) -> Steps[None]:
    """Add keys in any order to an empty result: split them into groups, then sort each group."""
    bounds = sorted(keys[::_GROUP])
    groups: list[list[bytes]] = [[] for _ in range(len(bounds) + 1)]
    for start in range(0, len(keys), _TAKEN_KEYS):
        for key in keys[start : start + _TAKEN_KEYS]:
            groups[bisect_right(bounds, key)].append(key)
        yield
    for group in groups:
        group.sort()
        for start in range(0, len(group), _GROUP):
            result.add_neighbours(group[start : start + _GROUP])
        yield


def _irange(keys: SortedKeys, key: bytes, range_end: bytes) -> Iterator[bytes]:
    """Return the keys of a range as etcd defines it: a `range_end` of one zero byte is the end."""
    if range_end == b"\0":
        return iter(keys.irange(key))
    return iter(keys.irange(key, range_end, (True, False)))
