"""Formats keys as a YAML or JSON file."""

import binascii
import json
import re
from collections.abc import Iterable
from typing import Final

from pyetcd.protocol.messages.kv import KeyValue

# The characters that YAML allows without escaping
_PLAIN_LINES: Final = re.compile(
    "[\t\n\x20-\x7e\xa0-\u2027\u202a-\ud7ff\ue000-\ufefe\uff00-\ufffd\U00010000-\U0010ffff]*"
)
_BLANK_END: Final = re.compile(r"[ \t]$", re.MULTILINE)
_ESCAPED: Final = re.compile("[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")
# Names longer than this get an explicit "?" indicator. YAML allows 1024 characters without it, but
# libyaml may count bytes instead, and a character takes up to four bytes.
_MAX_PLAIN_NAME: Final = 250


def is_yaml_name(file_name: str) -> bool:
    return file_name.lower().endswith((".yaml", ".yml"))


def to_text(kvs: Iterable[KeyValue], *, as_yaml: bool) -> str:
    described = [(kv, *_describe(kv)) for kv in kvs]
    taken = {name for kv, name, _ in described if _text(kv.key) is not None}
    content = {}
    for kv, name, value in described:
        # Add a suffix if the escaped form of a binary name collides with another key's name.
        is_binary, unique = _text(kv.key) is None, name
        while is_binary and (unique in taken or unique in content):
            unique += " (binary)"
        content[unique] = value
    if as_yaml:
        return "".join(f"{_yaml_name(name)}: {_yaml(item)}\n" for name, item in content.items())
    return json.dumps(content, indent=2, ensure_ascii=False) + "\n"


def escaped_name(key: bytes) -> str:
    """Return the readable form of a name that is not valid UTF-8."""
    return key.decode("latin-1").encode("unicode_escape").decode()


def _describe(kv: KeyValue) -> tuple[str, str | dict[str, str]]:
    name, text = _text(kv.key), _text(kv.value)
    if name is not None and text is not None and not kv.lease:
        return name, text
    fields = {"base64": _base64(kv.value)} if text is None else {"text": text}
    if name is None:
        fields["key"] = _base64(kv.key)
        name = escaped_name(kv.key)
    return name, fields | ({"lease": str(kv.lease)} if kv.lease else {})


def _text(data: bytes) -> str | None:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return None


def _base64(data: bytes) -> str:
    return binascii.b2a_base64(data, newline=False).decode()


def _quoted(value: object) -> str:
    # JSON is valid YAML once a few more characters are escaped.
    text = json.dumps(value, ensure_ascii=False)
    return _ESCAPED.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def _yaml_name(name: str) -> str:
    quoted = _quoted(name)
    return quoted if len(quoted) <= _MAX_PLAIN_NAME else f"? {quoted}\n"


def _yaml(value: str | dict[str, str]) -> str:
    """Format a value as YAML: a block scalar for multiline text, otherwise a quoted string."""
    if isinstance(value, dict) or "\n" not in value.strip():
        return _quoted(value)
    if not _PLAIN_LINES.fullmatch(value) or _BLANK_END.search(value):
        return _quoted(value)
    end = "+" if value.endswith("\n\n") else "" if value.endswith("\n") else "-"
    # Without an indentation indicator, leading spaces would be taken as indentation.
    indentation = "2" if value[0].isspace() else ""
    lines = value.removesuffix("\n").split("\n")
    return f"|{indentation}{end}\n" + "\n".join(line and f"  {line}" for line in lines)
