"""Measures how long compactions take, for `/metrics`."""

from collections.abc import Callable
from typing import Final

from raft import Durations

# Histogram bucket bounds in seconds. As in etcd, they start at 0.5 ms, 1 ms and 100 ms.
_INDEX_BOUNDS: Final = tuple(2**step / 2000 for step in range(14))
_STEP_BOUNDS: Final = _INDEX_BOUNDS[1:]
_TOTAL_BOUNDS: Final = tuple(2**step / 10 for step in range(14))


class CompactionTimes:
    """Histograms of how long compactions take, and of how long each step blocks all requests."""

    def __init__(
        self, clock: Callable[[], float] = float, wall_clock: Callable[[], int] = int
    ) -> None:
        """Create empty histograms.

        `clock` returns seconds, and `wall_clock` returns nanoseconds since the epoch. Both default
        to a constant 0, because the replicated state must not depend on a clock.
        """
        self.clock = clock
        self._wall_clock = wall_clock
        # Both histograms record the same steps, but with different buckets.
        self.index_steps = Durations(_INDEX_BOUNDS)
        self.steps = Durations(_STEP_BOUNDS)
        self.totals = Durations(_TOTAL_BOUNDS)
        # Unix time at which the last compaction finished, or 0 if none has
        self.last_at = 0
        # When the current compaction started according to `clock`, or None if none is running
        self._began_at: float | None = None

    def add_step(self, began_at: float, *, is_last: bool) -> None:
        """Record a compaction step that has just finished."""
        now = self.clock()
        self.index_steps.add(now - began_at)
        self.steps.add(now - began_at)
        if self._began_at is None:
            self._began_at = began_at
        if is_last:
            self.totals.add(now - self._began_at)
            self._began_at = None
            self.last_at = self._wall_clock() // 1_000_000_000
