"""Histograms of durations, for metrics.

One thread adds measurements, and other threads may read at any time. A reader may see a measurement
in `counts` before it is included in `total_seconds`.
"""

from bisect import bisect_left
from collections import deque
from dataclasses import dataclass, field
from typing import Final

# The upper bounds of the buckets, from 1 ms to 8 s. etcd dashboards expect exactly these bounds.
BOUNDS: Final = tuple(0.001 * 2**step for step in range(14))
_LATEST_WRITES: Final = 5


class Durations:
    """A histogram of durations.

    `counts[i]` is the number of durations up to `bounds[i]` and above the previous bound. The last
    count is for durations above all bounds.
    """

    __slots__ = ("bounds", "counts", "total_seconds")

    def __init__(self, bounds: tuple[float, ...] = BOUNDS) -> None:
        """Create a histogram. `bounds` are the buckets' upper bounds in seconds, ascending."""
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.total_seconds = 0.0

    def add(self, seconds: float) -> None:
        self.counts[bisect_left(self.bounds, seconds)] += 1
        self.total_seconds += seconds


@dataclass(slots=True)
class DiskDurations:
    """Latency histograms for disk operations, and the number of bytes written."""

    # The time it takes for a log write to become durable.
    writes: Durations = field(default_factory=Durations)
    # The total time to save a snapshot, and the part of it spent encoding the state.
    snapshots: Durations = field(default_factory=Durations)
    encodings: Durations = field(default_factory=Durations)
    # The time it takes to make a fully written snapshot durable.
    commits: Durations = field(default_factory=Durations)
    # The total size of the entries written to the log.
    written_bytes: int = 0
    _latest_writes: deque[float] = field(default_factory=deque)

    def add_write(self, seconds: float) -> None:
        self.writes.add(seconds)
        self._latest_writes.append(seconds)
        if len(self._latest_writes) > _LATEST_WRITES:
            self._latest_writes.popleft()

    @property
    def write_seconds(self) -> float:
        """The median latency of the last five writes. Using the median filters out spikes."""
        longest = sorted(self._latest_writes.copy(), reverse=True)
        return longest[_LATEST_WRITES // 2] if len(longest) > _LATEST_WRITES // 2 else 0.0
