"""Reads and writes durations as Go does, such as 1h30m or 500ms."""

import re
from typing import Final

# A number and its unit. The digits are limited to what a float can represent.
_PART: Final = re.compile(r"([0-9]{1,15}\.?[0-9]{0,15}|\.[0-9]{1,15})(ns|us|µs|μs|ms|s|m|h)")
_SECOND: Final = 1_000_000_000
_UNIT_SECONDS: Final = {
    "ns": 1e-9,
    "us": 1e-6,
    "µs": 1e-6,  # the micro sign
    "μs": 1e-6,  # the Greek letter
    "ms": 1e-3,
    "s": 1.0,
    "m": 60.0,
    "h": 3600.0,
}


def to_seconds(text: str) -> float:
    """Parse a duration into seconds. Raises ValueError with an example of valid input."""
    digits = text[1:] if text.startswith(("-", "+")) else text
    parts = _PART.findall(digits)
    if digits != "0" and (not parts or "".join(map("".join, parts)) != digits):
        raise ValueError("expected a number with a unit, such as 10m or 1.5s")
    seconds = float(sum(float(number) * _UNIT_SECONDS[unit] for number, unit in parts))
    return -seconds if text.startswith("-") else seconds


def to_text(nanoseconds: int) -> str:
    """Return a duration in Go's format: "1h2m3.5s", "1.5ms", "0s"."""
    if nanoseconds < 0:
        return f"-{to_text(-nanoseconds)}"
    for unit, scale in (("ns", 1), ("µs", 1_000), ("ms", 1_000_000)):
        if 0 < nanoseconds < scale * 1_000:
            return f"{_fixed(nanoseconds, scale)}{unit}"
    minutes, rest = divmod(nanoseconds, 60 * _SECOND)
    text = f"{_fixed(rest, _SECOND)}s"
    if minutes >= 60:
        return f"{minutes // 60}h{minutes % 60}m{text}"
    return f"{minutes}m{text}" if minutes else text


def _fixed(value: int, scale: int) -> str:
    """Return value / scale exactly, without trailing zeros."""
    whole, rest = divmod(value, scale)
    digits = len(str(scale)) - 1
    return f"{whole}.{rest:0{digits}d}".rstrip("0").rstrip(".") if rest else str(whole)
