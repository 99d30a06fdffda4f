"""Compacted versions that a response still has to send."""

from collections.abc import Iterator
from typing import TypeAlias

from sortedcontainers import SortedList

from pyetcd.v3.store.version import Version

# A key, the revision at which one of its versions stopped being current, a serial number that
# breaks ties in the order of discarding, and that version
Replaced: TypeAlias = tuple[bytes, int, int, Version]


class Kept:
    """Discarded versions that pins still need. They are not part of the replicated state."""

    def __init__(self) -> None:
        self._sorted = SortedList()
        self.size = 0

    def add(self, replaced: Replaced) -> None:
        self._sorted.add(replaced)
        self.size += replaced[-1].size

    def remove(self, replaced: Replaced) -> None:
        self._sorted.remove(replaced)
        self.size -= replaced[-1].size

    def names(self, key: bytes, range_end: bytes) -> Iterator[bytes]:
        """Return the keys of a range in order, repeating a key for each of its versions."""
        end = None if range_end == b"\0" else (range_end,)
        return (replaced[0] for replaced in self._sorted.irange((key,), end))

    def get_at(self, key: bytes, revision: int) -> Version | None:
        """Return the version of a key that was current at a revision, if it is kept."""
        for name, _, _, version in self._sorted.irange((key, revision + 1)):
            return version if name == key and version.mod_revision <= revision else None
        return None
