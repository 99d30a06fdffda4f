"""Flushes streamed messages to their sockets, a few connections per event-loop iteration.

One change can produce watch events for hundreds of connections, and each write is a system call.
Spreading the writes out lets other requests run in between. It also batches events: those produced
while a connection is waiting go out in the same write.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from pyetcd.base.step_size import StepSize

# How many connections to flush per iteration: about a tenth of a millisecond of work
FLUSHED_PER_ITERATION: Final[StepSize] = 8
# How long a flush may wait before it bypasses FLUSHED_PER_ITERATION. Without this deadline, the
# queue would drain too slowly when the event loop is busy.
MAX_DELAY_SECONDS: Final = 0.005


class Flushes:
    """The queue of connections that are waiting to be flushed.

    Invariants:
    1. While connections are waiting, `_on_iteration` is scheduled for the next iteration.
    """

    def __init__(
        self, call_soon: Callable[[Callable[[], None]], object], clock: Callable[[], float]
    ) -> None:
        self._call_soon = call_soon
        self._clock = clock
        # Pairs of a deadline and the callback that flushes a connection
        self._waiting: deque[tuple[float, Callable[[], None]]] = deque()
        self._is_scheduled = False

    def add(self, flush: Callable[[], None]) -> None:
        """Queue `flush` to be called in an upcoming event-loop iteration."""
        self._waiting.append((self._clock() + MAX_DELAY_SECONDS, flush))
        self._schedule()

    def _schedule(self) -> None:
        if self._waiting and not self._is_scheduled:
            self._is_scheduled = True
            self._call_soon(self._on_iteration)

    def _on_iteration(self) -> None:
        waiting, now = self._waiting, self._clock()
        count = 0
        try:
            while waiting and (count < FLUSHED_PER_ITERATION or waiting[0][0] <= now):
                count += 1
                waiting.popleft()[1]()
        finally:
            # Reschedule even after an exception, so that one connection cannot block the others.
            self._is_scheduled = False
            self._schedule()
