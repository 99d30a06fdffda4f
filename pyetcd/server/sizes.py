"""Estimates the memory that parts of the replicated state need."""

from typing import Protocol


class SizedState(Protocol):
    """The part of an `ApiState` that the budget reads."""

    @property
    def size(self) -> int:
        """The bytes that count towards the quota."""

    @property
    def history_size(self) -> int:
        """The bytes that count towards the budget for history."""


def text_size(text: str) -> int:
    """Return an upper bound on the bytes of a string's characters.

    A single character outside ASCII can make Python store all of them in four bytes.
    """
    return len(text) if text.isascii() else 4 * len(text)
