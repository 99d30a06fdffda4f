"""Streamed answers: chunks, order, back-pressure and HTTP/1.0."""

import pytest

from pyetcd.http.budget import WINDOW_BYTES
from pyetcd.http.outbox import MAX_BACKLOG_BYTES
from pyetcd.http.request import Request
from pyetcd.http.response import LAST_CHUNK, chunk
from tests.pyetcd.http.handlers import Later, Streaming, bodies
from tests.support.http import Wire, request


def test_stream_sends_head_at_once() -> None:
    streaming = Streaming()
    wire = Wire(streaming).send(request())
    assert wire.sent == (
        b"HTTP/1.1 200 OK\r\nX-A: 1\r\nDate: Thu, 01 Jan 1970 00:00:00 GMT\r\n"
        b"Transfer-Encoding: chunked\r\n\r\n"
    )


def test_stream_sends_each_write_as_one_chunk() -> None:
    streaming = Streaming()
    wire = Wire(streaming).send(request())
    (stream,) = streaming.streams
    stream.write(b"abc")
    stream.write(b"")
    stream.write_chunk(chunk(b"defg"))
    assert wire.response().framing == "chunked, not ended"
    stream.finish()
    stream.finish()
    stream.write(b"late")
    stream.write_chunk(chunk(b"later"))
    response = wire.response()
    assert (response.framing, response.chunks) == ("chunked", [b"abc", b"defg"])
    assert len(wire.transport.writes) == 4
    assert streaming.gone == []
    assert stream.is_closed


def test_stream_ends_with_last_chunks_in_one_write() -> None:
    streaming = Streaming()
    wire = Wire(streaming).send(request())
    (stream,) = streaming.streams
    stream.finish_with(chunk(b"abc") + LAST_CHUNK)
    stream.finish_with(chunk(b"late") + LAST_CHUNK)
    assert stream.is_closed
    assert len(wire.transport.writes) == 2
    wire.send(request())
    streaming.streams[1].finish_with(LAST_CHUNK)
    assert bodies(wire) == [b"abc", b""]
    assert streaming.gone == []


def test_finished_stream_waits_for_earlier_responses() -> None:
    later, streaming = Later(), Streaming()
    wire = Wire(lambda got: (later if got.path == b"/0" else streaming)(got))
    wire.send(request("GET", "/0") + request("GET", "/1") + request("GET", "/2"))
    streaming.streams[0].finish_with(chunk(b"1") + LAST_CHUNK)
    assert wire.sent == b""
    later.respond(0)
    streaming.streams[1].finish_with(chunk(b"2") + LAST_CHUNK)
    assert bodies(wire) == [b"/0", b"1", b"2"]


@pytest.mark.parametrize("whole", [False, True])
@pytest.mark.parametrize(
    ("method", "version", "headers", "framing", "body"),
    [
        ("GET", "1.1", [], "chunked", b"abcdef"),
        ("GET", "1.1", ["Connection: close"], "chunked", b"abcdef"),
        ("HEAD", "1.1", [], "none", b""),
        ("GET", "1.0", [], "close", b"abcdef"),
        ("GET", "1.0", ["Connection: keep-alive"], "close", b"abcdef"),
    ],
)
def test_chunked_response_is_the_same_whether_sent_whole_or_streamed(
    whole: bool, method: str, version: str, headers: list[str], framing: str, body: bytes
) -> None:
    framed = chunk(b"abc") + chunk(b"def") + LAST_CHUNK

    def handler(got: Request) -> None:
        if whole:
            got.respond_in_chunks(200, b"X-A: 1\r\n", framed)
        else:
            got.start_stream(200, b"X-A: 1\r\n").finish_with(framed)

    wire = Wire(handler).send(request(method, version=version, headers=headers)).settle()
    (response,) = wire.responses(method)
    assert (response.version, response.framing, response.body) == (
        f"HTTP/{version}",
        framing,
        body,
    )
    names = ["X-A", "Date"] + (["Transfer-Encoding"] if version == "1.1" else [])
    names += ["Connection"] if framing == "close" or bool(headers) else []
    assert [name for name, _ in response.headers] == names
    assert wire.lost == ("Connection" in names)


def test_chunked_response_waits_for_earlier_responses() -> None:
    later = Later()

    def handler(got: Request) -> None:
        if got.path == b"/0":
            later(got)
        else:
            got.respond_in_chunks(200, b"", chunk(got.path) + LAST_CHUNK)

    wire = Wire(handler).send(request("GET", "/0") + request("GET", "/1"))
    assert wire.sent == b""
    later.respond(0)
    assert bodies(wire) == [b"/0", b"/1"]


def test_connection_is_reused_after_stream() -> None:
    streaming = Streaming()
    wire = Wire(streaming).send(request())
    streaming.streams[0].finish()
    wire.send(request())
    streaming.streams[1].write(b"x")
    streaming.streams[1].finish()
    assert bodies(wire) == [b"", b"x"]
    assert not wire.lost


@pytest.mark.parametrize("headers", [[], ["Connection: keep-alive"]])
def test_http10_stream_is_terminated_by_closing_the_connection(headers: list[str]) -> None:
    streaming = Streaming()
    wire = Wire(streaming).send(request(version="1.0", headers=headers) + request(version="1.0"))
    streaming.streams[0].write(b"abc")
    streaming.streams[0].write_chunk(chunk(b"def\r\n"))
    streaming.streams[0].finish()
    response = wire.settle().response()
    assert (response.version, response.framing, response.body) == (
        "HTTP/1.0",
        "close",
        b"abcdef\r\n",
    )
    assert response.header("Connection") == "close"
    assert wire.lost


def test_stream_waits_for_earlier_responses() -> None:
    later, streaming = Later(), Streaming()
    wire = Wire(lambda got: (later if got.path == b"/0" else streaming)(got))
    wire.send(request("GET", "/0") + request("GET", "/1") + request("GET", "/2"))
    first, second = streaming.streams
    first.write(b"abc")
    second.write(b"2")
    second.finish()
    assert wire.sent == b""
    assert first.queued_bytes > 0
    later.respond(0)
    first.write(b"def")
    first.finish()
    assert bodies(wire) == [b"/0", b"abcdef", b"2"]


def test_stream_to_a_stalled_client_is_aborted() -> None:
    streaming = Streaming()
    wire = Wire(streaming)
    wire.transport.blocked = True
    wire.send(request())
    (stream,) = streaming.streams
    for _ in range(200):
        stream.write(b"x" * 100_000)
        assert stream.queued_bytes <= WINDOW_BYTES + MAX_BACKLOG_BYTES + 200_100
    assert wire.transport.aborted
    assert streaming.gone == []
    wire.settle()
    assert streaming.gone == [0]
    assert stream.queued_bytes == 0
    stream.write(b"x")
    stream.finish()


def test_waiting_stream_with_too_much_data_is_aborted() -> None:
    streaming = Streaming()
    later = Later()
    wire = Wire(lambda got: (later if got.path == b"/0" else streaming)(got))
    wire.send(request("GET", "/0") + request("GET", "/1"))
    streaming.streams[0].write(b"x" * WINDOW_BYTES)
    streaming.streams[0].write(b"x" * MAX_BACKLOG_BYTES)
    assert not wire.transport.aborted
    streaming.streams[0].write(b"x")
    wire.settle()
    assert streaming.gone == [0]


def test_stream_continues_after_back_pressure() -> None:
    streaming = Streaming()
    wire = Wire(streaming)
    wire.transport.blocked = True
    wire.send(request())
    for _ in range(100):
        streaming.streams[0].write(b"x" * 1000)
    wire.transport.blocked = False
    wire.transport.take(200_000)
    streaming.streams[0].write(b"end")
    assert wire.response().body == b"x" * 100_000 + b"end"


def test_large_message_to_a_stalled_client_is_queued_in_order() -> None:
    streaming = Streaming()
    wire = Wire(streaming).send(request())
    (stream,) = streaming.streams
    wire.transport.blocked = True
    framed = chunk(bytes(100_000) + b"end")
    stream.begin_large()
    stream.begin_message(len(framed))
    stream.write_pieces([framed[:10], framed[10:-10]])
    stream.write_pieces([framed[-10:]])
    stream.end_large()
    stream.finish()
    wire.transport.blocked = False
    wire.transport.take(200_000)
    assert wire.response().chunks == [bytes(100_000) + b"end"]


@pytest.mark.parametrize("is_partial", [False, True])
def test_slow_client_gets_the_error_text_only_between_messages(is_partial: bool) -> None:
    streaming = Streaming()
    wire = Wire(streaming).send(request())
    (stream,) = streaming.streams
    stream.too_slow_text = b"too slow"
    framed = chunk(b"message")
    stream.begin_large()
    stream.begin_message(len(framed))
    stream.write_pieces([framed[:5] if is_partial else framed])
    stream.give_up("is slow")
    if is_partial:
        assert wire.transport.aborted
        assert wire.sent.endswith(framed[:5])
    else:
        assert not wire.transport.aborted
        assert wire.response().chunks == [b"message", b"too slow"]


def test_stream_after_disconnect_is_closed() -> None:
    later = Later()
    wire = Wire(later).send(request())
    wire.disconnect()
    stream = later.requests[0].start_stream(200)
    assert stream.is_closed
    stream.write(b"x")
    stream.finish()
