"""Tests of the errors that clients see, which are the same bytes as from etcd 2.3.8."""

import pytest

from pyetcd.protocol.v2_errors import BY_CODE, CompareFailed, InvalidField, KeyNotFound


def test_status_of_each_error_matches_etcd() -> None:
    """Each status except 400, which the others have."""
    statuses = {code: kind.status for code, kind in BY_CODE.items() if kind.status != 400}
    assert statuses == {
        100: 404,
        101: 412,
        102: 403,
        105: 412,
        108: 403,
        110: 401,
        300: 500,
        301: 500,
    }


@pytest.mark.parametrize(
    ("error", "body"),
    [
        (
            KeyNotFound("/foo", 3),
            '{"errorCode":100,"message":"Key not found","cause":"/foo","index":3}\n',
        ),
        (InvalidField(), '{"errorCode":209,"message":"Invalid field","index":0}\n'),
    ],
)
def test_error_body_matches_etcd_byte_for_byte(
    error: KeyNotFound | InvalidField, body: str
) -> None:
    assert error.body() == body.encode()


@pytest.mark.parametrize(
    ("cause", "text"),
    [
        ('<a> != "ü&\u2028"', r"\u003ca\u003e != \"ü\u0026\u2028\""),
        ("?" + b"\xff".decode("utf-8", "surrogateescape"), r"?\ufffd"),
        ("\b\f\\b\t", r"\u0008\u000c\\b\t"),
    ],
)
def test_cause_is_escaped_as_in_go(cause: str, text: str) -> None:
    assert f'"cause":"{text}"'.encode() in CompareFailed(cause, 1).body()
