"""Escapes control characters in output that goes to a terminal, and adds colours to it."""

import io
import os
import re
import sys
from typing import Final, Literal

# Matches control characters other than tab and newline. Also matches surrogates, which stand for
# undecodable bytes, because some terminals treat such bytes as control codes.
_CONTROL: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")
# Stands for the start of an escape sequence until the text is written. No value can contain it.
_SEQUENCE: Final = os.urandom(16).hex()
_COLORS: Final = {"red": 31, "green": 32, "yellow": 33, "cyan": 36}

Color = Literal["red", "green", "yellow", "cyan"]


class TerminalText(io.TextIOWrapper):
    """A stream that escapes control characters, so that values cannot manipulate the terminal."""

    def write(self, text: str, /) -> int:
        return super().write(_CONTROL.sub(_escape, text).replace(_SEQUENCE, "\x1b["))


def colored(text: str, color: Color | None) -> str:
    """Return text for the standard output, in colour if that is a terminal that allows it."""
    if color is None or not isinstance(sys.stdout, TerminalText):
        return text
    # On Windows, click writes to the console without going through `sys.stdout`.
    if os.environ.get("NO_COLOR") or os.environ.get("TERM") == "dumb" or os.name == "nt":
        return text
    return f"{_SEQUENCE}{_COLORS[color]}m{text}{_SEQUENCE}0m"


def _escape(control: re.Match[str]) -> str:
    # Undecodable bytes are represented by low surrogates (surrogateescape).
    code = ord(control[0])
    return (
        f"\\x{code & 0xFF:02x}" if code >= 0xDC00 else control[0].encode("unicode_escape").decode()
    )
