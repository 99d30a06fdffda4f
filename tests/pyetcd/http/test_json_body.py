"""JSON bodies are read as Go reads them."""

import contextlib
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.http.json_body import (
    MAX_BYTES,
    BadBody,
    answer_message,
    read_field,
    to_text,
    to_texts,
)
from tests.support.http import Wire, request


@pytest.mark.slow
@pytest.mark.every_build
@given(st.binary(max_size=40) | st.text(max_size=40).map(lambda text: text.encode()))
@settings(deadline=None, max_examples=200)
def test_random_body_is_parsed_or_rejected(body):
    for whole in (True, False):
        with contextlib.suppress(BadBody):
            to_texts(read_field(body, "a", whole=whole))


@pytest.mark.slow
@pytest.mark.every_build
@given(st.dictionaries(st.text(max_size=3), st.lists(st.text(max_size=5), max_size=3)))
@settings(deadline=None, max_examples=50)
def test_field_value_round_trips_through_pythons_json_encoder(document):
    for name in document:
        same = [other for other in document if other.casefold() == name.casefold()]
        if len(same) == 1:
            assert to_texts(read_field(json.dumps(document).encode(), name)) == document[name]


@pytest.mark.parametrize("body", [b"null", b"{}", b'{"b":1}', b'{"a":null}', b' {"a":null}\n'])
def test_missing_field_and_null_are_none(body):
    assert read_field(body, "a") is None
    assert to_text(None) == ""
    assert to_texts(None) == []


def test_only_json_whitespace_is_ignored():
    with pytest.raises(BadBody, match="after top-level value"):
        read_field("{}\u00a0".encode(), "a")
    assert read_field("{}\u00a0".encode(), "a", whole=False) is None


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (b"", "unexpected end of JSON input"),
        (b'{"a":[', "unexpected end of JSON input"),
        (b"x", "invalid character 'x' looking for beginning of value"),
        (b"{'a':1}", r"invalid character '\'' looking for beginning of object key string"),
        (b'{"a":1, }', "invalid character '}' looking for beginning of object key string"),
        (b'{"a":[1,]}', "invalid character ']' looking for beginning of value"),
        (b'{"a" 1}', "invalid character '1' after object key"),
        (b'{"a":[1 2]}', "invalid character '2' after array element"),
        (b'{"b":[1],"a":1 "c"}', "invalid character '\"' after object key:value pair"),
        (b'{"a[{\\"":1;', "invalid character ';' after object key:value pair"),
        (b'{"a":"\n"}', r"invalid character '\n' in string literal"),
        (b"[1]", "json: cannot unmarshal array into Go value of type T"),
        (b"[" + b"{}," * (MAX_BYTES // 3) + b"{}]", "request body too large"),
    ],
)
def test_malformed_json_is_rejected_with_the_go_message(body, words):
    with pytest.raises(BadBody) as raised:
        read_field(body, "a", go_type="T")
    assert str(raised.value) == words


def test_message_is_escaped_as_in_go():
    def handler(asked):
        answer_message(asked, 418, '<"é">\udcff', b"X-Own: 1\r\n")

    response = Wire(handler).send(request()).response()
    assert response.body == rb'{"message":"\u003c\"' + "é".encode() + rb'\"\u003e\ufffd"}'
    assert (response.status, response.header("X-Own")) == (418, "1")
