"""Hides passwords in flags and environment variables, so that they can be logged or shown."""

import re
from collections.abc import Iterable
from typing import Final

from pyetcd.base.parsers.urls import without_credentials

_HIDDEN: Final = "***"
# Patterns for the names of sensitive flags. Unlike a fixed list, patterns also match the flags of a
# program that embeds a member.
_SECRET: Final = "(?i)passw|secret"
_USER: Final = "(?i)user(name)?$"


def redacted_value(name: str, value: str) -> str:
    """Return the value of a flag or variable, with any password hidden."""
    if re.search(_SECRET, name):
        return _HIDDEN
    if re.search(_USER, name) and ":" in value:
        return f"{value.partition(':')[0]}:{_HIDDEN}"
    return without_credentials(value)


def redacted_command_line(words: Iterable[str]) -> list[str]:
    """Hide the passwords in a command line, in both `--flag=value` and `--flag value` forms."""
    shown = []
    flag = ""  # the previous word, if it is a flag that may take this word as its value
    for word in words:
        name, equals, value = word.partition("=")
        is_flag = word.startswith("-")
        own = f"{name}={redacted_value(name, value)}" if is_flag and equals else word
        shown.append(redacted_value(flag, own))
        flag = word if is_flag and not equals else ""
    return shown
