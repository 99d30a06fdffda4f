"""All keys with their versions since the compacted revision.

Each version links to the one that it replaced, so a write never has to copy anything. A read at a
past revision starts at the newest version of a key and follows these links.
"""

from bisect import bisect_right
from collections.abc import Iterator
from itertools import islice
from typing import Final

from pyetcd.base.scheduler import Steps
from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.v3.store.bulk_deletion import BULK_KEYS, BulkDeletion, newest_of, set_newest
from pyetcd.v3.store.kept import Kept
from pyetcd.v3.store.sorted_keys import SortedKeys
from pyetcd.v3.store.version import Version

# The number of keys per page (about 0.1 ms of work)
PAGE_KEYS: Final[StepSize] = 250
# The number of newer versions that a read at a past revision may skip per page (about 1 ms of work)
PAGE_VERSIONS: Final[StepSize] = 20_000
# The number of keys that a new store indexes per step
_TAKEN_KEYS: Final[StepSize] = 2000
# About how many adjacent keys are added to a sorted index at a time
_GROUP: Final[StepSize] = 500
# When given more than 1/8 of all keys, `in_order` filters the index instead of sorting them.
_REBUILT: Final = 8


class Keys:
    """The keys, indexed by name and in sorted order.

    Invariants:
    1. Each key is in either `_present` or `_deleted`, depending on its newest version.
    2. `size` is the total size of the newest versions in `_present`.
    """

    def __init__(self) -> None:
        # Read a deleted key with `newest`, because it may map to a `BulkDeletion`.
        self._newest: dict[bytes, Version] = {}
        # A deleted key stays in `_deleted` until its deletion is compacted.
        self._present = SortedKeys()
        self._deleted = SortedKeys()
        self.size = 0

    @staticmethod
    def create_in_steps(newest: dict[bytes, Version]) -> Steps[Keys]:
        """Build the indexes from the newest version of each key, taking ownership of the dict."""
        keys = Keys()
        keys._newest = newest
        present: list[bytes] = []
        deleted: list[bytes] = []
        for count, (key, version) in enumerate(newest.items(), start=1):
            if version.is_deletion:
                deleted.append(key)
            else:
                present.append(key)
                keys.size += version.size
            if count % _TAKEN_KEYS == 0:
                yield
        yield from _sort(present, keys._present)
        yield from _sort(deleted, keys._deleted)
        return keys

    def __len__(self) -> int:
        """Return the number of keys, excluding deleted ones."""
        return len(self._present)

    @property
    def deleted_count(self) -> int:
        """The number of keys whose deletion is not compacted yet."""
        return len(self._deleted)

    # ---------------------------------------------------------------------------------- reads

    def get(self, key: bytes) -> Version | None:
        """Return the current version of a key, or None if the key does not exist."""
        version = self._newest.get(key)
        return None if version is None or version.is_deletion else version

    def get_at(self, key: bytes, revision: int) -> Version | None:
        """Return the version of a key at a revision, or None if the key did not exist."""
        version = self.newest(key)
        return None if version is None else version.at(revision)

    def count(self, key: bytes, range_end: bytes) -> int:
        present = self._present
        end = len(present) if range_end == b"\0" else present.bisect_left(range_end)
        return max(0, end - int(present.bisect_left(key)))

    def select(self, key: bytes, range_end: bytes, limit: int | None = None) -> list[Version]:
        """Return the current versions of the first `limit` keys in a range, in key order."""
        newest = self._newest
        names = self._present.first(key, range_end, len(newest) if limit is None else limit)
        return [newest[name] for name in names]

    def pages(
        self, key: bytes, range_end: bytes, revision: int, kept: Kept | None = None
    ) -> Iterator[list[Version]]:
        """Yield the versions in a range at a revision, in key order. Pages may be empty.

        The store may change between pages, provided that any version discarded from this range is
        added to `kept`.
        """
        while names := self.first_names(key, range_end, PAGE_KEYS, kept):
            yield from self._contents_at(names, revision, kept)
            # The smallest possible successor of the last key
            key = names[-1] + b"\0"

    def first_names(
        self, key: bytes, range_end: bytes, limit: int, kept: Kept | None = None
    ) -> list[bytes]:
        """Return up to `limit` keys from the start of a range, including deleted keys."""
        names = self._present.first(key, range_end, limit)
        present_count = len(names)
        names += self._deleted.first(key, range_end, limit)
        if kept is None or not kept.size:
            return names if len(names) == present_count else sorted(names)[:limit]
        names += islice(kept.names(key, range_end), limit)
        # `kept.names` can repeat a key. Truncate before deduplicating, or the page could extend
        # past the last kept name fetched above and miss the kept names that follow.
        return sorted(set(sorted(names)[:limit]))

    def changed_since(self, names: list[bytes], revision: int) -> list[bytes]:
        """Return those of `names` that were put or deleted in a revision or later."""
        changed: list[bytes] = []
        for name in names:
            version = self._newest.get(name)
            if version is not None and version.mod_revision >= revision:
                changed.append(name)
        return changed

    def _contents_at(
        self, names: list[bytes], revision: int, kept: Kept | None
    ) -> Iterator[list[Version]]:
        """Yield the versions of `names` at a revision, splitting the page if histories are long."""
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
        """Return the current versions of keys that are known to exist."""
        newest = self._newest
        return [newest[key] for key in keys]

    def names(self, key: bytes, range_end: bytes, *, deleted: bool = False) -> Iterator[bytes]:
        """Iterate over the live or deleted keys of a range. A write invalidates the iterator."""
        keys = self._deleted if deleted else self._present
        end = None if range_end == b"\0" else range_end
        names: Iterator[bytes] = iter(keys.irange(key, end, (True, False)))
        return names

    # --------------------------------------------------------------------------------- writes

    def add(self, version: Version) -> None:
        """Add a version. Its `previous` must be the key's newest version so far."""
        key, previous = version.key, version.previous
        if previous is not None and not previous.is_deletion:
            self._newest[key] = version
            self.size += len(version.value) - len(previous.value)
        else:
            set_newest(self._newest, version)
            self.size += version.size
            self._present.add(key)
            if previous is not None:
                self._deleted.remove(key)

    def delete(self, keys: list[bytes], revision: int) -> list[Version]:
        """Delete existing keys, which must be sorted. Return their tombstones or a `BulkDeletion`.

        Visits each version only once, because in a large deletion, fetching the versions from
        memory takes longer than processing them.
        """
        newest = self._newest
        bulk = BulkDeletion(revision, []) if len(keys) >= BULK_KEYS else None
        deletions: list[Version] = [] if bulk is None else [bulk]
        for key in keys:
            previous = newest[key]
            self.size -= previous.size
            if bulk is None:
                newest[key] = deletion = Version(key, mod_revision=revision, previous=previous)
                deletions.append(deletion)
            else:
                newest[key] = bulk
                bulk.entries.append(previous)
        self._present.remove_all(keys)
        _add_sorted(keys, self._deleted)
        return deletions

    def in_order(self, keys: set[bytes]) -> list[bytes]:
        """Return the given keys in sorted order. All of them must exist."""
        if _REBUILT * len(keys) > len(self._present):
            return [key for key in self._present if key in keys]
        return sorted(keys)

    def newest(self, key: bytes) -> Version | None:
        """Return the newest version of a key, which can be a deletion."""
        return newest_of(self._newest, key)

    def forget(self, deletion: Version) -> bool:
        """Drop a key's tombstone. Return False if the key has been written since."""
        if self.newest(deletion.key) is not deletion:
            return False
        del self._newest[deletion.key]
        self._deleted.remove(deletion.key)
        return True

    def check(self) -> None:
        for keys, are_deleted in ((self._present, False), (self._deleted, True)):
            expected = sorted(
                key for key, version in self._newest.items() if version.is_deletion == are_deleted
            )
            assert list(keys) == expected, "the order of the keys is wrong"
        sizes = (version.size for version in self._newest.values() if not version.is_deletion)
        assert self.size == sum(sizes), "the size is wrong"


def is_between(key: bytes, first: bytes, range_end: bytes) -> bool:
    """Return whether a key is in a range. A `range_end` of one zero byte means unbounded."""
    return first <= key and (range_end == b"\0" or key < range_end)


def end_of_prefix(prefix: bytes) -> bytes:
    """Return the `range_end` that selects the keys with a prefix."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"


def common_prefix(first: bytes, last: bytes) -> bytes:
    length = min(len(first), len(last))
    difference = int.from_bytes(first[:length]) ^ int.from_bytes(last[:length])
    return first[: length - (difference.bit_length() + 7) // 8]


def _sort(keys: list[bytes], result: SortedKeys) -> Steps[None]:
    """Bucket-sort `keys` into `result`, which must be empty."""
    bounds = sorted(keys[::_GROUP])
    groups: list[list[bytes]] = [[] for _ in range(len(bounds) + 1)]
    for start in range(0, len(keys), _TAKEN_KEYS):
        for key in keys[start : start + _TAKEN_KEYS]:
            groups[bisect_right(bounds, key)].append(key)
        yield
    for group in groups:
        group.sort()
        _add_sorted(group, result)
        yield


def _add_sorted(keys: list[bytes], result: SortedKeys) -> None:
    """Add keys in groups, because adding all at once would copy them several times."""
    for start in range(0, len(keys), _GROUP):
        result.add_neighbours(keys[start : start + _GROUP])
