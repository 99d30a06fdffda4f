"""Formats byte counts the way etcdctl does."""

from typing import Final

_UNITS: Final = ("B", "kB", "MB", "GB", "TB", "PB", "EB")


def size_text(size_bytes: float) -> str:
    """Return a size with a unit, such as 5.3 kB."""
    amount, unit = float(size_bytes), 0
    while amount >= 1000:
        amount, unit = amount / 1000, unit + 1
    return f"{amount:.{1 if unit and round(amount, 1) < 10 else 0}f} {_UNITS[unit]}"
