"""Cluster time: the total time, in nanoseconds, for which the cluster has been able to commit.

The leader stamps each entry with the cluster time. A new leader takes the last timestamp in its log
and adds the time elapsed on its own monotonic clock. As a result, cluster time never runs faster
than real time, and does not depend on wall clocks. It stands still while there is no leader, and
while the leader cannot commit, because no client can renew anything then. It can also stand
still at the start of a term; see `CoreConfig.election_pause_seconds`.
"""

from collections.abc import Callable
from typing import Final

from raft.types import LAST_TIME

# Cluster time stops once entries have been waiting for this long without any of them committing.
PAUSE_SECONDS: Final = 0.5


class ClusterTime:
    """A leader's clock for cluster time.

    Invariants:
      1. The time never decreases, even if `clock` does, and never runs faster than `clock`.
    """

    __slots__ = ("_clock", "_longest_step", "_now", "_read_at", "is_paused", "pause_left")

    def __init__(
        self, last_stamp: int, clock: Callable[[], int], longest_step: int, pause: int = 0
    ) -> None:
        """Start at `last_stamp`, and advance by at most `longest_step` at a time.

        `clock` returns monotonic nanoseconds, of which the first `pause` do not count.
        """
        self._clock = clock
        self._longest_step = longest_step
        self._now = last_stamp
        self._read_at = clock()
        self.is_paused = False
        # The rest of the initial pause, as of the last `advance`
        self.pause_left = pause

    def advance(self) -> int:
        """Add the time elapsed since the last call, and return the cluster time.

        The leader calls this on every tick, so a long gap between calls means that the process was
        suspended. At most `longest_step` of the gap counts. Otherwise, all keys with a TTL could
        expire before their clients, which may have been suspended too, could refresh them.
        """
        moment = self._clock()
        elapsed = max(moment - self._read_at, 0)
        skipped = min(elapsed, self.pause_left)
        self.pause_left -= skipped
        if not self.is_paused:
            step = min(elapsed - skipped, self._longest_step)
            self._now = min(self._now + step, LAST_TIME)
        self._read_at = moment
        return self._now


class TimeBound:
    """An upper bound on the cluster time, which every server derives from its linearizable reads.

    A leader reports its time when it confirms a read. No later leader existed when the read began,
    and cluster time never runs faster than real time. Therefore, no entry that can still commit is
    stamped later than the reported time plus the time since the read began, whoever leads by then.
    """

    __slots__ = ("_asked_at", "_clock", "_offset")

    def __init__(self, clock: Callable[[], int]) -> None:
        self._clock = clock
        # When each unconfirmed read began, by context and in that order
        self._asked_at: dict[int, int] = {}
        # The bound minus `clock`, or None if there is no bound
        self._offset: int | None = None

    def get(self) -> int | None:
        return None if self._offset is None else self._clock() + self._offset

    def ask(self, context: int) -> None:
        self._asked_at.setdefault(context, self._clock())

    def confirm(self, context: int, cluster_time: int) -> None:
        """Record the time that the leader reported for a read, which is 0 if it reported none."""
        if context in self._asked_at:
            self._offset = cluster_time - self._asked_at[context] if cluster_time else None
            # The responses to earlier reads are lost or outdated.
            for asked in list(self._asked_at):
                del self._asked_at[asked]
                if asked == context:
                    break

    def reset(self) -> None:
        """Forget the bound, because a new leader may continue from a much earlier timestamp."""
        self._offset = None
