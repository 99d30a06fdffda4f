"""Memory estimates for parts of the replicated state."""

import sys
from typing import Protocol


class SizedState(Protocol):
    """The part of an `ApiState` that the budget reads."""

    @property
    def size(self) -> int:
        """The bytes that count towards the quota."""

    @property
    def history_size(self) -> int:
        """The bytes that count towards the history budget."""

    @property
    def pinned_size(self) -> int:
        """The part of `history_size` that is compacted, but kept for large responses."""


def text_size(text: str) -> int:
    """Return an upper bound on the memory that a string's characters occupy.

    A single non-ASCII character can make Python use four bytes for every character.
    """
    return len(text) if text.isascii() else 4 * len(text)


def overcount(text: str) -> int:
    """Return by how much `text_size` exceeds the memory that this Python needs for a string."""
    # Measure a copy, because the original grows if Python caches its UTF-8 form.
    return 0 if text.isascii() else max(text_size(text) - sys.getsizeof(text + " "), 0)
