"""A sorted list with bulk reading, insertion and removal of adjacent keys.

Do not compile this module, because a compiled class cannot extend `SortedList`.
"""

from bisect import bisect_left, bisect_right
from typing import Final

from sortedcontainers import SortedList

# One binary search costs about as much as scanning this many items.
_SEARCH: Final = 16


class SortedKeys(SortedList):  # type: ignore[misc]
    """Extends `SortedList` with bulk operations that avoid handling items one at a time.

    `SortedList` stores its items in the sublists `_lists`, and the last item of each in `_maxes`.
    If `_index` is cleared, it is rebuilt on demand.
    """

    def first(self, key: bytes, range_end: bytes, limit: int) -> list[bytes]:
        """Return up to `limit` keys from the start of a range.

        Slicing is faster than iterating, because the processor fetches many keys at once.
        """
        found: list[bytes] = []
        for at in range(bisect_left(self._maxes, key), len(self._lists)):
            part = self._lists[at]
            start = bisect_left(part, key)
            end = len(part) if range_end == b"\0" else bisect_left(part, range_end)
            found += part[start : min(end, start + limit - len(found))]
            if end < len(part) or len(found) == limit:
                break
        return found

    def remove_all(self, items: list[bytes]) -> None:
        """Remove the given items, which must be sorted but need not be adjacent."""
        lists, maxes, half = self._lists, self._maxes, self._load // 2
        # Include one extra sublist at each end, because short sublists merge with a neighbour.
        start = at = max(0, bisect_left(maxes, items[0]) - 1)
        kept: list[list[bytes]] = []
        position = 0
        while position < len(items) or (at < len(lists) and kept and len(kept[-1]) < half):
            part = lists[at]
            end = bisect_right(items, maxes[at], position)
            _remove(part, items[position:end])
            position = end
            at += 1
            if kept and min(len(kept[-1]), len(part)) < half:
                kept[-1] += part
                if len(kept[-1]) > 2 * self._load:
                    kept.append(kept[-1][self._load :])
                    del kept[-2][self._load :]
            elif part:
                kept.append(part)
        lists[start:at] = kept
        maxes[start:at] = [part[-1] for part in kept]
        self._len -= len(items)
        del self._index[:]

    def add_neighbours(self, items: list[bytes]) -> None:
        """Add up to a few hundred sorted items. Fast if no existing item lies between them."""
        lists, maxes = self._lists, self._maxes
        at = bisect_left(maxes, items[0])
        if at < len(lists):
            position = bisect_left(lists[at], items[0])
            has_others = lists[at][position] < items[-1]
        else:
            at -= 1
            position = len(lists[at]) if lists else 0
            has_others = not lists
        if has_others:
            self.update(items)
            return
        lists[at][position:position] = items
        maxes[at] = lists[at][-1]
        self._len += len(items)
        del self._index[:]
        self._expand(at)


def _remove(part: list[bytes], items: list[bytes]) -> None:
    if len(items) == len(part):
        part.clear()
    elif _SEARCH * len(items) < len(part):
        for item in items:
            del part[bisect_left(part, item)]
    else:
        removed = set(items)
        part[:] = [item for item in part if item not in removed]
