"""Parses JSON request bodies like Go's encoding/json, and sends JSON message responses.

Field names are case-insensitive. Unknown fields are ignored, and null counts as a missing field.
"""

import json
import re
from typing import Final, NoReturn

from pyetcd.http.request import Request
from pyetcd.http.response import JSON_HEAD
from pyetcd.protocol.v2_errors import go_json

# The maximum size of a JSON body, kept low because parsing it can take 100 times as much memory
MAX_BYTES: Final = 64 << 10
# Matches unpaired surrogates, which are replaced with U+FFFD as in Go.
_SURROGATE: Final = r"[\ud800-\udfff]"
# Matches brackets, and also whole strings so that brackets inside them are skipped.
_BRACKETS: Final = re.compile(r'[\[\]{}]|"(?:[^"\\]|\\.)*"', re.DOTALL)
# The whitespace that JSON allows, which is a subset of what `str.strip` removes by default
_BLANKS: Final = " \t\r\n"
# Go's name for each type of decoded value
_KINDS: Final[dict[type, str]] = {
    bool: "bool",
    int: "number",
    float: "number",
    str: "string",
    list: "array",
    tuple: "object",
}


class BadBody(Exception):
    """The body is not the expected JSON. The message closely follows Go's."""


def answer_message(request: Request, status: int, message: str, head: bytes = b"") -> None:
    """Respond with `{"message": ...}` without a trailing newline, as etcd's HTTPError does."""
    request.respond(status, JSON_HEAD + head, go_json({"message": message}).encode())


def read_field(body: bytes, name: str, *, whole: bool = True, go_type: str = "struct") -> object:
    """Return a field of the JSON object in the body, or None if the field is missing.

    Raises BadBody if the body is invalid. If `whole` is false, data after the object is ignored.
    `go_type` is the type name that etcd uses for the object in error messages.
    """
    (found,) = fields_of(read_value(body, whole=whole), name, go_type=go_type)
    return found


def read_value(body: bytes, *, whole: bool = True) -> object:
    """Parse the body as JSON. Raises BadBody if it is malformed or too large.

    Use `fields_of` to read objects in the result. If `whole` is false, trailing data is ignored.
    """
    if len(body) > MAX_BYTES:
        raise BadBody("request body too large")
    text = body.decode("utf-8", "replace").lstrip(_BLANKS)
    try:
        value, end = _DECODER.raw_decode(text)
    except json.JSONDecodeError as error:
        if error.pos >= len(text) or error.msg.startswith("Unterminated"):
            raise BadBody("unexpected end of JSON input") from None
        raise BadBody(_go_words(error, text)) from None
    except (ValueError, RecursionError) as error:
        raise BadBody(f"invalid JSON: {error}") from None
    rest = text[end:].lstrip(_BLANKS)
    if whole and rest:
        raise BadBody(f"invalid character {_go_quote(rest[0])} after top-level value")
    return value


def fields_of(value: object, *names: str, go_type: str = "struct") -> list[object]:
    """Return the named fields of a JSON object, with None for each missing field.

    Raises BadBody if `value` is neither an object nor null.
    """
    found: dict[str, object] = {name.casefold(): None for name in names}
    if value is not None:
        if not isinstance(value, tuple):
            raise _wrong_type(value, go_type)
        for key, item in value:
            if key.casefold() in found:
                found[key.casefold()] = item
    return [found[name.casefold()] for name in names]


def to_text(value: object) -> str:
    """Return a string value, or "" for null. Raises BadBody for other types."""
    if value is None:
        return ""
    if isinstance(value, str):
        return re.sub(_SURROGATE, "\ufffd", value)
    raise _wrong_type(value, "string")


def to_texts(value: object) -> list[str]:
    """Return a list of strings, which is empty for null. Raises BadBody for other types."""
    if value is None:
        return []
    if isinstance(value, list):
        return [to_text(item) for item in value]
    raise _wrong_type(value, "[]string")


def _wrong_type(value: object, go_type: str) -> BadBody:
    return BadBody(f"json: cannot unmarshal {_KINDS[type(value)]} into Go value of type {go_type}")


# Maps Python's error messages to Go's wording.
_WORDS: Final = {
    "Expecting value": "looking for beginning of value",
    "Expecting property name enclosed in double quotes": (
        "looking for beginning of object key string"
    ),
    "Illegal trailing comma before end of object": "looking for beginning of object key string",
    "Illegal trailing comma before end of array": "looking for beginning of value",
    "Expecting ':' delimiter": "after object key",
    "Invalid control character at": "in string literal",
}


def _go_words(error: json.JSONDecodeError, text: str) -> str:
    """Return Go's message for a syntax error, or an approximation for bad literals and escapes."""
    at = error.pos
    words = _WORDS.get(error.msg)
    if error.msg.startswith("Illegal trailing comma"):
        # Python reports the comma, whereas Go reports the bracket after it.
        at = len(text) - len(text[at + 1 :].lstrip(_BLANKS))
    elif error.msg == "Expecting ',' delimiter":
        words = f"after {_container(text[:at])}"
    return f"invalid character {_go_quote(text[at])} {words or error.msg}"


def _container(text: str) -> str:
    """Return Go's term for an item in the innermost unclosed array or object in `text`."""
    opened = []
    for bracket in _BRACKETS.findall(text):
        if bracket in "[{":
            opened.append(bracket)
        elif bracket in "]}":
            opened.pop()
    return "array element" if opened[-1] == "[" else "object key:value pair"


def _go_quote(character: str) -> str:
    if character in "'\"":
        return "'\\''" if character == "'" else "'\"'"
    return repr(character)


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not valid JSON")


# Decodes an object as a tuple of pairs, which preserves the order of its fields and any duplicates.
_DECODER: Final = json.JSONDecoder(object_pairs_hook=tuple, parse_constant=_refuse_constant)
