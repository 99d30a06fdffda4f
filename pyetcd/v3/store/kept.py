"""Compacted versions that a response still has to send."""

from collections.abc import Iterator
from typing import TypeAlias

from sortedcontainers import SortedList

from pyetcd.v3.store.version import Version

# A tuple of (key, revision at which the version was replaced, serial number, version). The serial
# number increases with each discarded version and breaks ties.
Replaced: TypeAlias = tuple[bytes, int, int, Version]


class Kept:
    """The discarded versions that pins still need, held outside the replicated state."""

    def __init__(self) -> None:
        self._sorted = SortedList()
        self.size = 0

    def __len__(self) -> int:
        return len(self._sorted)

    def add(self, replaced: Replaced) -> None:
        self._sorted.add(replaced)
        self.size += replaced[-1].size

    def remove(self, replaced: Replaced) -> None:
        self._sorted.remove(replaced)
        self.size -= replaced[-1].size

    def names(self, key: bytes, range_end: bytes) -> Iterator[bytes]:
        """Iterate over the keys in a range in order. A key appears once per kept version."""
        end = None if range_end == b"\0" else (range_end,)
        return (replaced[0] for replaced in self._sorted.irange((key,), end))

    def get_at(self, key: bytes, revision: int) -> Version | None:
        """Return the kept version of a key that was current at `revision`, or None."""
        for name, _, _, version in self._sorted.irange((key, revision + 1)):
            return version if name == key and version.mod_revision <= revision else None
        return None
