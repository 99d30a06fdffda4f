"""Forms are read as Go's `ParseForm` reads them."""

import re
from urllib.parse import unquote_to_bytes

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.http.form import (
    FORM_BYTES,
    MAX_FIELDS,
    BadEscape,
    Fields,
    FormError,
    add_fields,
    media_type,
    read_form,
    unquote,
)
from pyetcd.http.request import Request
from tests.support.http import Wire, request

FORM = "Content-Type: application/x-www-form-urlencoded"


def form_of(method: str, target: str, body: bytes = b"", *headers: str) -> Fields:
    """Return the form that a handler reads."""
    seen: list[Fields] = []

    def handler(got: Request) -> None:
        seen.append(read_form(got))
        got.respond(200)

    wire = Wire(handler).send(request(method, target, body, headers))
    if wire.crashes:
        raise wire.crashes[0]
    return seen[0]


@pytest.mark.parametrize(
    ("encoded", "fields"),
    [
        (b"value=xxx", {b"value": [b"xxx"]}),
        (b"value", {b"value": [b""]}),
        (b"=x", {b"": [b"x"]}),
        (b"a=1&a=2;b=3", {b"a": [b"1", b"2"], b"b": [b"3"]}),
        (b"&&;a=1&", {b"a": [b"1"]}),
        (b"a=b=c", {b"a": [b"b=c"]}),
        (b"a+b=c+d%2B", {b"a b": [b"c d+"]}),
        (b"%61=%C3%a9", {b"a": [b"\xc3\xa9"]}),
        (b"a=\xff\x00", {b"a": [b"\xff\x00"]}),
        (b"", {}),
    ],
)
def test_fields_are_separated_and_decoded(encoded: bytes, fields: Fields) -> None:
    found: Fields = {}
    add_fields(found, encoded)
    assert found == fields


@pytest.mark.parametrize(
    ("encoded", "escape"), [(b"a=%zz1", "%zz"), (b"a=%", "%"), (b"%4=1", "%4"), (b"a=%\n", "%\n")]
)
def test_fields_with_bad_escape_fail(encoded: bytes, escape: str) -> None:
    with pytest.raises(BadEscape) as raised:
        add_fields({}, encoded)
    assert str(raised.value) == f'invalid URL escape "{escape}"'


@pytest.mark.slow
@pytest.mark.every_build
@given(
    st.lists(st.sampled_from([b"%", b"%4", b"%41", b"%c3", b"=", b"\r", b"\n", b"a", b"_", b" "]))
)
@settings(max_examples=300, deadline=None)
def test_unquote_decodes_like_urllib_or_fails(parts: list[bytes]) -> None:
    text = b"".join(parts)
    if re.search(rb"%(?![0-9A-Fa-f]{2})", text):
        with pytest.raises(BadEscape):
            unquote(text)
    else:
        assert unquote(text) == unquote_to_bytes(text)


def test_form_with_too_many_fields_fails() -> None:
    """Ten megabytes of fields would block a member for seconds."""
    add_fields({}, b"&" * (MAX_FIELDS - 1))
    with pytest.raises(FormError, match="too many fields"):
        add_fields({}, b"a;b&" * MAX_FIELDS)


def test_body_fields_precede_query_fields() -> None:
    assert form_of("PUT", "/?a=q&b=2", b"a=body", FORM) == {b"a": [b"body", b"q"], b"b": [b"2"]}


@pytest.mark.parametrize(
    ("method", "header", "is_read"),
    [
        ("PUT", FORM, True),
        ("POST", "content-type: Application/X-WWW-Form-urlencoded ; charset=UTF-8", True),
        ("DELETE", FORM, False),
        ("PUT", "X: y", False),
        ("PUT", "Content-Type:", False),
        ("PUT", "Content-Type: application/json", False),
    ],
)
def test_body_is_parsed_according_to_method_and_content_type(
    method: str, header: str, is_read: bool
) -> None:
    expected = {b"a": [b"1"]} if is_read else {}
    assert form_of(method, "/", b"a=1", header) == expected


@pytest.mark.parametrize(
    ("content_type", "text"),
    [
        (";", "mime: no media type"),
        ("a/", "mime: expected token after slash"),
        ("a/b c", "mime: expected token after slash"),
        ("a/b; c", "mime: invalid media parameter"),
        ("a/b; c=d; c=e", "mime: duplicate parameter name"),
        ("a/b" + ";c=d" * 1000, "mime: too long"),
    ],
)
def test_form_with_malformed_content_type_fails(content_type: str, text: str) -> None:
    with pytest.raises(FormError, match=text):
        form_of("PUT", "/", b"", f"Content-Type: {content_type}")


@pytest.mark.parametrize(
    ("content_type", "expected"),
    [(b" A/B ;", b"a/b"), (b'a/b; c=d ; e="f;\\"g" ;', b"a/b"), (b"plain", b"plain")],
)
def test_media_type_has_no_parameters(content_type: bytes, expected: bytes) -> None:
    assert media_type(content_type) == expected


def test_form_that_is_too_large_fails() -> None:
    with pytest.raises(FormError, match="http: POST too large"):
        form_of("PUT", "/", b"a" * (FORM_BYTES + 1), FORM)
