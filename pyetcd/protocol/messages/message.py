"""The base class of all messages, and their JSON encoding.

`parts.py` splits large messages.

The JSON encoding follows the gateway of etcd 3.6: 64-bit integers are strings, bytes are base64,
enums are names, and fields with their default value are omitted. The decoder also accepts camel
case names, numbers for integers and enums, URL-safe base64, and base64 without padding or with line
breaks. It ignores unknown fields and unknown enum names.
"""

import binascii
import json
import re
from collections.abc import Iterator
from enum import IntEnum
from typing import Final, Self, TypeAlias, cast

from mypy_extensions import mypyc_attr

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.wire import (
    MAX_DEPTH,
    MAX_PACKED,
    SHORT,
    SHORT_LIMIT,
    DecodeError,
    varint,
)

# The value ranges of the integer field types
INT64: Final = range(-(2**63), 2**63)
UINT64: Final = range(2**64)
UINT32: Final = range(2**32)

# gRPC prefixes each message with a compression flag (always 0 here) and a four-byte length.
PREFIX_BYTES: Final = 5

# What a field holds: a class (bytes, str, bool, an enum or a message) or a range of integers
Kind: TypeAlias = type | range
# Maps each field name to its kind. A repeated field's kind is wrapped in a list.
Fields: TypeAlias = dict[str, Kind | list[Kind]]

# The ASCII encoder is five times faster than the Unicode one, but it escapes non-ASCII characters.
# Most messages contain no such characters, because bytes are encoded as base64.
_encode_ascii: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode
_encode_unicode: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode
# The JSON encoders inspect every character, so long byte strings are replaced by the placeholder
# `_LONG`, which never occurs in base64, and their base64 is spliced in afterwards.
_LONG_BYTES: Final[StepSize] = 16 << 10
_LONG: Final = "*"
_LONG_TEXT: Final = '"*"'
# How many three-byte groups are base64-encoded at a time. Pieces consist of whole groups, because
# padding would otherwise appear in the middle of the output.
_PIECE_GROUPS: Final[StepSize] = 4 << 10
# Matches a lone surrogate, which JSON can contain but UTF-8 cannot encode.
_SURROGATE: Final = r"[\ud800-\udfff]"
_NUMBER: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?")
# The length of the longest number that encoders produce, such as -1.2345678901234567e+300
_MAX_DIGITS: Final = 24


@mypyc_attr(allow_interpreted_subclasses=True)  # for infrequent messages, which are not compiled
class Message:
    """A message of the v3 API. `scripts/v3_messages.py` generates the subclasses."""

    __slots__ = ()

    def encode(self) -> bytes:
        """Return the binary form."""
        parts: list[bytes] = []
        self.write(parts)
        return b"".join(parts)

    def write(self, parts: list[bytes]) -> int:
        """Append the binary form to `parts`, and return its size.

        A subclass must implement this method in order to be nested in another message.
        """
        raise NotImplementedError

    def encoded_size(self) -> int:
        """Return the size of the binary form, without copying any values."""
        return self.write([])

    @staticmethod
    def decode(data: bytes) -> Message:
        """Decode the binary form, ignoring unknown fields. Raises `DecodeError` on bad input."""
        raise NotImplementedError

    def fields(self) -> Fields:
        """Return the names and kinds of the fields in the JSON form."""
        raise NotImplementedError

    def oneof(self) -> tuple[str, ...]:
        """Return the names of the mutually exclusive fields."""
        return ()

    def to_dict(self) -> dict[str, object]:
        """Return the JSON form as `json.loads` would parse it."""
        return _to_json(self, None)

    def to_json(self) -> str:
        return _to_text(_to_json(self, None))

    def json_pieces(self) -> Iterator[bytes]:
        """Yield the JSON form as UTF-8, in pieces that each take under a millisecond to encode."""
        long: list[bytes] = []
        text = _to_text(_to_json(self, long))
        if long and text.count(_LONG_TEXT) != len(long):
            # A string in the message collides with the placeholder, so take the slow path.
            long.clear()
            text = self.to_json()
        at = 0
        for value in long:
            end = text.index(_LONG_TEXT, at) + 1
            yield text[at:end].encode()
            size = 3 * _PIECE_GROUPS
            for start in range(0, len(value), size):
                yield binascii.b2a_base64(value[start : start + size], newline=False)
            at = end + 1
        yield text[at:].encode()

    @classmethod
    def from_json(cls, value: object, depth: int = 0) -> Self:
        """Build a message from the result of `json.loads`. Raises `DecodeError` on bad input.

        A number may also be given as unparsed bytes, such as `b"12"`.
        """
        if not isinstance(value, dict):
            raise DecodeError(f"{cls.__name__} must be an object")
        if depth > MAX_DEPTH:
            raise DecodeError(f"more than {MAX_DEPTH} messages are nested")
        message = cls()
        form = _form_of(message)
        # Iterate over the smaller collection, in case the object has many unknown fields.
        keys = (
            value
            if len(value) < len(form.names)
            else [spelling for spelling in form.names if spelling in value]
        )
        for key in keys:
            name, item = form.names.get(key), value[key]
            if name is not None and item is not None:
                setattr(message, name, _from_json(form.fields[name], name, item, depth))
        if form.oneof:
            chosen = [name for name in form.oneof if getattr(message, name) is not None]
            if len(chosen) > 1:
                raise DecodeError(f"only one of {' and '.join(chosen)} can be set")
        return message

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.encode() == other.encode()

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.to_json()})"


class Encoded(Message):
    """A message that is encoded in advance, so that many responses can share its bytes.

    `data` may concatenate several messages of one type, which protobuf merges when decoding.
    """

    def __init__(self, data: bytes) -> None:
        # The data is stored with its gRPC prefix, so that streams can send it without copying.
        self.prefixed = prefixed(data)
        # The JSON gateway's encoding, which is filled in on first use
        self.json = b""

    def encode(self) -> bytes:
        return self.prefixed[PREFIX_BYTES:]


def add_message(parts: list[bytes], tag: bytes, message: Message) -> int:
    """Append a nested message to `parts` as a field, and return the field's size."""
    parts.append(tag)
    # Reserve a slot for the length, which is only known after writing the message.
    at = len(parts)
    parts.append(b"")
    size = message.write(parts)
    head = parts[at] = SHORT[size] if size < SHORT_LIMIT else varint(size)
    return len(tag) + len(head) + size


def prefixed(data: bytes) -> bytes:
    return len(data).to_bytes(PREFIX_BYTES, "big") + data


class _JsonForm:
    """The cached field metadata that a message class needs for JSON."""

    def __init__(self, default: Message) -> None:
        self.fields = default.fields()
        # A (name, kind, default value) tuple for each field
        self.items = [(name, kind, getattr(default, name)) for name, kind in self.fields.items()]
        self.oneof = default.oneof()
        # Maps both the snake case and the camel case name of each field to its attribute
        self.names = {name: name for name in self.fields}
        for name in self.fields:
            first, *words = name.split("_")
            self.names.setdefault(first + "".join([w[:1].upper() + w[1:] for w in words]), name)


_FORMS: Final[dict[type[Message], _JsonForm]] = {}


def _form_of(message: Message) -> _JsonForm:
    form = _FORMS.get(type(message))
    if form is None:
        form = _FORMS[type(message)] = _JsonForm(type(message)())
    return form


def _to_text(content: dict[str, object]) -> str:
    text = _encode_ascii(content)
    # Encode again if the fast encoder may have escaped non-ASCII characters.
    return _encode_unicode(content) if "\\u" in text else text


def _to_json(message: Message, long: list[bytes] | None) -> dict[str, object]:
    """Convert a message to a dict for JSON. If `long` is a list, move long byte strings into it."""
    form = _form_of(message)
    result: dict[str, object] = {}
    for name, kind, default in form.items:
        value = getattr(message, name)
        if value is default or value == default:
            continue
        if kind is INT64 or kind is UINT64:  # Most fields are, so this avoids a call.
            result[name] = str(value)
        elif isinstance(kind, list):
            result[name] = [_value_to_json(kind[0], item, long) for item in value]
        else:
            result[name] = _value_to_json(kind, value, long)
    return result


def _value_to_json(kind: Kind, value: object, long: list[bytes] | None) -> object:
    if isinstance(value, Message):
        return _to_json(value, long)
    if isinstance(value, bytes):
        if long is not None and len(value) > _LONG_BYTES:
            long.append(value)
            return _LONG
        return binascii.b2a_base64(value, newline=False).decode()
    if kind is INT64 or kind is UINT64:
        return str(value)
    if isinstance(kind, type) and issubclass(kind, IntEnum):
        try:
            return kind(cast(int, value)).name
        except ValueError:
            return value  # an enum value from a newer version
    return value


def _from_json(kind: Kind | list[Kind], name: str, value: object, depth: int) -> object:
    if not isinstance(kind, list):
        return _value_from_json(kind, name, value, depth)
    if not isinstance(value, list):
        raise DecodeError(f"{name} must be a list")
    content = kind[0]
    if len(value) > MAX_PACKED and isinstance(content, type) and issubclass(content, IntEnum):
        raise DecodeError(f"{name} must have at most {MAX_PACKED} items")
    return [_value_from_json(content, name, item, depth) for item in value]


def _value_from_json(kind: Kind, name: str, value: object, depth: int) -> object:
    if kind is bytes and isinstance(value, str):
        return _decode_base64(name, value)
    if isinstance(kind, range):
        return _integer(kind, name, value)
    if issubclass(kind, Message):
        return kind.from_json(value, depth + 1)
    if issubclass(kind, IntEnum):
        if isinstance(value, str):
            return int(kind.__members__.get(value, 0))
        return _integer(range(-(2**31), 2**31), name, value)
    wrong = kind is bytes or not isinstance(value, kind)
    # Check `isascii` first, because it is a hundred times faster than the search.
    if wrong or (isinstance(value, str) and not value.isascii() and re.search(_SURROGATE, value)):
        raise DecodeError(f"{name} must be a {'string' if kind is not bool else 'boolean'}")
    return value


def _integer(values: range, name: str, value: object) -> int:
    if isinstance(value, str) and len(value) <= _MAX_DIGITS and _NUMBER.fullmatch(value):
        value = value.encode()
    if isinstance(value, bytes) and len(value) <= _MAX_DIGITS:
        value = int(value) if value.lstrip(b"-").isdigit() else float(value)
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    if isinstance(value, bool) or not isinstance(value, int) or value not in values:
        raise DecodeError(f"{name} must be an integer from {values[0]} to {values[-1]}")
    return value


def _decode_base64(name: str, value: str) -> bytes:
    try:
        return binascii.a2b_base64(value, strict_mode=True)
    except ValueError:
        return _decode_other_base64(name, value)


def _decode_other_base64(name: str, value: str) -> bytes:
    """Decode base64 that is URL-safe, line-wrapped or unpadded."""
    text = value.replace("-", "+").replace("_", "/")
    if "\n" in text or "\r" in text:
        text = text.replace("\n", "").replace("\r", "")
    text = text.rstrip("=")
    try:
        return binascii.a2b_base64(text + "=" * (-len(text) % 4), strict_mode=True)
    except ValueError:
        raise DecodeError(f"{name} is not valid base64") from None
