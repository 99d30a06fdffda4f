"""Long forms have the same fields and errors as short ones, but are decoded in steps."""

import re
import time
from collections import deque

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from pyetcd.http import Fields, Request, long_form, read_form
from pyetcd.http.form import FORM_TYPE, FormError
from tests.support.cpu_time import assert_below
from tests.support.http import Wire

PARTS = (b"%41", b"%zz", b"%", b"+", b"=", b"&", b";", b"\r\n", b"abc", b"\xff")


def put(body: bytes, content_type: bytes = FORM_TYPE) -> Request:
    """Return a request with this body."""
    headers = ((b"content-type", content_type),)
    request = Request(Wire(lambda _: None).protocol, b"PUT", b"/", b"/", b"a=%42", headers)
    request.body = body
    return request


def decode(request: Request) -> list[float]:
    """Decode a form in steps, and return the CPU time of each step."""
    done: list[Request] = []
    times = []
    began = time.thread_time()
    for _ in long_form.decode_first(request, done.append):
        now = time.thread_time()
        times.append(now - began)
        began = now
    times.append(time.thread_time() - began)
    assert done == [request]
    return times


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


def test_each_decoding_step_is_short() -> None:
    def longest_share() -> float:
        times = decode(put(b"value=" + b"%3D%0D%0A" * 1_000_000))
        assert len(times) > 10
        return max(times) / sum(times)

    assert_below(1 / 4, longest_share)


def test_request_whose_handler_fails_is_dropped() -> None:
    def fail(request: Request) -> None:
        raise ValueError("a bug")

    wire = Wire(lambda request: deque(long_form.decode_first(request, fail), maxlen=0))
    head = b"PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\n"
    wire.send(head + b"x=1")
    assert re.search("a bug", str(wire.crashes[0]))
