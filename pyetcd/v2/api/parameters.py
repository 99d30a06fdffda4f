"""Parses the parameters of key requests.

Parameters are parsed in the same order as in etcd 2.3.8, so that we report the same error as etcd
when several are invalid. Booleans accept the same spellings as Go's ParseBool.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from pyetcd.http import Fields, FormError, Request, read_form
from pyetcd.http.form import FORM_TYPE, unquote_field
from pyetcd.protocol.v2_errors import (
    IndexNotANumber,
    InvalidField,
    InvalidForm,
    PrevValueRequired,
    RefreshTTLRequired,
    RefreshValue,
    TTLNotANumber,
)

_BOOLEANS: Final[Mapping[bytes, bool]] = {
    **dict.fromkeys((b"1", b"t", b"T", b"TRUE", b"true", b"True"), True),
    **dict.fromkeys((b"0", b"f", b"F", b"FALSE", b"false", b"False"), False),
}
_UINT64_MAX: Final = (1 << 64) - 1
# Special characters in a form, as ints because `x in body` is ten times slower if `x` is bytes
_PERCENT: Final = 0x25
_AMPERSAND: Final = 0x26
_PLUS: Final = 0x2B
_SEMICOLON: Final = 0x3B


@dataclass(slots=True, init=False)
class Parameters:
    """The parameters of a request, with defaults for the missing ones."""

    value: str
    prev_value: str
    prev_index: int
    # None if the request has no `prevExist` parameter
    prev_exist: bool | None
    ttl_seconds: int | None
    wait_index: int
    recursive: bool
    sort: bool
    wait: bool
    directory: bool
    quorum: bool
    stream: bool
    refresh: bool
    # The `noValueOnSuccess` parameter of etcd 3.4
    no_value: bool

    # Written by hand, because mypyc does not compile the `__init__` that `dataclass` generates.
    def __init__(self) -> None:
        self.value = ""
        self.prev_value = ""
        self.prev_index = 0
        self.prev_exist = None
        self.ttl_seconds = None
        self.wait_index = 0
        self.recursive = False
        self.sort = False
        self.wait = False
        self.directory = False
        self.quorum = False
        self.stream = False
        self.refresh = False
        self.no_value = False


# The default parameters. Requests without parameters share this object, so do not modify it.
NONE: Final = Parameters()


def read_plain_value(request: Request) -> str | None:
    """Return the `value` parameter of a PUT request that has no other parameters, or None.

    This is a fast path that lets most writes skip `read_parameters`.
    """
    body = request.body
    if request.query or not body.startswith(b"value=") or _AMPERSAND in body or _SEMICOLON in body:
        return None
    if request.form is not None or request.header(b"content-type") != FORM_TYPE:
        return None
    if _PERCENT in body:
        return None  # Let `read_parameters` report malformed escapes.
    return to_text(unquote_field(body[6:]) if _PLUS in body else body[6:])


def read_parameters(request: Request) -> Parameters:
    """Parse a request's parameters. Raises EtcdError if they are invalid."""
    try:
        fields = read_form(request)
    except FormError as error:
        raise InvalidForm(str(error)) from None
    if not fields:
        return NONE
    found = Parameters()
    found.prev_index = _index(fields, b"prevIndex")
    found.wait_index = _index(fields, b"waitIndex")
    found.recursive = _boolean(fields, b"recursive")
    found.sort = _boolean(fields, b"sorted")
    found.wait = _boolean(fields, b"wait")
    found.directory = _boolean(fields, b"dir")
    found.quorum = _boolean(fields, b"quorum")
    found.stream = _boolean(fields, b"stream")
    found.prev_value = _text(fields, b"prevValue")
    found.value = _text(fields, b"value")
    if found.wait and request.method != b"GET":
        raise InvalidField('"wait" can only be used with GET requests')
    if b"prevValue" in fields and not found.prev_value:
        raise PrevValueRequired('"prevValue" cannot be empty')
    found.no_value = _boolean(fields, b"noValueOnSuccess")
    _read_lifetime(fields, found)
    return found


def _read_lifetime(fields: Fields, found: Parameters) -> None:
    if fields.get(b"ttl", [b""])[0]:
        ttl = _number(fields[b"ttl"][0])
        if ttl is None:
            raise TTLNotANumber('invalid value for "ttl"')
        found.ttl_seconds = ttl
    if b"prevExist" in fields:
        found.prev_exist = _BOOLEANS.get(fields[b"prevExist"][0])
        if found.prev_exist is None:
            raise InvalidField("invalid value for prevExist")
    if b"refresh" in fields:
        refresh = _BOOLEANS.get(fields[b"refresh"][0])
        if refresh is None:
            raise InvalidField("invalid value for refresh")
        found.refresh = refresh
        if refresh and found.value:
            raise RefreshValue("A value was provided on a refresh")
        if refresh and found.ttl_seconds is None:
            raise RefreshTTLRequired("No TTL value set")


def to_text(data: bytes) -> str:
    """Decode UTF-8, preserving invalid bytes as surrogates."""
    try:
        return data.decode()  # Twice as fast as decoding with an error handler
    except UnicodeDecodeError:
        return data.decode("utf-8", "surrogateescape")


def _text(fields: Fields, name: bytes) -> str:
    values = fields.get(name)
    return to_text(values[0]) if values else ""


def _boolean(fields: Fields, name: bytes) -> bool:
    values = fields.get(name)
    if values is None:
        return False
    value = _BOOLEANS.get(values[0])
    if value is None:
        raise InvalidField(f'invalid value for "{name.decode()}"')
    return value


def _index(fields: Fields, name: bytes) -> int:
    values = fields.get(name)
    if values is None:
        return 0
    number = _number(values[0])
    if number is None:
        raise IndexNotANumber(f'invalid value for "{name.decode()}"')
    return number


def _number(text: bytes) -> int | None:
    """Parse an unsigned 64-bit decimal number, or return None if the input is invalid."""
    # Limit the number of digits, because `int` is slow on long input. Leading zeros don't count
    # toward the limit, because Go accepts any number of them.
    digits = text.lstrip(b"0")
    if not text.isdigit() or len(digits) > 20:
        return None
    number = int(digits or b"0")
    return number if number <= _UINT64_MAX else None
