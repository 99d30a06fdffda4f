"""Parses TOML into a tree of strings. `tomllib` cannot pause, and gives no lines for values."""

import re
import tomllib
from datetime import date, time
from typing import Final

from pyetcd.v3.key_files.documents import InvalidFile, Node, check_depth, decoded, likely_cause

# `tomllib` cannot tell a mistake from the syntax of a later version.
_SUPPORTED: Final = "; expected TOML 1.1"
# `tomllib` needs time and memory in proportion to the square of the parts of a dotted name.
_MAX_DOTS: Final = 16
_PART: Final = r"""[ \t]*+(?:[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')[ \t]*+"""
_LONG_NAME: Final = re.compile(
    rf"(?:^[ \t\[]*+|[{{,])(?:{_PART}\.){{{_MAX_DOTS + 1}}}", re.MULTILINE
)
_MISTAKES: Final = {r"\s*```": "is a Markdown fence", r".*\xa0": "contains a no-break space"}


def parse_toml(data: bytes) -> Node:
    """Return the root table. Raises InvalidFile if the file is malformed."""
    text = re.sub(r"\r\n?", "\n", decoded(data))
    if found := _LONG_NAME.search(text):
        line = text.count("\n", 0, found.start()) + 1
        raise InvalidFile(f"a name has more than {_MAX_DOTS} dots", line)
    try:
        # Floats stay strings, so that a version such as 1.10 keeps its digits.
        return _node(tomllib.loads(text, parse_float=lambda number: number.replace("_", "")), 0)
    except RecursionError:
        raise InvalidFile("the file is nested too deeply") from None
    except ValueError as error:
        place = re.search(r"\(at line (\d+)", str(error))
        hint = likely_cause(text, int(place[1]), _MISTAKES) if place else ""
        raise InvalidFile(f"invalid TOML: {error}{hint or _SUPPORTED}") from None


def _node(value: object, depth: int) -> Node:
    check_depth(depth, 0)
    match value:
        case dict():
            return Node(0, {name: _node(child, depth + 1) for name, child in value.items()})
        case list():
            return Node(0, [_node(child, depth + 1) for child in value])
        case bool():
            return Node(0, "true" if value else "false")
        case date() | time():
            return Node(0, value.isoformat().replace("+00:00", "Z"))
        case _:
            return Node(0, str(value))
