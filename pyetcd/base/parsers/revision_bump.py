"""Parses how far a recovery raises the revision: a number of revisions, or the word "clock"."""

from typing import Final, NamedTuple

CLOCK: Final = "clock"
_MAX_DIGITS: Final = 18


class BumpOption(NamedTuple):
    # The number of revisions, or 0 if none was given
    step: int = 0
    asks_for_floor: bool = False


DEFAULT_BUMP: Final = BumpOption()


def parse_bump(text: str) -> BumpOption:
    """Parse a flag's value, which may be empty. Raises ValueError if it is invalid."""
    if text == CLOCK:
        return BumpOption(asks_for_floor=True)
    digits = text.lstrip("0") or "0"
    if not (digits.isascii() and digits.isdigit() and len(digits) <= _MAX_DIGITS):
        raise ValueError(f'expected an integer from 0 to {10**_MAX_DIGITS - 1}, or "{CLOCK}"')
    return BumpOption(int(digits))
