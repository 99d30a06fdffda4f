"""Records the most recent leader changes and their reasons."""

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

MAX_REMEMBERED: Final = 20

FIRST: Final = "this member has started"
UNREACHABLE: Final = "the last leader was not reachable"
REPLACED: Final = "the last leader has handed over, or was too slow"


class LeaderChange(NamedTuple):
    """The start of a leader's tenure, as observed by one member."""

    # When the change was observed, in nanoseconds since the epoch
    at: int
    term: int
    leader: int
    # How long the member had no leader; 0 for the first leader that it sees after startup
    seconds_without: float
    reason: str


class LeaderChanges:
    def __init__(
        self,
        is_reachable: Callable[[int], bool],
        wall_clock: Callable[[], int],
        now: Callable[[], float],
    ) -> None:
        # The most recent changes, oldest first
        self.latest: deque[LeaderChange] = deque(maxlen=MAX_REMEMBERED)
        self._is_reachable = is_reachable
        self._wall_clock = wall_clock
        self._now = now
        # When the last leader was lost, or None while there is a leader
        self._lost_at: float | None = now()
        self._reason = FIRST

    def note(self, term: int, leader: int) -> None:
        """Record the current leader, or 0 if there is none."""
        last = self.latest[-1].leader if self.latest else 0
        if last and self._lost_at is None and leader != last:
            self._reason = REPLACED if self._is_reachable(last) else UNREACHABLE
        if not leader:
            self._lost_at = self._now() if self._lost_at is None else self._lost_at
            return
        # A member that was partitioned may rediscover the same leader, which is not a change.
        if not last or (term, leader) != (self.latest[-1].term, last):
            without = self._now() - self._lost_at if last and self._lost_at is not None else 0.0
            change = LeaderChange(self._wall_clock(), term, leader, without, self._reason)
            self.latest.append(change)
        self._lost_at = None
