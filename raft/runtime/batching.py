"""Decides how many event-loop iterations a batch waits for more proposals.

Each batch costs one disk write and one message per follower, regardless of its size. With many
concurrent clients, waiting a few iterations makes batches several times larger.
"""

from typing import Final

MAX_ITERATIONS: Final = 5


class Batcher:
    """Counts the proposals in the current batch.

    Invariants:
      1. A batch waits for at most MAX_ITERATIONS iterations.
      2. A batch of one proposal does not wait if the previous batch also had only one. That pattern
         suggests a lone client, which sends nothing more until it has a response.
    """

    __slots__ = ("_count", "_iterations", "_last_count", "_seen")

    def __init__(self) -> None:
        self._count = 0
        self._last_count = 0
        # The size of this batch one iteration ago.
        self._seen = 0
        self._iterations = 0

    def add(self) -> None:
        self._count += 1

    def wait(self) -> bool:
        """Return whether the batch should wait another iteration. Call once per iteration."""
        count = self._count
        if self._iterations:
            has_grown = count > self._seen
        else:
            has_grown = count > 1 or (count == 1 and self._last_count > 1)
        if has_grown and self._iterations < MAX_ITERATIONS:
            self._seen = count
            self._iterations += 1
            return True
        if count:
            self._last_count = count
        self._count = self._seen = self._iterations = 0
        return False
