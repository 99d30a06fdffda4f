"""Usage counters for one of a member's APIs."""

from typing import NamedTuple


class Activity(NamedTuple):
    """Cumulative read and write counts, and the current number of watches."""

    # Writes applied, regardless of which member received them
    writes: int
    # Reads served by this member since it started
    reads: int
    watches: int
