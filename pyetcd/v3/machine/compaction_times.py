"""Measures how long compactions take, for `/metrics`."""

from collections.abc import Callable
from typing import Final

from raft import Durations

# In seconds, as in etcd: from 0.5 ms, 1 ms and 100 ms
_INDEX_BOUNDS: Final = tuple(2**step / 2000 for step in range(14))
_STEP_BOUNDS: Final = _INDEX_BOUNDS[1:]
_TOTAL_BOUNDS: Final = tuple(2**step / 10 for step in range(14))


class CompactionTimes:
    """The durations of compactions and of their steps, each of which holds up all requests."""

    def __init__(
        self, clock: Callable[[], float] = float, wall_clock: Callable[[], int] = int
    ) -> None:
        """`clock` returns seconds, and `wall_clock` nanoseconds since the epoch.

        The defaults always return 0, because the replicated state must not depend on a clock.
        """
        self.clock = clock
        self._wall_clock = wall_clock
        # The same steps in the buckets of two metrics
        self.index_steps = Durations(_INDEX_BOUNDS)
        self.steps = Durations(_STEP_BOUNDS)
        self.totals = Durations(_TOTAL_BOUNDS)
        # Seconds since the epoch; 0 before the first end of a compaction
        self.last_at = 0
        # By `clock`; None while no compaction runs
        self._began_at: float | None = None

    def add_step(self, began_at: float, *, is_last: bool) -> None:
        """Add a step that ends at this moment."""
        now = self.clock()
        self.index_steps.add(now - began_at)
        self.steps.add(now - began_at)
        if self._began_at is None:
            self._began_at = began_at
        if is_last:
            self.totals.add(now - self._began_at)
            self._began_at = None
            self.last_at = self._wall_clock() // 1_000_000_000
