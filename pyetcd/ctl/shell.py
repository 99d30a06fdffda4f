"""Quotes names in the commands that pyetcdctl suggests, to prevent shell injection."""

import re
from typing import Final

_PLAIN: Final = re.compile(r"[\w@%+:,./-][\w@%+=:,./-]*", re.ASCII)
# Splits a word into single quotes, backslashes and the text between them. Backslashes must stay
# outside single quotes, because fish, unlike POSIX shells, treats them as escapes even there.
_PIECES: Final = re.compile(r"(['\\])|[^'\\]+")
_SPECIAL_IN_DOUBLE_QUOTES: Final = re.compile(r'["$`\\!]')


def quote(word: str) -> str:
    """Quote a word so that it forms a single shell argument and fits on one line.

    Unprintable characters are written as $'\\xff', which bash, zsh and ksh decode. Other shells may
    not decode this form, but they never run it as code.
    """
    if _PLAIN.fullmatch(word):
        return word
    if word.isprintable():
        return (
            _PIECES.sub(lambda match: f"\\{match[1]}" if match[1] else f"'{match[0]}'", word)
            or "''"
        )
    data = word.encode(errors="surrogateescape")
    escaped = (chr(byte) if _PLAIN.fullmatch(chr(byte)) else f"\\x{byte:02x}" for byte in data)
    return f"$'{''.join(escaped)}'"


def in_quotes(word: str) -> str:
    """Like `quote`, but use double quotes, as etcdctl does, whenever they are safe."""
    is_safe = word.isprintable() and not _SPECIAL_IN_DOUBLE_QUOTES.search(word)
    return f'"{word}"' if is_safe else quote(word)


def key_command(command: str, key: str, flags: str = "") -> str:
    """Return a command line for a key, adding `--` if the key would look like a flag."""
    words = (flags, "--", quote(key)) if key.startswith("-") else (quote(key), flags)
    return " ".join(filter(None, (command, *words)))
