"""Measures how long disk writes and log entries have been waiting.

Heartbeats bypass the disk, so they cannot show whether a server is still able to write entries.
These measurements are only used for monitoring and for choosing the next leader. Safety never
depends on them.
"""

from typing import Final

# A disk is considered stalled if one write takes longer than this. At that latency, requests start
# to time out, because each entry waits for two writes: the one in progress, and then its own.
STALL_SECONDS: Final = 3.0
# An entry is overdue if it takes longer than this to become durable or committed. The limit allows
# for two slow writes.
OVERDUE_SECONDS: Final = 2 * STALL_SECONDS
# Health checks and `CoreConfig.probe_disk` only probe a disk that has been idle for this long.
PROBE_SECONDS: Final = 1.0


class Lag:
    """Counts the ticks that an index, such as the commit index, takes to catch up with the log."""

    __slots__ = ("_previous_ticks", "_target_index", "_waited_ticks")

    def __init__(self) -> None:
        self._target_index = 0
        self._waited_ticks = 0
        self._previous_ticks = 0

    @property
    def ticks(self) -> int:
        """The longer of the current and previous wait, so that a steady lag never reads as 0."""
        return max(self._waited_ticks, self._previous_ticks)

    def tick(self, raft_index: int, last_index: int) -> None:
        """Advance the clock by one tick, given the tracked index and the current end of the log."""
        if raft_index >= min(self._target_index, last_index):
            self._previous_ticks, self._waited_ticks = self._waited_ticks, 0
            self._target_index = last_index
        else:
            self._waited_ticks += 1
