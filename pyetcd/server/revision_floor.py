"""Chooses the first revision of a branch, above all that earlier branches can have issued.

A restore or `--force-new-cluster` cannot see the revisions that were lost. The floor therefore
comes from the clock, and rises faster than a cluster can write. As long as every branch starts at
the floor, no revision is ever ahead of it. A safety margin above the floor would break that rule
for the next branch, so one is added only if the clock is wrong.
"""

from typing import Final

# The margin above the highest known revision, for writes that left no evidence. It covers 1500
# revisions a second for a week.
SKIPPED_REVISIONS: Final = 1_000_000_000
# A higher rate would soon exceed the 14 digits that Lua clients print exactly.
REVISIONS_PER_SECOND: Final = 100_000
# The floor counts from 2025-01-01 (UTC). Members of all releases must agree on this and the rate.
_EPOCH_NANOSECONDS: Final = 1_735_689_600 * 1_000_000_000
# A clock that gives a higher floor is centuries ahead. Ignoring it keeps revisions well below 2^53,
# where JSON clients lose precision.
MAX_FLOOR: Final = 1 << 52


def floor_at(unix_nanoseconds: int) -> int:
    """Return the floor for a wall clock reading, or 0 if the reading cannot be right."""
    floor = (unix_nanoseconds - _EPOCH_NANOSECONDS) // (1_000_000_000 // REVISIONS_PER_SECOND)
    return floor if 0 < floor <= MAX_FLOOR else 0
