"""Parses command arguments, and suggests corrections for invalid ones."""

import inspect
from collections.abc import Callable, Collection, Iterable
from difflib import get_close_matches
from functools import cache
from typing import Final

MAX_NUMBER: Final = 1_000_000_000
# The largest count that `tick` and `wait` accept. Simulating this many ticks takes a few seconds.
MAX_TICKS: Final = 100_000


class LabError(Exception):
    """The lab cannot run a command. The message says how to fix it."""


class Unexpected(LabError):
    """An `expect` command in a script failed."""


class Unsettled(LabError):
    """The servers never stop sending messages."""


@cache
def _accepts(method: Callable[..., object], count: int) -> bool:
    try:
        inspect.signature(method).bind(*[""] * count)
    except TypeError:
        return False
    return True


def require_words(method: Callable[..., object], usage: str, *words: object) -> None:
    """Raise LabError with the usage text if `method` cannot take this number of words."""
    if not _accepts(method, len(words)):
        raise LabError(f"usage: {usage}")


def suggest(word: str, known: Iterable[str]) -> str:
    """Return a "did you mean" hint for a misspelled word, or "" if nothing is close."""
    close = get_close_matches(word, list(known), n=1)
    return f"; did you mean {close[0]}?" if close else ""


def read_number(text: str, limit: int = MAX_NUMBER) -> int:
    if not text.isdecimal():
        raise LabError(f"{text!r} is not a number")
    if len(text) > len(str(limit)) or int(text) > limit:
        raise LabError(f"{text} is too large; the limit is {limit}")
    return int(text)


def read_id(text: str) -> int:
    if not text.isdecimal() or not text.strip("0"):
        raise LabError(f"{text!r} is not a valid server ID")
    return read_number(text)


def read_ids(text: str) -> tuple[int, ...]:
    """Parse a list of server IDs such as `1,2,3`. Raises LabError if an ID is invalid."""
    return tuple(read_id(word) for word in text.split(",") if word)


def read_pairs(words: Iterable[str], names: Collection[str]) -> dict[str, str]:
    """Parse `name=value` words. Raises LabError if a word is malformed or its name is unknown."""
    values = {}
    for word in words:
        name, equals, value = word.partition("=")
        if name not in names or not equals:
            close = (
                suggest(name, names) or f"; expected {', '.join(f'{known}=' for known in names)}"
            )
            raise LabError(f"invalid option {word!r}{close}")
        values[name] = value
    return values
