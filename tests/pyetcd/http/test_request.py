"""Requests as handlers see them, and the heads of their answers."""

import pytest

from pyetcd.http.request import Request
from tests.support.http import Response, Wire, answer_with, request


def answer(status: int, *headers: str, method: str = "GET", version: str = "1.1") -> Response:
    """Return the answer to a request with these headers; its body has two bytes."""
    wire = Wire(answer_with(status, b"hi", b"X-A: 1\r\n"))
    return wire.send(request(method, version=version, headers=headers)).response(method)


def test_header_is_found_by_lower_case_name() -> None:
    seen: list[bytes | None] = []

    def handler(got: Request) -> None:
        seen.extend((got.header(b"x-a"), got.header(b"x-none")))
        got.respond(200)

    Wire(handler).send(request(headers=["X-A: 1", "x-a: 2"]))
    assert seen == [b"1", None]


@pytest.mark.parametrize(
    ("peer", "shown"),
    [(("127.0.0.1", 1), "127.0.0.1:1"), (("::1", 1, 0, 0), "[::1]:1"), ("", ""), (None, "")],
)
def test_remote_address_is_host_and_port(peer: object, shown: str) -> None:
    seen: list[str] = []

    def handler(got: Request) -> None:
        seen.append(got.remote_address)
        got.respond(200)

    Wire(handler, peer=peer).send(request())
    assert seen == [shown]


def test_response_has_date_and_length_in_one_write() -> None:
    wire = Wire(answer_with(201, b"hi", b"X-A: 1\r\n")).send(request())
    assert wire.sent == (
        b"HTTP/1.1 201 Created\r\nX-A: 1\r\nDate: Thu, 01 Jan 1970 00:00:00 GMT\r\n"
        b"Content-Length: 2\r\n\r\nhi"
    )
    assert len(wire.transport.writes) == 1


def test_head_response_has_length_but_no_body() -> None:
    response = answer(200, method="HEAD")
    assert (response.header("Content-Length"), response.body) == ("2", b"")


@pytest.mark.parametrize("status", [204, 304])
def test_bodyless_response_has_no_length(status: int) -> None:
    response = answer(status)
    assert (response.status, response.header("Content-Length")) == (status, None)


@pytest.mark.parametrize(
    ("version", "header", "connection"),
    [
        ("1.1", "X: y", None),
        ("1.1", "Connection: close", "close"),
        ("1.0", "X: y", "close"),
        ("1.0", "Connection: keep-alive", "keep-alive"),
    ],
)
def test_response_indicates_whether_the_connection_stays_open(
    version: str, header: str, connection: str | None
) -> None:
    response = answer(200, header, version=version)
    assert (response.version, response.header("Connection")) == (f"HTTP/{version}", connection)


@pytest.mark.parametrize("method", ["respond", "start_stream"])
def test_responding_twice_fails(method: str) -> None:
    """A client would take it for the answer to its next request."""

    def handler(got: Request) -> None:
        got.respond(200)
        getattr(got, method)(200)

    (crash,) = Wire(handler).send(request()).crashes
    assert isinstance(crash, AssertionError)


def test_stream_with_bodyless_status_fails() -> None:
    wire = Wire(lambda got: got.start_stream(204))
    assert isinstance(wire.send(request()).crashes[0], AssertionError)
