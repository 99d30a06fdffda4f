"""Quotes names for the commands that pyetcdctl prints, so that no shell runs them as code."""

import re
from typing import Final

_PLAIN: Final = re.compile(r"[\w@%+:,./-][\w@%+=:,./-]*", re.ASCII)
# Unlike POSIX shells, fish interprets backslashes inside single quotes, so they go outside.
_PIECES: Final = re.compile(r"(['\\])|[^'\\]+")
_SPECIAL_IN_DOUBLE_QUOTES: Final = re.compile(r'["$`\\!]')


def quote(word: str) -> str:
    """Return a word as one shell argument, on one line.

    Unprintable characters use $'\\xff', which bash, zsh and ksh decode and other shells do not run.
    """
    if _PLAIN.fullmatch(word):
        return word
    if word.isprintable():
        return _PIECES.sub(lambda it: f"\\{it[1]}" if it[1] else f"'{it[0]}'", word) or "''"
    data = word.encode(errors="surrogateescape")
    escaped = (chr(it) if _PLAIN.fullmatch(chr(it)) else f"\\x{it:02x}" for it in data)
    return f"$'{''.join(escaped)}'"


def in_quotes(word: str) -> str:
    """Like `quote`, but with double quotes, as etcdctl prints them, wherever they are safe."""
    is_safe = word.isprintable() and not _SPECIAL_IN_DOUBLE_QUOTES.search(word)
    return f'"{word}"' if is_safe else quote(word)


def key_command(command: str, key: str, flags: str = "") -> str:
    """Return a command line with a key, which must not be taken for a flag."""
    words = (flags, "--", quote(key)) if key.startswith("-") else (quote(key), flags)
    return " ".join(filter(None, (command, *words)))
