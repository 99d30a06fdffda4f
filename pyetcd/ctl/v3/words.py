"""Splits the input lines of `txn` and `watch --interactive` into words."""

import re
from typing import Final

from pyetcd.ctl.v3.arguments import encoded

# Matches a quoted string or a bare word. Quotes inside a bare word, as in JSON, are kept.
_WORD: Final = re.compile(r""" "(?:\\.|[^"\\])*" | '[^']*' | [^\s'"]\S* """, re.VERBOSE)
_ESCAPE: Final = re.compile(rb'\\(x[0-9a-fA-F]{2}|[0-7]{3}|u.{4}|U.{8}|[abfnrtv\\"]|.?)', re.DOTALL)


def split_words(line: str) -> list[str]:
    """Split a line, removing quotes. Raises ValueError for an invalid escape sequence."""
    return [_without_quotes(word) for word in _WORD.findall(line)]


def _without_quotes(word: str) -> str:
    if word[0] == '"':
        return unquoted(word[1:-1]).decode(errors="surrogateescape")
    return word[1:-1] if word[0] == "'" else word


def unquoted(text: str) -> bytes:
    """Decode Go escape sequences in a string. Raises ValueError for an invalid sequence."""
    return _ESCAPE.sub(_unescaped, encoded(text))


def _unescaped(escape: re.Match[bytes]) -> bytes:
    if len(escape[1]) < 2 and escape[1] not in b'abfnrtv\\"':
        raise ValueError(f"unknown escape sequence {escape[0]!r}")
    # In Go, \xff is a byte. Python decodes it to a character, so Latin-1 must convert it back.
    encoding = "utf-8" if escape[1][:1] in b"uU" else "latin-1"
    return escape[0].decode("unicode_escape").encode(encoding)
