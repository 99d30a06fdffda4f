"""Ordinary requests over HTTP/2 have the handlers of HTTP/1.1."""

from collections.abc import Callable
from itertools import product
from types import SimpleNamespace

import pytest

from pyetcd.http import TEXT_PLAIN, Request
from pyetcd.http.budget import CONNECTION_BYTES
from pyetcd.http.response import TOO_MANY_REQUESTS
from pyetcd.http.streams import Http2Stream
from pyetcd.protocol.framing import frames as f
from tests.support.http import Wire
from tests.support.http2 import OneConnection, field, head

GET = b"\x82\x86\x84" + field(b":authority", b"host:1")
POST = b"\x83\x86\x84" + field(b":authority", b"host:1")


class Server(OneConnection):
    """A connection whose requests the test answers."""

    def __init__(self, handler: Callable[[Request], None] | None = None) -> None:
        self.requests: list[Request] = []
        super().__init__(self._note_streams, handler or self.requests.append)
        self.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
        self.take()

    def _note_streams(self, streams: object, *_: object) -> None:
        self.streams = streams

    def statuses(self) -> list[bytes]:
        """Return the end of the first header block of each answer."""
        return [frame.payload for frame in self.frames() if frame.kind == f.HEADERS]


def data(body: bytes, *, end: bool = True) -> bytes:
    return f.frame(f.DATA, f.END_STREAM if end else 0, f.number(1), body)


def test_handler_responds_as_in_http1() -> None:
    server = Server()
    path = field(b":path", b"/a%20b?c=d")
    server.receive(head(1, b"\x83\x86" + path + field(b":authority", b"host:1"), end=False))
    server.receive(data(b"bo", end=False) + data(b"dy"))
    (request,) = server.requests
    assert (request.method, request.path, request.query) == (b"POST", b"/a b", b"c=d")
    assert (request.header(b"host"), request.body) == (b"host:1", b"body")
    request.respond(404, TEXT_PLAIN, b"text")
    server.turn()
    headers, body, end = (frame for frame in server.frames() if frame.kind != f.WINDOW_UPDATE)
    assert headers.payload.startswith(b"\x8d")  # ":status: 404"
    assert b"text/plain" in headers.payload
    assert b"connection" not in headers.payload
    assert (body.payload, end.payload, end.flags) == (b"text", b"", f.END_STREAM)
    assert not server.connection._streams.open


def test_handler_sees_the_deadline_of_each_request() -> None:
    server = Server()
    deadlines = [b"1S", b"2S", b"2S", b"", None]
    for number, value in enumerate(deadlines):
        fields = GET if value is None else GET + field(b"grpc-timeout", value)
        server.receive(head(2 * number + 1, fields))
    assert [request.header(b"grpc-timeout") for request in server.requests] == deadlines


def test_event_stream_closes_when_its_client_disconnects() -> None:
    server = Server()
    server.receive(head(1, GET))
    left: list[bool] = []
    stream = server.requests[0].start_stream(200, b"", lambda: left.append(True))
    server.turn()
    assert [frame.kind for frame in server.frames()] == [f.HEADERS]
    stream.write(b"event")
    server.turn()
    assert [frame.payload for frame in server.frames()] == [b"event"]
    server.receive(f.frame(f.RST_STREAM, 0, f.number(1), f.number(8)))
    assert left
    stream.write(b"event")
    server.turn()
    assert server.frames() == []


def test_shutdown_terminates_streams_and_waiting_requests() -> None:
    server = Server()
    server.receive(head(1, GET) + head(3, GET) + head(5, GET))
    stream, waiting, answering = server.requests
    stream.start_stream(200)
    waiting.on_disconnect = lambda: None
    server.connection.shut_down()
    server.turn()
    assert [int.from_bytes(id) for id in server.connection._streams.open] == [5]
    answering.respond(200)
    server.turn()
    assert not server.connection._streams.open


def test_cancelled_write_counts_until_it_completes() -> None:
    """Otherwise, a client could start any number of writes."""
    server = Server()
    server.receive(head(1, POST) + f.frame(f.RST_STREAM, 0, f.number(1), f.number(8)))
    assert server.connection._streams.abandoned == 1
    server.requests[0].respond(200)
    assert server.connection._streams.abandoned == 0


def test_bug_in_a_handler_fails_only_its_request() -> None:
    def handle(request: Request) -> None:
        raise RuntimeError("a bug")

    server = Server(handle)
    server.receive(head(1, GET))
    assert [(frame.kind, frame.stream) for frame in server.frames()] == [(f.RST_STREAM, 1)]
    assert server.connection._streams.abandoned == 0
    assert len(server.crashes) == 1


@pytest.mark.parametrize(
    "fields",
    [
        GET + field(b"a", b"b\r\nx-etcd-proxy: 1"),
        GET + field(b"a:b", b"c"),
        b"\x82\x86" + field(b":path", b"/a b"),
        b"\x86\x84" + field(b":method", b"G\nT"),
    ],
)
def test_malformed_request_is_refused(fields: bytes) -> None:
    server = Server()
    server.receive(head(1, fields))
    assert server.requests == []
    assert server.statuses()[0].startswith(b"\x8c")  # ":status: 400"


def test_content_length_mismatch_resets_the_stream() -> None:
    server = Server()
    server.receive(head(1, POST + field(b"content-length", b"5"), end=False) + data(b"1234"))
    assert server.requests == []
    (reset,) = [frame for frame in server.frames() if frame.kind == f.RST_STREAM]
    assert reset.payload == f.number(f.PROTOCOL_ERROR)


def test_body_that_exceeds_the_connection_budget_is_refused() -> None:
    server = Server()
    server.connections.budget.resize(CONNECTION_BYTES + 50_000)
    server.receive(head(1, POST, end=False) + data(bytes(16_000), end=False) * 3 + data(b""))
    assert server.requests == []
    assert TOO_MANY_REQUESTS in server.take()


@pytest.mark.parametrize("version", [1, 2])
def test_certificate_identifies_nobody_if_any_header_reveals_a_proxy(version: int) -> None:
    marks = b"x-etcd-proxy forwarded via x-real-ip".split()
    marks += [b"x-forwarded-" + word for word in (b"for", b"host", b"proto")]
    certificate = {"subject": [[("commonName", "root")]], "serialNumber": "01"}
    tls = {"sslcontext": SimpleNamespace(names_users=True), "peercert": certificate}
    for extra in ({}, tls | {"peercert": None}, tls):
        server = Server()
        wire = Wire(server.requests.append)
        wire.transport.get_extra_info = server.transport.get_extra_info = extra.get
        cases = product([b"", b"1"], [b"other", *marks])
        for number, (value, name) in enumerate(cases):
            if version == 1:
                wire.send(b"GET / HTTP/1.1\r\nHost: x\r\n%b: %b\r\n\r\n" % (name.title(), value))
            else:
                fields = b"\x82\x87\x84" + field(name, value)  # Any client can claim https.
                server.receive(head(2 * number + 1, fields))
            request, is_own = server.requests.pop(), extra is tls and name not in marks
            assert (request.common_name, request.has_certificate) == (
                "root" if is_own else "",
                is_own,
            )
            if version == 2:  # A gRPC call has only a stream.
                call = Http2Stream(server.streams, f.number(99), {name: value})
                assert (call.common_name, call.has_certificate) == (
                    "root" if is_own else "",
                    is_own,
                )
            assert request.is_secure == bool(extra)
            request.respond(200)


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("header", [b"authorization", b"token"])
def test_request_inherits_no_identity_from_another_request_or_connection(
    version: int, header: bytes
) -> None:
    """A proxy's connection carries many users, and two CAs may issue the same serial number."""
    context, requests, expected = SimpleNamespace(names_users=True), [], []
    pairs = product([b"Basic YQ==", b"Basic yq==", b"", None], repeat=2)
    values = [value for pair in pairs for value in pair]
    for user in ("root", "guest", ""):
        certificate = {"subject": [[("commonName", user)]], "serialNumber": "01"} if user else None
        server, wire = Server(requests.append), Wire(requests.append)
        extra = {"sslcontext": context, "peercert": certificate}
        wire.transport.get_extra_info = server.transport.get_extra_info = extra.get
        for number, value in enumerate(values):
            sent = (b"other", b"") if value is None else (header, value)
            if version == 1:
                wire.send(b"GET / HTTP/1.1\r\nHost: x\r\n%b: %b\r\n\r\n" % sent)
            else:
                server.receive(head(2 * number + 1, GET + field(*sent)))
            requests[-1].respond(200)
            expected.append((user, value))
    assert [(request.common_name, request.header(header)) for request in requests] == expected
