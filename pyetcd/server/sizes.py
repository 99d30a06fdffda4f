"""Estimates the memory that parts of the replicated state need."""


def text_size(text: str) -> int:
    """Return an upper bound on the bytes of a string's characters.

    A single character outside ASCII can make Python store all of them in four bytes.
    """
    return len(text) if text.isascii() else 4 * len(text)
