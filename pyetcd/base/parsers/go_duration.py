"""Parses and formats durations in Go's syntax, such as 1h30m or 500ms."""

import re
from typing import Final

from pyetcd.base.parsers import units
from pyetcd.base.parsers.units import SECOND

# An unsigned duration. Go accepts fewer units than `units.nanoseconds` does, and no spaces.
_GO_SYNTAX: Final = re.compile(r"(?:[0-9.]+(?:ns|us|µs|μs|ms|s|m|h))+")


def to_seconds(text: str) -> float:
    """Parse a duration into seconds. Raises ValueError if it is not in Go's syntax."""
    digits = text[1:] if text.startswith(("-", "+")) else text
    if digits == "0":
        return 0.0
    total = units.nanoseconds(digits) if _GO_SYNTAX.fullmatch(digits) else None
    if total is None:
        raise ValueError("expected a number with a unit, such as 10m or 1.5s")
    return (-total if text.startswith("-") else total) / SECOND


def parse_duration(text: str) -> float | None:
    """Convert a duration such as 1m30s or 7d to seconds, or return None if it is invalid."""
    if (total := units.nanoseconds(text)) is not None:
        return total / SECOND
    try:
        return to_seconds(text)
    except ValueError:
        return None


def to_text(nanoseconds: int) -> str:
    """Return a duration in Go's format: "1h2m3.5s", "1.5ms", "0s"."""
    if nanoseconds < 0:
        return f"-{to_text(-nanoseconds)}"
    for unit, scale in (("ns", 1), ("µs", 1_000), ("ms", 1_000_000)):
        if 0 < nanoseconds < scale * 1_000:
            return f"{_fixed(nanoseconds, scale)}{unit}"
    minutes, rest = divmod(nanoseconds, 60 * SECOND)
    text = f"{_fixed(rest, SECOND)}s"
    if minutes >= 60:
        return f"{minutes // 60}h{minutes % 60}m{text}"
    return f"{minutes}m{text}" if minutes else text


def _fixed(value: int, scale: int) -> str:
    """Format value / scale as an exact decimal, without trailing zeros."""
    whole, rest = divmod(value, scale)
    digits = len(str(scale)) - 1
    return f"{whole}.{rest:0{digits}d}".rstrip("0").rstrip(".") if rest else str(whole)
