"""Strings and times in Go's JSON format."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.protocol.v2_errors import SMALL_CHARACTERS, CompareFailed, escape
from pyetcd.v2.store import Expiration, Store
from pyetcd.v2.store.go_json import time_text, ttl_seconds

SECOND = 1_000_000_000


def quote(text: str) -> str:
    """Return the whole literal."""
    return f'"{escape(text)}"'


def raw(data: bytes) -> str:
    """Return bytes as the store keeps them."""
    return data.decode("utf-8", "surrogateescape")


def test_text_without_special_characters_is_not_copied():
    """Nodes recognize by this that they need not check again."""
    for text in ("", "abc def", "é", "日本\U0001f600"):
        assert escape(text) is text
    for text in ("<", "é&", "é\n", "é\b", "\u2028", raw(b"\xff"), raw(b"\xff\n")):
        assert escape(text) != text


def test_special_characters_are_escaped_as_in_go():
    assert quote('a"b\\c\nd') == r'"a\"b\\c\nd"'
    assert quote("<a&b>") == r'"\u003ca\u0026b\u003e"'
    assert quote("x\u2028y\u2029") == r'"x\u2028y\u2029"'
    assert quote("\\b\b\f\t") == r'"\\b\u0008\u000c\t"'
    assert quote("\x00\x1f") == r'"\u0000\u001f"'


def test_invalid_bytes_become_replacement_characters():
    assert quote(raw(b"a\xff\xe2\x82z")) == r'"a\ufffd\ufffd\ufffdz"'
    assert quote(raw(b"<\xff>")) == r'"\u003c\ufffd\u003e"'


@pytest.mark.slow
@pytest.mark.every_build
@settings(deadline=None, max_examples=200)
@given(st.binary(max_size=40))
def test_any_bytes_become_valid_json(data):
    text = raw(data)
    shown = "".join("\ufffd" if "\udc80" <= sign <= "\udcff" else sign for sign in text)
    assert json.loads(quote(text).encode()) == shown


def test_time_has_no_trailing_zeros():
    assert time_text(1_700_000_000 * SECOND) == "2023-11-14T22:13:20Z"
    assert time_text(1_700_000_000 * SECOND + 120_000_000) == "2023-11-14T22:13:20.12Z"
    assert time_text(1_700_000_000 * SECOND + 1) == "2023-11-14T22:13:20.000000001Z"


def test_time_can_be_any_64_bit_number():
    assert time_text(-1) == "1969-12-31T23:59:59.999999999Z"
    assert time_text(2**63 - 1) == "2262-04-11T23:47:16.854775807Z"
    assert time_text(-(2**63)) == "1677-09-21T00:12:43.145224192Z"


def test_ttl_is_rounded_up():
    assert ttl_seconds(10 * SECOND, 0) == 10
    assert ttl_seconds(10 * SECOND, 1) == 10
    assert ttl_seconds(10 * SECOND + 1, 0) == 11
    assert ttl_seconds(0, SECOND // 2) == 0
    assert ttl_seconds(0, SECOND) == -1
    assert ttl_seconds(0, 2 * SECOND - 1) == -1


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("sign", ["<", '"', "\n", "é", "\udcff", "v"])
def test_long_responses_render_the_same_text_in_chunks(sign):
    store = Store()
    long = sign * (SMALL_CHARACTERS + 1)
    events = [
        store.set("/a<b", long, SECOND, expiration=Expiration(9 * SECOND, 9 * SECOND)),
        store.set("/a<b", "short", SECOND),
        store.update("/a<b", long, SECOND),
        store.get("/a<b", SECOND),
        store.delete("/a<b", SECOND),
    ]
    for answer in (*events, CompareFailed(long, 7)):
        pieces = list(answer.chunks())
        assert not answer.is_small
        assert max(map(len, pieces)) < len(answer.body()) / 3
        assert b"".join(pieces) == answer.body()
