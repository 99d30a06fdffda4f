"""A priority queue of expiration times, for v2 paths and v3 leases.

A dictionary holds each item's expiration. A heap orders the items, and may contain stale entries.
Ties are broken by comparing the items, so that all members expire them in the same order. The heap
is rebuilt when more than half of it is stale, so renewals cannot grow it without bound.
"""

from collections.abc import Iterable, Iterator
from heapq import heapify, heappop, heappush

# The number of stale heap entries that are always tolerated, however small the queue is
_SMALLEST_REBUILD = 1000


class ExpirationQueue[T: (str, int)]:
    """Items ordered by their expiration times.

    Invariants:
      1. Every pair of item and expiration in `_expirations` is in `_heap`.
      2. `len(_heap) <= 2 * len(_expirations) + _SMALLEST_REBUILD`.
    """

    __slots__ = ("_expirations", "_heap")

    def __init__(self) -> None:
        self._expirations: dict[T, int] = {}
        self._heap: list[tuple[int, T]] = []

    def __len__(self) -> int:
        return len(self._expirations)

    def __iter__(self) -> Iterator[T]:
        """Iterate over the items in order of expiration."""
        pairs = sorted([(moment, item) for item, moment in self._expirations.items()])
        return (item for _, item in pairs)

    def expirations(self) -> dict[T, int]:
        return self._expirations.copy()

    def put(self, item: T, expiration: int | None) -> None:
        """Set or replace an item's expiration. If `expiration` is None, remove the item."""
        if expiration is None:
            self._expirations.pop(item, None)
        else:
            self._expirations[item] = expiration
            heappush(self._heap, (expiration, item))
        self._forget_stale()

    def remove_all(self, items: Iterable[T]) -> None:
        """Remove the given items, ignoring those that are not in the queue."""
        expirations = self._expirations
        count = len(expirations)
        for item in filter(expirations.__contains__, items):
            del expirations[item]
        removed = count - len(expirations)
        if removed > max(_SMALLEST_REBUILD, count // 10):
            # Rebuild now. Otherwise, `first` might have to pop all the stale entries one by one,
            # which is ten times slower than rebuilding.
            self._rebuild()
        else:
            self._forget_stale()

    def _forget_stale(self) -> None:
        if len(self._heap) > 2 * len(self._expirations) + _SMALLEST_REBUILD:
            self._rebuild()

    def _rebuild(self) -> None:
        # Free the old entries first, so that the new ones reuse their memory.
        self._heap.clear()
        self._heap = [(moment, item) for item, moment in self._expirations.items()]
        heapify(self._heap)

    def first(self) -> tuple[int, T] | None:
        """Return the earliest expiration and its item, or None."""
        heap, expirations = self._heap, self._expirations
        while heap and expirations.get(heap[0][1]) != heap[0][0]:
            heappop(heap)
        return heap[0] if heap else None

    def check(self) -> None:
        missing = {(moment, item) for item, moment in self._expirations.items()} - set(self._heap)
        assert not missing, f"no heap entry for {sorted(missing)}"
        entries, items = len(self._heap), len(self._expirations)
        assert entries <= 2 * items + _SMALLEST_REBUILD, f"{entries} entries for {items} items"
