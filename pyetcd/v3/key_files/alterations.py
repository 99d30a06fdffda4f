"""Finds the parts of a file that `settings(nested=True)` cannot pass on unchanged.

Keys and values are only strings, so a few different things are stored in the same way.
"""

import re
from collections.abc import Iterator
from typing import Final

from pyetcd.base.parsers.nesting import NON_STRINGS, is_list
from pyetcd.v3.key_files.documents import Node, excerpt

_MAX_NAMED_KEYS: Final = 20
_OTHER_NULLS: Final = ("", "~", "Null", "NULL")
# YAML's numbers in base 8, 16, 2 and 60, and its infinities. Python misreads or rejects these.
_OTHER_NUMBER: Final = re.compile(
    r"[-+]?(0[0_]*+[1-7]_*+[0-7][0-7_]*|0[xob][0-9a-fA-F_]+|[1-9][0-9_]*+(:[0-5]?[0-9])+(\.[0-9_]*)?"
    r"|\.(inf|Inf|INF|nan|NaN|NAN))"
)
_MAX_NUMBER_LENGTH: Final = 100

# What the application gets, and how to avoid that
_SLASH: Final = "split a name at its slashes, so rename it or make it a value"
_NO_NAME: Final = "may lose an empty name, so rename it"
_NUMBERED: Final = "get a list if the names are 0, 1, 2 and so on, so rename them"
_STRING: Final = 'get the strings "null", "[]" and "{}" as None, [] and {}'
_NULL: Final = "get an empty or ~ value as a string, so write null, or quote it"
_NUMBER: Final = "get a number such as 0644 or 0x1F as written, so use decimal, or quote it"
_BINARY: Final = "get a binary value, or a mapping with text or base64, as one string"


class Alterations:
    """Collects the affected keys. Each method takes the name that the key has in the file."""

    def __init__(self) -> None:
        self._keys: dict[str, list[bytes]] = {}

    def check_name(self, key: bytes, name: str) -> None:
        """Check the last part of a key, which is one name in the file."""
        if "/" in name or not name:
            self._add(_SLASH if name else _NO_NAME, key)

    def check_value(self, key: bytes, node: Node) -> None:
        content = node.content
        if isinstance(content, bytes):
            self._add(_BINARY, key)
        elif isinstance(content, dict) and is_list(content):
            self._add(_NUMBERED, key)
        elif isinstance(content, str) and not node.is_plain and content in NON_STRINGS:
            self._add(_STRING, key)
        elif isinstance(content, str) and node.is_plain and content in _OTHER_NULLS:
            self._add(_NULL, key)
        elif isinstance(content, str) and node.is_plain and _is_other_number(content):
            self._add(_NUMBER, key)

    def add_record(self, key: bytes) -> None:
        self._add(_BINARY, key)

    def warnings(self) -> Iterator[str]:
        """Yield one warning for each kind of difference."""
        for problem, keys in self._keys.items():
            names = [excerpt(key.decode(errors="backslashreplace")) for key in keys]
            if len(names) > _MAX_NAMED_KEYS:
                names[_MAX_NAMED_KEYS:] = ["..."]
            yield f"{', '.join(names)}: applications with nested settings {problem}"

    def _add(self, problem: str, key: bytes) -> None:
        if len(keys := self._keys.setdefault(problem, [])) <= _MAX_NAMED_KEYS:
            keys.append(key)


def _is_other_number(text: str) -> bool:
    return len(text) <= _MAX_NUMBER_LENGTH and _OTHER_NUMBER.fullmatch(text) is not None
