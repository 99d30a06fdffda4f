"""Compares the direct link to a peer with the detour through a relay.

Old unconfirmed frames do not prove that a link is at fault, because a burst of writes or a busy
receiver has the same effect. So the link that is not in use is tested with padding while the other
one carries the messages. Whatever affects both cancels out.

The padding comes in rounds, each twice as large as the one before. A test ends with the first round
that is overdue, so it never queues more than a few seconds' worth on a link.
"""

import math
from typing import Final

from raft.transport.link import Link
from raft.transport.resend import MAX_BACKLOG_BYTES

FIRST_ROUND_BYTES: Final = 32 * 1024
_LAST_ROUND_BYTES: Final = 8 * 1024 * 1024
# A detour must carry this many times as much as the direct link. It must also carry enough to rule
# out that it only benefited from the burst allowance of a rate limit.
_DETOUR_FACTOR: Final = 3
_MIN_DETOUR_BYTES: Final = 128 * 1024


class SpeedTest:
    """One test of `link` against `rival`, which carries the messages."""

    def __init__(self, link: Link, rival: Link, enough_bytes: float = math.inf) -> None:
        """Create a test, which ends early if the link's `peak_bytes` reaches `enough_bytes`."""
        self.link = link
        self.rival = rival
        self.is_finished = False
        self._enough_bytes = enough_bytes
        self._round_bytes = FIRST_ROUND_BYTES
        self._link_start = link.backlog.confirmed_bytes
        self._rival_start = rival.backlog.confirmed_bytes
        self._is_rival_saturated = True
        link.peak_bytes = 0

    def pulse(self) -> None:
        """Send the next round if the last one has arrived, or finish the test."""
        link = self.link
        self._is_rival_saturated &= self.rival.is_overdue
        if link.backlog.unconfirmed_bytes:
            self.is_finished = link.is_overdue
        elif self._round_bytes > _LAST_ROUND_BYTES or link.peak_bytes >= self._enough_bytes:
            self.is_finished = True
        else:
            link.stream.write_padding(self._round_bytes)
            self._round_bytes *= 2

    @property
    def is_much_faster(self) -> bool:
        """Whether the link is so much faster than its rival that a detour is worthwhile."""
        return self._link_bytes >= _MIN_DETOUR_BYTES and self._has_carried(_DETOUR_FACTOR)

    @property
    def is_fast_enough(self) -> bool:
        """Whether the link has carried enough, or is not much slower than its rival."""
        return self.link.peak_bytes >= self._enough_bytes or self._has_carried(1 / 2)

    @property
    def _link_bytes(self) -> int:
        return self.link.backlog.confirmed_bytes - self._link_start

    def _has_carried(self, factor: float) -> bool:
        # A rival that has kept up could have carried more, so its speed is unknown.
        rival_bytes = self.rival.backlog.max_arrived_bytes - self._rival_start
        return self._is_rival_saturated and self._link_bytes >= factor * rival_bytes


def bytes_to_return(stuck_bytes: int, detour_peak_bytes: int) -> int:
    """Return the `peak_bytes` that a direct link must reach before it is used again.

    A link that is too slow looks healthy while it is idle, so it must carry the load that got stuck
    on it, with a margin. It need not be nearly as fast as the detour, however.
    """
    return min(2 * stuck_bytes, detour_peak_bytes // 2, MAX_BACKLOG_BYTES)


class Schedule:
    """Spaces out speed tests by doubling the interval after each one."""

    def __init__(self, first_pulses: int, max_doublings: int) -> None:
        self._first_pulses = first_pulses
        self._max_pulses = first_pulses << max_doublings
        self._interval_pulses = 0
        self._idle_pulses = 0

    @property
    def is_due(self) -> bool:
        return self._idle_pulses >= self._interval_pulses

    def pulse(self) -> None:
        self._idle_pulses += 1
        if self._idle_pulses > 4 * self._max_pulses:
            self.reset()

    def postpone(self) -> None:
        self._idle_pulses = 0
        doubled = max(self._first_pulses, 2 * self._interval_pulses)
        self._interval_pulses = min(doubled, self._max_pulses)

    def reset(self) -> None:
        self._interval_pulses = 0
