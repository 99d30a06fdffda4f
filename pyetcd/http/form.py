"""Parses forms in query strings and bodies, like `ParseForm` in Go 1.16 and earlier.

Names and values remain bytes.
"""

import re
from binascii import a2b_qp
from typing import Final, TypeAlias

from pyetcd.http.request import Request

FORM_TYPE: Final = b"application/x-www-form-urlencoded"
# The only methods for which Go parses the body as a form
FORM_METHODS: Final = frozenset((b"PUT", b"POST", b"PATCH"))
# The maximum size of a form body, as in Go
FORM_BYTES: Final = 10 << 20
# The field limit, which bounds parsing time and memory. No request needs more than a dozen fields.
MAX_FIELDS: Final = 1000
_MEDIA_TYPE_BYTES: Final = 1024

Fields: TypeAlias = dict[bytes, list[bytes]]

# Tables for `translate`, which is several times faster than `replace` if there are many matches
_SPACES: Final = bytes.maketrans(b"+", b" ")
_SEPARATORS: Final = bytes.maketrans(b";", b"&")
_QUOTED_PRINTABLE: Final = bytes.maketrans(b"%", b"=")
_BAD_ESCAPE = rb"(?s)%(?![0-9A-Fa-f]{2}).{0,2}"
_TOKEN = rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]+"
_MEDIA_TYPE = re.compile(rb"\s*(%b(?:/%b)?)\s*(?:;|\Z)" % (_TOKEN, _TOKEN))
_MEDIA_PARAMETER = re.compile(
    rb'\s*(%b)\s*=\s*(?:%b|"(?:[^"\\\r\n]|\\.)*")\s*(?:;|\Z)' % (_TOKEN, _TOKEN)
)


class FormError(Exception):
    """The form or its content type is malformed. The message matches Go's."""


class BadEscape(FormError):
    """A percent sign is not followed by two hexadecimal digits."""

    def __init__(self, escape: bytes) -> None:
        super().__init__(f'invalid URL escape "{escape.decode("utf-8", "replace")}"')


def read_form(request: Request) -> Fields:
    """Return the form fields in the body and the query. Raises FormError if either is invalid.

    Each name maps to a list of values, body before query. The first value takes precedence.
    """
    decoded = request.form
    if decoded is not None:
        if isinstance(decoded, FormError):
            raise decoded
        assert isinstance(decoded, dict), f"{decoded!r} is no form"
        return decoded
    fields: Fields = {}
    if has_form(request):
        add_fields(fields, request.body)
    if request.query:
        add_fields(fields, request.query)
    return fields


def has_form(request: Request) -> bool:
    """Return whether the body is a form.

    Raises FormError if the content type is malformed or the form is too large.
    """
    if request.method not in FORM_METHODS:
        return False
    content_type = request.header(b"content-type")
    if content_type != FORM_TYPE and not (content_type and media_type(content_type) == FORM_TYPE):
        return False
    if len(request.body) > FORM_BYTES:
        raise FormError("http: POST too large")
    return True


def add_fields(fields: Fields, encoded: bytes) -> None:
    """Decode a URL-encoded form into `fields`. Raises FormError if the form is invalid."""
    for pair in split_fields(encoded):
        if pair:
            name, _, value = pair.partition(b"=")
            if 0x2B in pair or 0x25 in pair:  # "+", "%"
                name, value = unquote_field(name), unquote_field(value)
            add_field(fields, name, value)


def split_fields(encoded: bytes) -> list[bytes]:
    """Split a form at `&` and `;`, keeping empty parts. Raises FormError above MAX_FIELDS parts."""
    if 0x3B in encoded:  # ";"
        encoded = encoded.translate(_SEPARATORS)
    pairs = encoded.split(b"&", MAX_FIELDS)
    if len(pairs) > MAX_FIELDS:
        raise FormError("too many fields")
    return pairs


def add_field(fields: Fields, name: bytes, value: bytes) -> None:
    if name in fields:
        fields[name].append(value)
    else:
        fields[name] = [value]


def unquote_field(text: bytes) -> bytes:
    """Decode a form field's name or value. Raises BadEscape if a percent escape is malformed."""
    return unquote(text.translate(_SPACES) if 0x2B in text else text)  # "+"


def unquote(text: bytes) -> bytes:
    """Decode percent escapes. Raises BadEscape if any is malformed."""
    if 0x25 not in text:  # "%"
        return text
    # Decode as quoted-printable, which uses "=" where URLs use "%". `a2b_qp` is written in C,
    # whereas `unquote_to_bytes` would take a second for a few megabytes.
    decoded = a2b_qp(text.replace(b"=", b"=3D").translate(_QUOTED_PRINTABLE))
    # Detect malformed escapes, which either make the output longer than expected or consist of "%"
    # and a line break. The first condition is a cheap filter that rules out most inputs.
    if (0x3D in decoded or 0x0A in text or 0x0D in text or text[-1] == 0x25) and (
        len(decoded) != len(text) - 2 * text.count(b"%") or b"%\n" in text or b"%\r" in text
    ):
        bad = re.search(_BAD_ESCAPE, text)
        assert bad is not None, f"decoded {len(text)} bytes to {len(decoded)}"
        raise BadEscape(bad.group())
    return decoded


def media_type(content_type: bytes) -> bytes:
    """Return a content type without its parameters, in lower case.

    Raises FormError where Go's `mime.ParseMediaType` fails.
    """
    if len(content_type) > _MEDIA_TYPE_BYTES:
        raise FormError("mime: too long")
    # Go accepts a type without a slash.
    found = _MEDIA_TYPE.match(content_type)
    if found is None:
        slash = b"/" in content_type
        raise FormError(f"mime: {'expected token after slash' if slash else 'no media type'}")
    position = found.end()
    seen: set[bytes] = set()
    while content_type[position:].strip(b" \t;"):
        parameter = _MEDIA_PARAMETER.match(content_type, position)
        if parameter is None:
            raise FormError("mime: invalid media parameter")
        name = parameter.group(1).lower()
        if name in seen:
            raise FormError("mime: duplicate parameter name")
        seen.add(name)
        position = parameter.end()
    return found.group(1).lower()
