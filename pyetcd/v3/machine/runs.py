"""Run-length encoding for per-revision numbers, which rarely change between revisions."""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate, pairwise
from operator import itemgetter
from typing import Final, TypeAlias

from pyetcd.base.step_size import StepSize

# A batch of runs as two delta-encoded lists: their starting revisions and their numbers
Page: TypeAlias = tuple[list[int], list[int]]

# The number of runs encoded per step (about 1 ms of work)
_PAGE_RUNS: Final[StepSize] = 10_000
# The largest revision offset that `Runs` can store, because its arrays hold 32-bit integers
MAX_DISTANCE: Final = 2**32 - 1
# Closes the runs before a jump, so that their last number is not applied to later revisions
_NONE: Final = -1


class Runs:
    """Maps revisions to numbers, using 8 bytes per run of revisions that share a number.

    Invariants:
      1. Revisions increase, and adjacent runs have different numbers.
      2. The arrays are only appended to or replaced, so existing captures stay valid.
    """

    __slots__ = ("_first", "_numbers", "_revisions", "earlier", "last")

    def __init__(self) -> None:
        # `_revisions` holds offsets from this base revision.
        self._first = 0
        self._revisions = array("I")
        self._numbers = array("I")
        # The (revision, number) runs before the last jump, which are too far back for the arrays
        self.earlier: list[tuple[int, int]] = []
        # The number assigned to the latest run, or -1 if there are no runs
        self.last = -1

    def __len__(self) -> int:
        return len(self._revisions)

    def jump_to(self, revision: int, *, keep: int) -> Runs:
        """Return runs that can continue at a distant `revision`, with the last `keep` of these."""
        runs = zip(self._revisions[-keep:], self._numbers[-keep:], strict=True)
        closed = [(self._first + distance, number) for distance, number in runs]
        jumped = Runs()
        jumped.earlier = [*self.earlier, *closed, (revision, _NONE)][-keep:]
        return jumped

    def add(self, revision: int, number: int) -> None:
        """Assign `number` to `revision` and all later revisions."""
        if number == self.last:
            return
        if not self._revisions:
            self._first = revision
        while revision - self._first > MAX_DISTANCE:
            self._forget_half()
        self._revisions.append(revision - self._first)
        self._numbers.append(number)
        self.last = number

    def shift_from(self, revision: int, amount: int) -> None:
        """Add `amount` to the numbers of `revision` and all later revisions, stopping at zero."""
        distance, start = revision - self._first, self.count_before(revision)
        moved = zip(self._revisions[start:], self._numbers[start:], strict=True)
        runs = [(max(self._first + offset, revision), number) for offset, number in moved]
        kept = bisect_left(self._revisions, distance)
        self._revisions, self._numbers = self._revisions[:kept], self._numbers[:kept]
        self.last = self._numbers[-1] if kept else -1
        for first, number in runs:
            self.add(first, max(number + amount, 0))

    def _forget_half(self) -> None:
        start = (len(self._revisions) + 1) // 2
        kept = [self._first + distance for distance in self._revisions[start:]]
        self._first = kept[0] if kept else self._first + MAX_DISTANCE
        self._revisions = array("I", [revision - self._first for revision in kept])
        self._numbers = self._numbers[start:]

    def at(self, revision: int) -> int | None:
        """Return the number assigned to a revision, or None if it precedes the first run."""
        position = bisect_right(self._revisions, revision - self._first) - 1
        if position >= 0:
            return self._numbers[position]
        position = bisect_right(self.earlier, revision, key=itemgetter(0)) - 1
        number = _NONE if position < 0 else self.earlier[position][1]
        return None if number == _NONE else number

    def newest_with(self, number: int) -> int:
        """Return the first revision of the last run whose number is at most `number`, or 0.

        Where the numbers decrease, it may find an earlier such run instead.
        """
        position = bisect_right(self._numbers, number) - 1
        return 0 if position < 0 else self._first + self._revisions[position]

    def count_before(self, revision: int) -> int:
        """Return how many runs end before a revision."""
        return max(bisect_right(self._revisions, revision - self._first) - 1, 0)

    def drop_before(self, revision: int, *, keep: int) -> None:
        """Drop the runs that end before `revision`, except for the newest `keep` of them."""
        if (dropped := self.count_before(revision) - keep) > 0:
            self._revisions = self._revisions[dropped:]
            self._numbers = self._numbers[dropped:]

    def renumber(self) -> list[int]:
        """Replace each number with its rank, and return the old numbers indexed by rank."""
        old = sorted(set(self._numbers))
        places = {number: place for place, number in enumerate(old)}
        self._numbers = array("I", [places[number] for number in self._numbers])
        self.last = self._numbers[-1] if self._numbers else -1
        return old

    def capture(self) -> Iterator[Page]:
        return _pages(self._first, self._revisions, self._numbers, len(self._revisions))

    def restore(self, page: Sequence[Sequence[int]]) -> int:
        """Append a captured page and return its highest number. Raises ValueError if invalid."""
        steps, differences = page
        try:
            if len(steps) != len(differences) or min(steps, default=1) < 1:
                raise ValueError("invalid revision metadata: incomplete or out of order")
            revision = self._first + self._revisions[-1] if self._revisions else 0
            number = max(self.last, 0)
            revisions = accumulate(steps, initial=revision)
            numbers = accumulate(differences, initial=number)
            runs = [*zip(revisions, numbers, strict=True)][1:]
            if runs and not self._revisions:
                self._first = runs[0][0]
            self._revisions.extend([revision - self._first for revision, _ in runs])
            self._numbers.extend([number for _, number in runs])
        except (TypeError, OverflowError) as error:
            raise ValueError(f"invalid revision metadata: {error}") from None
        if not runs:
            return -1
        self.last = self._numbers[-1]
        return max(number for _, number in runs)


def _pages(first: int, revisions: array[int], numbers: array[int], end: int) -> Iterator[Page]:
    for start in range(0, end, _PAGE_RUNS):
        stop = min(start + _PAGE_RUNS, end)
        if start:
            steps = revisions[start - 1 : stop]
            page = numbers[start - 1 : stop]
        else:
            steps = array("q", [-first, *revisions[:stop]])
            page = array("q", [0, *numbers[:stop]])
        yield (
            [after - before for before, after in pairwise(steps)],
            [b - a for a, b in pairwise(page)],
        )
