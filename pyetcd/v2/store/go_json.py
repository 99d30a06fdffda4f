"""Formats times as Go's JSON encoder does."""

from datetime import UTC, datetime, timedelta
from functools import lru_cache

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_NANOSECONDS = 1_000_000_000


def time_text(time: int) -> str:
    """Format nanoseconds since the epoch as RFC 3339 in UTC, without trailing zeros."""
    seconds, fraction = divmod(time, _NANOSECONDS)
    moment = _second_text(seconds)
    if fraction == 0:
        return moment + "Z"
    return f"{moment}.{fraction:09d}".rstrip("0") + "Z"


# Cached, because many keys are written in the same second with the same TTL.
@lru_cache(maxsize=256)
def _second_text(seconds: int) -> str:
    return (_EPOCH + timedelta(seconds=seconds)).isoformat()[:19]


def ttl_seconds(expiration: int, now: int) -> int:
    """Return the seconds until `expiration`, rounded up. The result can be negative."""
    return -((now - expiration) // _NANOSECONDS)
