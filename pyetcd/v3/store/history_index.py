"""Finds a watcher's changes in the history without examining those of other keys.

The history is divided into blocks. The first watcher that needs a block sorts it by key, and all
later ones search the result, whatever their range. So writes do no work for the index, and it takes
two bytes for each change that a watcher has had to skip.
"""

from array import array
from bisect import bisect_left
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.v3.store.bulk_deletion import read_changes
from pyetcd.v3.store.version import Version
from pyetcd.v3.store.watch import RangeWatcher

# The number of changes in a block (about 1 ms to sort). An offset must fit in two bytes.
_BLOCK_CHANGES: Final[StepSize] = 4096
# The number of blocks that a step searches (about 0.1 ms of work)
_SEARCHED_BLOCKS: Final[StepSize] = 32
# A block is not sorted for a watcher that needs at most 1/16 of it.
_SCANNED_PART: Final = 16


def _change_at(versions: list[Version], index: int) -> Version:
    change = versions[index]
    return read_changes(versions, index, index + 1)[0] if change.is_deletion else change


class _Block:
    """The order by key of the changes from position `start` to just before `end`."""

    def __init__(self, changes: list[Version], start: int) -> None:
        keys = [change.key for change in changes]
        self.start = start
        self.end = start + len(keys)
        self._offsets = array("H", sorted(range(len(keys)), key=keys.__getitem__))

    def search(self, watcher: RangeWatcher, versions: list[Version], base: int) -> list[int]:
        """Return the sorted offsets of a watcher's changes, which count from `versions[base]`."""

        def key_at(offset: int) -> bytes:
            return _change_at(versions, base + offset).key

        def is_beyond(offset: int) -> bool:
            return not watcher.matches(key_at(offset))

        offsets = self._offsets
        first: int = bisect_left(offsets, watcher.key, key=key_at)
        if first == len(offsets) or is_beyond(offsets[first]):
            return []
        return sorted(offsets[first : bisect_left(offsets, True, first, key=is_beyond)])


class HistoryIndex:
    """An index by key for the list of changes in a `History`.

    Invariants:
    1. No block covers a discarded change.
    """

    def __init__(self, versions: list[Version]) -> None:
        self._versions = versions
        # The sorted blocks by number. The oldest and the newest may be incomplete.
        self._blocks: dict[int, _Block] = {}
        # The position of the oldest change that has not been discarded
        self._first = 0

    def search(
        self, watcher: RangeWatcher, start: int, stop: int, removed: int, limit: int
    ) -> tuple[list[Version], int]:
        """Return up to `limit` of a watcher's changes, and the list index at which to continue.

        The search runs from index `start` to at most `stop`, and sorts at most one block. A change
        has the position of its index plus `removed`.
        """
        versions, has_sorted = self._versions, False
        found: list[Version] = []
        for _ in range(_SEARCHED_BLOCKS):
            if start == stop or len(found) == limit:
                break
            number = (removed + start) // _BLOCK_CHANGES
            end = min((number + 1) * _BLOCK_CHANGES - removed, stop)
            block = self._blocks.get(number)
            if block is not None and removed + start >= block.end:
                block = None  # It was the newest one, and has grown since.
            if block is None and _SCANNED_PART * (end - start) > _BLOCK_CHANGES:
                if has_sorted:
                    break
                block, has_sorted = self._sort(number, removed), True
            room = limit - len(found)
            if block is None:
                end = min(end, start + room)
                found += watcher.select(read_changes(versions, start, end))
            else:
                base, end = block.start - removed, min(end, block.end - removed)
                offsets = block.search(watcher, versions, base)
                offsets = offsets[bisect_left(offsets, start - base) :]
                if len(offsets) > room:
                    end = min(end, base + offsets[room])
                places = [base + at for at in offsets[:room] if base + at < end]
                found += [_change_at(versions, place) for place in places]
            start = end
        return found, start

    def _sort(self, number: int, removed: int) -> _Block:
        start, end = max(number * _BLOCK_CHANGES, self._first), (number + 1) * _BLOCK_CHANGES
        block = _Block(read_changes(self._versions, start - removed, end - removed), start)
        self._blocks[number] = block
        return block

    def forget_before(self, position: int) -> None:
        """Drop the blocks that cover a change before a position."""
        for number in range(self._first // _BLOCK_CHANGES, (position - 1) // _BLOCK_CHANGES + 1):
            self._blocks.pop(number, None)
        self._first = position

    def check(self) -> None:
        for block in self._blocks.values():
            assert block.start >= self._first, "the index covers a discarded change"
