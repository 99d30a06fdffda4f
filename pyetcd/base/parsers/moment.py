"""Parses and formats points in time, such as 7:17, 2026-12-24 7:17 or "10 minutes ago"."""

import re
import time
from datetime import UTC, datetime, timedelta
from typing import Final

from pyetcd.base.parsers.units import SECOND, nanoseconds

EXAMPLES: Final = 'a time such as 07:17 or "2026-12-24 07:17", or a duration such as "10m ago"'

_TIME_OF_DAY: Final = re.compile(r"(yesterday )? *(\d{1,2}):(\d\d)(?::(\d\d))?", re.IGNORECASE)
_DATE_WITH_SHORT_HOUR: Final = re.compile(r"(\d{4}-\d\d-\d\d[T ])(\d:.*)")


class _UnclearTime(ValueError):
    """A local time that a daylight saving transition repeats or skips."""


def parse_moment(text: str, now: float | None = None) -> float:
    """Parse a point in the past, and return it as a Unix time.

    Accepts a date with or without a time, a time of day (its most recent occurrence), a duration
    before now, or a Unix time prefixed with @. Times without an offset are in the local time zone.
    Raises ValueError if the time is invalid, ambiguous or in the future.
    """
    now = time.time() if now is None else now
    text = text.strip()
    try:
        moment = _parse(text, now)
        if not moment >= 1:  # This also rejects NaN, and 0, which the API takes to mean "now".
            raise ValueError
    except _UnclearTime as error:
        raise ValueError(f'"{text}" {error}') from None
    except ValueError, OverflowError, OSError:
        raise ValueError(f'invalid time "{text}": expected {EXAMPLES}') from None
    if moment > now:
        raise ValueError(f'"{text}" is in the future: expected {EXAMPLES}')
    return moment


def seconds_ago(text: str) -> float | None:
    """Parse a duration such as "1h30m" or "1.5 days ago" into seconds; return None if invalid."""
    rest = re.sub(r"^[-+]| +ago$", "", text.strip(), flags=re.IGNORECASE)
    if rest == "0":
        return 0.0
    total = nanoseconds(rest)
    return None if total is None else total / SECOND


def show_moment(seconds: float) -> str:
    """Format a Unix time as local time, in a form that `parse_moment` reads back.

    The UTC offset is appended only in the hour that repeats when daylight saving time ends.
    """
    local = _local(seconds).replace(tzinfo=None)
    # Windows cannot convert a local time from the first two days of 1970.
    is_repeated = seconds > 2 * 86_400 and len(_occurrences(local)) > 1
    return show_with_offset(seconds) if is_repeated else local.isoformat(" ")


def show_with_offset(seconds: float) -> str:
    """Format a Unix time as local time with its UTC offset: 2026-12-24 07:17:00+01:00."""
    return _local(seconds).isoformat(" ")


def _local(seconds: float) -> datetime:
    return datetime.fromtimestamp(int(seconds), UTC).astimezone()


def _parse(text: str, now: float) -> float:
    if text.startswith("@"):
        return float(text[1:])
    if (found := _TIME_OF_DAY.fullmatch(text)) is not None:
        hour, minute, second = (int(part or 0) for part in found.groups()[1:])
        today = _local(now).replace(tzinfo=None, hour=hour, minute=minute, second=second)
        if not found[1] and _resolve(today, now, most_recent=True) <= now:
            return _resolve(today, now, most_recent=True)
        return _resolve(today - timedelta(days=1), now, most_recent=not found[1])
    if (ago := seconds_ago(text)) is not None:
        return now - ago
    moment = datetime.fromisoformat(_DATE_WITH_SHORT_HOUR.sub(r"\g<1>0\2", text))
    return moment.timestamp() if moment.tzinfo else _resolve(moment, now, most_recent=False)


def _resolve(local: datetime, now: float, *, most_recent: bool) -> float:
    """Convert a local time to a Unix time, which may be later than `now`.

    Raises _UnclearTime if the clock skipped `local`, or showed it twice and `most_recent` is false.
    """
    past = [moment for moment in _occurrences(local) if moment <= now]
    if len(past) == 1 or (past and most_recent):
        return past[-1]
    if past:
        choices = " or ".join(f'"{show_with_offset(moment)}"' for moment in past)
        raise _UnclearTime(f"is ambiguous because daylight saving time ended: use {choices}")
    if local.timestamp() <= now:
        raise _UnclearTime("does not exist in this time zone because daylight saving time began")
    return local.timestamp()


def _occurrences(local: datetime) -> list[float]:
    """Return the zero, one or two Unix times at which the local clock shows `local`."""
    candidates = sorted({local.replace(fold=fold).timestamp() for fold in (0, 1)})
    shown = local.replace(microsecond=0)
    return [moment for moment in candidates if _local(moment).replace(tzinfo=None) == shown]
