"""Escapes control characters in output that goes to a terminal."""

import io
import re
from typing import Final

# Matches control characters other than tab and newline. Also matches surrogates, which stand for
# undecodable bytes, because some terminals treat such bytes as control codes.
_CONTROL: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")


class TerminalText(io.TextIOWrapper):
    """A stream that escapes control characters, so that values cannot manipulate the terminal."""

    def write(self, text: str, /) -> int:
        return super().write(_CONTROL.sub(_escape, text))


def _escape(control: re.Match[str]) -> str:
    # Undecodable bytes are represented by low surrogates (surrogateescape).
    code = ord(control[0])
    return (
        f"\\x{code & 0xFF:02x}" if code >= 0xDC00 else control[0].encode("unicode_escape").decode()
    )
