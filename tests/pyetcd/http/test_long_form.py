"""Long forms have the same fields and errors as short ones, but are decoded in steps."""

import re
from collections import deque

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from pyetcd.http import Fields, Request, long_form, read_form
from pyetcd.http.form import FORM_TYPE, FormError
from tests.support.http import Wire

PARTS = (b"%41", b"%zz", b"%", b"+", b"=", b"&", b";", b"\r\n", b"abc", b"\xff")


def put(body: bytes, content_type: bytes = FORM_TYPE) -> Request:
    """Return a request with this body."""
    headers = ((b"content-type", content_type),)
    request = Request(Wire(lambda _: None).protocol, b"PUT", b"/", b"/", b"a=%42", headers)
    request.body = body
    return request


def decode(request: Request) -> None:
    """Decode a form in steps."""
    done: list[Request] = []
    deque(long_form.decode_first(request, done.append), maxlen=0)
    assert done == [request]


def outcome(request: Request) -> Fields | str:
    """Return the fields or the error."""
    try:
        return read_form(request)
    except FormError as error:
        return str(error)


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=300)
@given(body=st.lists(st.sampled_from(PARTS), max_size=12).map(b"".join), step=st.integers(1, 9))
@example(body=b"x=%%41", step=3)
def test_long_form_is_parsed_like_a_short_one(body: bytes, step: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(long_form, "_STEP_BYTES", step)
        request = put(body)
        decode(request)
    assert outcome(request) == outcome(put(body))


def test_other_body_types_are_not_parsed_as_forms() -> None:
    request = put(b"x=1", b"text/plain")
    decode(request)
    assert outcome(request) == {b"a": [b"B"]}


@pytest.mark.sources_only("replaces unquote_field")
def test_each_step_decodes_less_than_a_megabyte(monkeypatch: pytest.MonkeyPatch) -> None:
    def unquote(text: bytes) -> bytes:
        sizes[-1] += len(text)
        return text

    sizes, value = [0], b"%3D%0D%0A" * 1_000_000
    monkeypatch.setattr(long_form, "unquote_field", unquote)
    sizes.extend(0 for _ in long_form.decode_first(put(b"value=" + value), lambda _: None))
    assert sum(sizes) >= len(value)
    assert max(sizes) < 1 << 20


def test_request_whose_handler_fails_is_dropped() -> None:
    def fail(request: Request) -> None:
        raise ValueError("a bug")

    wire = Wire(lambda request: deque(long_form.decode_first(request, fail), maxlen=0))
    head = b"PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\n"
    wire.send(head + b"x=1")
    assert re.search("a bug", str(wire.crashes[0]))
