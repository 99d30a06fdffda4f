"""The wall clocks of successive leaders, and which of them can be trusted.

Cluster time never runs faster than real time, so the offset (Unix time minus cluster time) can only
grow. If the offset shrinks from one clock to a later one, one of the two clocks is wrong, and the
log does not show which. Revisions written under an untrusted clock therefore get no timestamp.
"""

from collections.abc import Sequence
from math import inf
from typing import Final, NamedTuple

SECOND: Final = 1_000_000_000
# How far the clocks of two members may differ before they count as contradicting each other
MAX_SKEW_SECONDS: Final = 5
_MAX_SKEW: Final = MAX_SKEW_SECONDS * SECOND


class Clock(NamedTuple):
    """Converts cluster time to Unix time for all revisions after `revision`."""

    revision: int
    # Unix time minus cluster time, in nanoseconds
    offset: int
    # The Unix time of `revision`. Used as a lower bound to keep times monotonic under small skew.
    earliest: int

    def unix_time(self, cluster_second: int) -> int:
        """Convert a cluster time in seconds to Unix time."""
        time = cluster_second + self.offset // SECOND
        return self.earliest if 0 < self.earliest - time <= MAX_SKEW_SECONDS + 1 else time


def trusted(clocks: Sequence[Clock]) -> list[bool]:
    """Return whether each clock's timestamps can be trusted. Clocks are ordered oldest first.

    A clock that is too far ahead of the latest clock is not trusted, because its timestamps could
    appear to be in the future. If two other clocks contradict each other, neither is trusted.
    """
    limit = clocks[-1].offset + _MAX_SKEW if clocks else 0
    result = [clock.offset <= limit for clock in clocks]
    plausible = [(index, clock.offset) for index, clock in enumerate(clocks) if result[index]]
    highest, lowest = -inf, inf
    for index, offset in plausible:
        result[index] &= offset >= highest - _MAX_SKEW
        highest = max(highest, offset)
    for index, offset in reversed(plausible):
        result[index] &= offset <= lowest + _MAX_SKEW
        lowest = min(lowest, offset)
    return result
