"""Parses sizes and durations with units, such as 64MiB, 1.5 GB, 100ms or 1h30m."""

import re
from typing import Final

# Time units, in nanoseconds
MILLISECOND: Final = 10**6
SECOND: Final = 10**9
YEAR: Final = 365 * 86_400 * SECOND

_AMOUNT: Final = re.compile(
    r"(?=\.?[0-9])([0-9]{0,20})(?:\.([0-9]{0,20}))?\s?([^\W\d_]+)(?:\s+(?=\S))?"
)
_NANOSECONDS: Final = {
    unit: size
    for units, size in {
        "ns": 1,
        "us µs μs": 1000,
        "ms msec millisecond milliseconds": MILLISECOND,
        "s sec secs second seconds": SECOND,
        "m min mins minute minutes": 60 * SECOND,
        "h hs hr hrs hour hours": 3600 * SECOND,
        "d ds day days": 86_400 * SECOND,
        "w ws week weeks": 7 * 86_400 * SECOND,
        "y year years": YEAR,
    }.items()
    for unit in units.split()
}
_BYTES: Final = {"b": 1, "byte": 1, "bytes": 1} | {
    letter + suffix: base**power
    for power, letter in enumerate("kmgt", 1)
    for suffix, base in (("b", 1000), ("ib", 1024), ("i", 1024))
}
# Units that are rejected as ambiguous: a bare prefix such as "M" is decimal in Kubernetes but
# binary in Docker, and "Mb" usually means megabits.
_AMBIGUOUS_SIZE: Final = re.compile("[kmgtKMGT]|[KMGT]b")
_TIME_EXAMPLES: Final = {
    MILLISECOND: "whole milliseconds, such as 100, 100ms or 5s",
    SECOND: "whole seconds, such as 60, 90s, 5m or 24h",
    YEAR: "whole years, such as 1 or 2y",
}


def parse_size(text: str) -> int:
    """Parse a size with a unit into bytes, rounding up. Raises ValueError if it is invalid."""
    found = _AMOUNT.fullmatch(text)
    if found and _AMBIGUOUS_SIZE.fullmatch(found[3]):
        stem = text[: found.start(3)].strip() + found[3][0].upper()
        binary, decimal = f"{stem}iB", f"{stem}B"
        raise ValueError(
            f'the unit "{found[3]}" is ambiguous; use {binary} ({parse_size(binary)} bytes) or'
            f" {decimal} ({parse_size(decimal)} bytes)"
        )
    if not found or found[3].lower() not in _BYTES:
        raise ValueError("expected a size such as 64MiB or 1.5GB, or a number of bytes")
    return _scaled(found, _BYTES[found[3].lower()])


def parse_time(text: str, unit: int) -> int:
    """Parse a duration into a count of `unit` (MILLISECOND, SECOND or YEAR).

    Raises ValueError if the duration is invalid or is not a whole number of units.
    """
    total = nanoseconds(text)
    if total is None or total % unit:
        reject_capital_m(text, _TIME_EXAMPLES[unit])
        raise ValueError(f"expected {_TIME_EXAMPLES[unit]}")
    return total // unit


def reject_capital_m(text: str, expected: str) -> None:
    """Raise ValueError if a duration uses the unit "M". `expected` describes the valid values."""
    if re.search(r"[0-9.]\s?M(?![^\W\d_])", text):
        raise ValueError(f'the unit "M" could mean minutes or months; expected {expected}')


def nanoseconds(text: str) -> int | None:
    """Parse a duration such as "1h30m" or "1.5 days" into nanoseconds; return None if invalid."""
    total = position = 0
    while found := _AMOUNT.match(text, position):
        # Reject "M", which could mean minutes or months.
        if found[3] == "M" or found[3].lower() not in _NANOSECONDS:
            return None
        total += _scaled(found, _NANOSECONDS[found[3].lower()])
        position = found.end()
    return total if text and position == len(text) else None


def _scaled(amount: re.Match[str], unit: int) -> int:
    """Return `amount` times `unit` in exact integer arithmetic.

    The result is rounded up, so that a small amount never becomes 0, which often means "disabled".
    """
    fraction = amount[2] or ""
    return -(-int(amount[1] + fraction) * unit // int("1" + "0" * len(fraction)))
