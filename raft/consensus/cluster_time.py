"""Cluster time: the nanoseconds for which the cluster has had a leader.

The leader stamps each entry with the cluster time. It continues from the last stamp in its log, and
adds the time that its own monotonic clock has measured since then. So cluster time never runs
faster than real time, and it does not depend on wall clocks. It stands still while there is no
leader.
"""

from collections.abc import Callable

from raft.types import LAST_TIME


class ClusterTime:
    """The cluster time of one leader.

    Invariants:
      1. It never decreases, even if the clock does, and never advances by more than the clock.
    """

    __slots__ = ("_clock", "_longest_step", "_now", "_read_at")

    def __init__(self, last_stamp: int, clock: Callable[[], int], longest_step: int) -> None:
        """`clock` counts monotonic nanoseconds. One `advance` adds at most `longest_step`."""
        self._clock = clock
        self._longest_step = longest_step
        self._now = last_stamp
        self._read_at = clock()

    def advance(self) -> int:
        """Add the time since the last call, and return the cluster time.

        The leader calls this at every tick, so a longer gap means that its process was suspended.
        Only a part of that gap counts. Otherwise all keys with a TTL could expire at once, before
        their clients, which may have been suspended too, can refresh them.
        """
        moment = self._clock()
        step = min(max(moment - self._read_at, 0), self._longest_step)
        self._now = min(self._now + step, LAST_TIME)
        self._read_at = moment
        return self._now
