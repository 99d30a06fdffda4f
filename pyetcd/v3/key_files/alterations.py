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
_QUOTED: Final = f"{_STRING}; if you mean that, remove the quotes, or else use another string"
_NULL: Final = "reads ~ or a missing value as a string; use null for None, or quotes for a string"
_NUMBER: Final = "misreads numbers such as 0644 or 0x1F; use decimal, or quotes for a string"
_BINARY: Final = "reads a binary value, or a mapping with text or base64, as one string"
# The wrong values that the file's author can correct. The other differences may be intended.
_ERRORS: Final = (_QUOTED, _NULL, _NUMBER)
# The words that a format can express only as a string
_ONLY_AS_STRING: Final = {"toml": ("null",), "env": NON_STRINGS}


class Alterations:
    """Collects the affected keys. Each method takes the name that the key has in the file."""

    def __init__(self, file_format: str) -> None:
        self._only_as_string = _ONLY_AS_STRING.get(file_format, ())
        self._keys: dict[str, list[bytes]] = {}

    def check_name(self, key: bytes, name: str) -> None:
        """Check the last part of a key, which is one name in the file."""
        if "/" in name or not name:
            self._add(_SLASH if name else _NO_NAME, key)

    def check_value(self, key: bytes, node: Node, *, may_be_exported: bool = False) -> None:
        """Check a value. `export` quotes every value, so there, quotes say nothing."""
        content = node.content
        if isinstance(content, bytes):
            self._add(_BINARY, key)
        elif isinstance(content, dict) and is_list(content):
            self._add(_NUMBERED, key)
        elif isinstance(content, str) and not node.is_plain and content in NON_STRINGS:
            is_intended = may_be_exported or content in self._only_as_string
            self._add(_STRING if is_intended else _QUOTED, key)
        elif isinstance(content, str) and node.is_plain and content in _OTHER_NULLS:
            self._add(_NULL, key)
        elif isinstance(content, str) and node.is_plain and is_other_number(content):
            self._add(_NUMBER, key)

    def add_record(self, key: bytes) -> None:
        self._add(_BINARY, key)

    def errors(self) -> Iterator[str]:
        """Yield one message for each kind of wrong value."""
        return (self._describe(problem) for problem in self._keys if problem in _ERRORS)

    def warnings(self) -> Iterator[str]:
        """Yield one message for each other kind of difference."""
        return (self._describe(problem) for problem in self._keys if problem not in _ERRORS)

    def _describe(self, problem: str) -> str:
        names = [excerpt(key.decode(errors="backslashreplace")) for key in self._keys[problem]]
        if len(names) > _MAX_NAMED_KEYS:
            names[_MAX_NAMED_KEYS:] = ["..."]
        return f"{', '.join(names)}: settings(nested=True) {problem}"

    def _add(self, problem: str, key: bytes) -> None:
        if len(keys := self._keys.setdefault(problem, [])) <= _MAX_NAMED_KEYS:
            keys.append(key)
