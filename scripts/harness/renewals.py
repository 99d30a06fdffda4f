"""When the simulations and the fault tests may expect the Python client to renew a lease."""

from typing import Final

_ELECTION_SECONDS: Final = 2.5


def retry_seconds(ttl_seconds: float) -> float:
    """Return for how long before a lease's expiry the client must have tried all members.

    A renewal is due after a quarter of the TTL. If it hangs, it may wait for one election, but it
    must leave half of the TTL, and the time for another election.
    """
    due = 0.75 * ttl_seconds
    return min(due, max(due - _ELECTION_SECONDS, ttl_seconds / 2, _ELECTION_SECONDS))
