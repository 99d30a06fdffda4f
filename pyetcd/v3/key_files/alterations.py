"""Finds the parts of a file that `settings(nested=True)` cannot pass on unchanged.

Keys and values are only strings, so a few different things are stored in the same way.
"""

from collections.abc import Iterator
from typing import Final

from pyetcd.base.parsers.nesting import NON_STRINGS, is_list
from pyetcd.v3.key_files.documents import Node, excerpt, is_other_number

_MAX_NAMED_KEYS: Final = 20
_OTHER_NULLS: Final = ("", "~", "Null", "NULL")

# What the application gets, and how to avoid that
_SLASH: Final = "reads a slash in a name as a folder; if you mean one name, avoid the slash"
_NO_NAME: Final = "may lose an empty name; choose another name"
_NUMBERED: Final = "reads the names 0, 1, 2 and so on as a list; for a dictionary, use other names"
_STRING: Final = 'reads the strings "null", "[]" and "{}" as None, [] and {}'
_NULL: Final = "reads ~ or a missing value as a string; use null for None, or quotes for a string"
_NUMBER: Final = "misreads numbers such as 0644 or 0x1F; use decimal, or quotes for a string"
_BINARY: Final = "reads a binary value, or a mapping with text or base64, as one string"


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
        elif isinstance(content, str) and node.is_plain and is_other_number(content):
            self._add(_NUMBER, key)

    def add_record(self, key: bytes) -> None:
        self._add(_BINARY, key)

    def warnings(self) -> Iterator[str]:
        """Yield one warning for each kind of difference."""
        for problem, keys in self._keys.items():
            names = [excerpt(key.decode(errors="backslashreplace")) for key in keys]
            if len(names) > _MAX_NAMED_KEYS:
                names[_MAX_NAMED_KEYS:] = ["..."]
            yield f"{', '.join(names)}: settings(nested=True) {problem}"

    def _add(self, problem: str, key: bytes) -> None:
        if len(keys := self._keys.setdefault(problem, [])) <= _MAX_NAMED_KEYS:
            keys.append(key)
