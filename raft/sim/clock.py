"""Virtual time, which jumps from one event to the next."""

import heapq
from collections.abc import Callable

Action = Callable[[], None]

SECOND = 1_000_000
MILLISECOND = 1_000
# The number of nanoseconds in one unit of virtual time (a microsecond).
NANOSECONDS = 1_000


class Clock:
    """Runs actions in time order, breaking ties by the order in which they were scheduled."""

    __slots__ = ("_count", "_queue", "now")

    def __init__(self) -> None:
        # Microseconds since the start of the run.
        self.now = 0
        self._count = 0
        self._queue: list[tuple[int, int, Action]] = []

    def after(self, delay: int, action: Action) -> None:
        """Run `action` in `delay` microseconds."""
        assert delay >= 0, f"{delay} microseconds from now"
        self._count += 1
        heapq.heappush(self._queue, (self.now + delay, self._count, action))

    def run_until(self, time: int) -> None:
        queue, pop = self._queue, heapq.heappop
        while queue and queue[0][0] <= time:
            self.now, _, action = pop(queue)
            action()
        self.now = max(self.now, time)
