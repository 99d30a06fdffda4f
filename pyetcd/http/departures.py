"""Closes the connections of clients that have left, some in each event-loop iteration.

Thousands of clients can leave at the same time, for example when their machine restarts. This is no
work for the scheduler, because most of the time passes after the call that closes a connection.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from pyetcd.step_size import StepSize

# A few milliseconds of work, most of it in the kernel
CLOSED_PER_ITERATION: Final[StepSize] = 100


class Departures:
    """The connections that wait to be closed.

    Invariants:
      1. While connections wait, `_on_iteration` is called in the next event-loop iteration.
    """

    def __init__(self, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self._call_soon = call_soon
        # How many connections were closed in this iteration; 0 if `_on_iteration` is not scheduled
        self._closed = 0
        self._waiting: deque[Callable[[], object]] = deque()

    def add(self, close: Callable[[], object]) -> bool:
        """Return True if `close` is going to be called, or False if the caller can close now."""
        if not self._closed:
            self._call_soon(self._on_iteration)
        elif self._closed >= CLOSED_PER_ITERATION:
            self._waiting.append(close)
            return True
        self._closed += 1
        return False

    def _on_iteration(self) -> None:
        waiting = self._waiting
        self._closed = min(len(waiting), CLOSED_PER_ITERATION)
        if self._closed:
            # First, so that a connection that cannot be closed does not stop the others.
            self._call_soon(self._on_iteration)
        for _ in range(self._closed):
            waiting.popleft()()
