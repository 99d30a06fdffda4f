"""Reads the words of a command, and says what to type instead of a wrong one."""

import inspect
from collections.abc import Callable, Collection, Iterable
from difflib import get_close_matches
from functools import cache
from typing import Final

MAX_NUMBER: Final = 1_000_000_000
# Some seconds of computing.
MAX_TICKS: Final = 100_000


class LabError(Exception):
    """The lab cannot carry out a command; the message says how to fix it."""


class Unexpected(LabError):
    """An `expect` of a script has failed."""


class Unsettled(LabError):
    """The servers send messages without end."""


@cache
def _accepts(method: Callable[..., object], count: int) -> bool:
    """Return whether a method accepts this number of words."""
    try:
        inspect.signature(method).bind(*[""] * count)
    except TypeError:
        return False
    return True


def require_words(method: Callable[..., object], usage: str, *words: object) -> None:
    """Raise LabError with the usage if these are too few or too many words for a method."""
    if not _accepts(method, len(words)):
        raise LabError(f"usage: {usage}")


def suggest(word: str, known: Iterable[str]) -> str:
    """Return a question with the word that was probably meant, or ""."""
    close = get_close_matches(word, list(known), n=1)
    return f"; did you mean {close[0]}?" if close else ""


def read_number(text: str, limit: int = MAX_NUMBER) -> int:
    """Return a number of at most `limit`. Raises LabError."""
    if not text.isdecimal():
        raise LabError(f"{text!r} is not a number")
    if len(text) > len(str(limit)) or int(text) > limit:
        raise LabError(f"{text} is too large; the limit is {limit}")
    return int(text)


def read_id(text: str) -> int:
    """Return the number of a server. Raises LabError."""
    if not text.isdecimal() or not text.strip("0"):
        raise LabError(f"{text!r} is not a valid server ID")
    return read_number(text)


def read_ids(text: str) -> tuple[int, ...]:
    """Return the numbers in a text such as `1,2,3`. Raises LabError."""
    return tuple(read_id(word) for word in text.split(",") if word)


def read_pairs(words: Iterable[str], names: Collection[str]) -> dict[str, str]:
    """Return the values of words such as `term=3`. Raises LabError."""
    values = {}
    for word in words:
        name, equals, value = word.partition("=")
        if name not in names or not equals:
            close = suggest(name, names) or f"; expected {', '.join(f'{it}=' for it in names)}"
            raise LabError(f"invalid option {word!r}{close}")
        values[name] = value
    return values
