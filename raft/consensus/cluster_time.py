"""Cluster time: the total time, in nanoseconds, for which the cluster has had a leader.

The leader stamps each entry with the cluster time. A new leader takes the last timestamp in its log
and adds the time elapsed on its own monotonic clock. As a result, cluster time never runs faster
than real time, does not depend on wall clocks, and stands still while there is no leader.
"""

from collections.abc import Callable

from raft.types import LAST_TIME


class ClusterTime:
    """A leader's clock for cluster time.

    Invariants:
      1. The time never decreases, even if `clock` does, and never runs faster than `clock`.
    """

    __slots__ = ("_clock", "_longest_step", "_now", "_read_at")

    def __init__(self, last_stamp: int, clock: Callable[[], int], longest_step: int) -> None:
        """Start at `last_stamp`, and advance by at most `longest_step` at a time.

        `clock` returns monotonic nanoseconds.
        """
        self._clock = clock
        self._longest_step = longest_step
        self._now = last_stamp
        self._read_at = clock()

    def advance(self) -> int:
        """Add the time elapsed since the last call, and return the cluster time.

        The leader calls this on every tick, so a long gap between calls means that the process was
        suspended. At most `longest_step` of the gap counts. Otherwise, all keys with a TTL could
        expire before their clients, which may have been suspended too, could refresh them.
        """
        moment = self._clock()
        step = min(max(moment - self._read_at, 0), self._longest_step)
        self._now = min(self._now + step, LAST_TIME)
        self._read_at = moment
        return self._now
