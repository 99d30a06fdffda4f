"""Functions that format answers."""

import pytest

from pyetcd.http.response import (
    STATUS_LINES,
    chunk,
    date_line,
    unframed,
)


@pytest.mark.parametrize(
    ("status", "line"),
    [
        (200, b"HTTP/1.1 200 OK\r\n"),
        (413, b"HTTP/1.1 413 Request Entity Too Large\r\n"),
        (299, b"HTTP/1.1 299 status code 299\r\n"),
    ],
)
def test_status_line_has_the_go_reason_phrase(status: int, line: bytes) -> None:
    assert STATUS_LINES[status] == line


def test_unframed_returns_payload_of_several_chunks() -> None:
    assert unframed(chunk(b"a\r\n") + chunk(b"") + chunk(b"b" * 20)) == b"a\r\n" + b"b" * 20


def test_date_line_is_in_gmt() -> None:
    assert date_line(784111777.9) == b"Date: Sun, 06 Nov 1994 08:49:37 GMT\r\n"
