"""Decides which format a file has."""

import re
from pathlib import PurePath
from typing import Final

from pyetcd.v3.key_files.writing import is_yaml_name

FORMATS: Final = ("yaml", "json", "toml", "env")
# The formats that `export` never writes, so their files contain only plain settings
SETTINGS_FORMATS: Final = ("toml", "env")
_SYNONYMS: Final = {"yml": "yaml", "flaskenv": "env", "dotenv": "env"}
_FIRST_LINE: Final = re.compile(r"^[ \t]*+([^\s#].{,1000})", re.MULTILINE)
_YAML_OR_JSON: Final = re.compile(
    r"""[{%?]|---|("([^"\\]|\\.)*"|'[^']*'|/\S*|[^=\[#"']+) *:(\s|$)"""
)
_SNIFFED_BYTES: Final = 64 << 10


def format_of(file_name: str, data: bytes) -> str:
    """Return the format of a file such as app.toml or .env.local, or "" for either YAML or JSON."""
    if is_yaml_name(file_name):
        return "yaml"
    parts = [
        _SYNONYMS.get(part, part) for part in re.split(r"[. _-]", PurePath(file_name).name.lower())
    ]
    named = next((part for part in reversed(parts) if part in FORMATS), "")
    if named not in SETTINGS_FORMATS:
        return "json" if named == "json" else ""
    # The output of `export` can be saved under any name, such as prod.env.
    first = _FIRST_LINE.search(data[:_SNIFFED_BYTES].decode("utf-8-sig", "replace"))
    return "" if first and _YAML_OR_JSON.match(first[1]) else named
