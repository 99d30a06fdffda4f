"""Makes text from another program safe to show in a terminal or on a public page."""

from pyetcd.base.parsers.urls import without_credentials


def plain_text(text: str, limit: int = 1000) -> str:
    """Return the text as one line of bounded length, without passwords or control characters."""
    text = "".join(char if char.isprintable() else " " for char in text[: 4 * limit])
    text = without_credentials(text)
    return text if len(text) <= limit else f"{text[:limit]}..."
