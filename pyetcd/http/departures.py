"""Closes the connections of disconnected clients, a batch per event-loop iteration.

Thousands of clients can disconnect at once, for example when their machine restarts. The scheduler
cannot pace the closing, because most of the work happens outside its time slice, after the `close`
call has returned.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from pyetcd.base.step_size import StepSize

# How many connections to close per iteration: a few milliseconds of work, mostly in the kernel
CLOSED_PER_ITERATION: Final[StepSize] = 100


class Departures:
    """The connections that are waiting to be closed.

    Invariants:
    1. While connections are waiting, `_on_iteration` is scheduled for the next iteration.
    """

    def __init__(self, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self._call_soon = call_soon
        # How many connections were closed in this iteration; 0 if `_on_iteration` is not scheduled
        self._closed = 0
        self._waiting: deque[Callable[[], object]] = deque()

    def add(self, close: Callable[[], object]) -> bool:
        """Defer `close` and return True, or return False if the caller may close right away."""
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
            # Reschedule first, so that an exception from one connection does not block the others.
            self._call_soon(self._on_iteration)
        for _ in range(self._closed):
            waiting.popleft()()
