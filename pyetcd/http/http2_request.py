"""Serves plain HTTP requests over HTTP/2, using the same handlers as HTTP/1.1."""

from collections.abc import Callable

from pyetcd.http import request_head
from pyetcd.http.budget import LARGE_BYTES
from pyetcd.http.outbox import FOREVER
from pyetcd.http.pipeline import Shared
from pyetcd.http.request import Request
from pyetcd.http.response import (
    BODYLESS,
    TEXT_PLAIN,
    TOO_MANY_REQUESTS,
    StreamedResponse,
    refusal_text,
    unframed,
)
from pyetcd.http.streams import Http2Stream, Streams
from pyetcd.protocol.framing.frames import INTERNAL_ERROR, PROTOCOL_ERROR, RST_STREAM, frame, number
from pyetcd.protocol.framing.hpack import TIMEOUT

# Headers that are translated into the request line and the Host header
_TRANSLATED = frozenset((b":method", b":scheme", b":authority", b":path", b"host"))
# Connection-specific headers, which HTTP/2 forbids
_DROPPED = frozenset((b"connection", b"transfer-encoding"))


class RequestStream(Http2Stream):
    """The HTTP/2 stream of one request, which also serves as the request's `RequestConnection`.

    Invariants:
    1. The request is in `_incoming` until its body is complete, and then in `_started` until its
       response is complete. Both are None after a refusal.
    """

    __slots__ = ("_body", "_incoming", "_shared", "_size", "_started")

    def __init__(
        self, streams: Streams, stream_id: bytes, headers: dict[bytes, bytes], shared: Shared
    ) -> None:
        super().__init__(streams, stream_id, headers)
        self._shared = shared
        self._body = bytearray()
        # The body size from the Content-Length header, or 0 if unknown
        self._size = 0
        self._incoming: Request | None = None
        self._started: Request | None = None
        try:
            self._incoming = self._read_head(headers)
        except request_head.Refused as refused:
            self._refuse(refused)

    def _read_head(self, headers: dict[bytes, bytes]) -> Request:
        fields = [field for field in headers.items() if field[0] not in _TRANSLATED]
        authority = headers.get(b":authority") or headers.get(b"host")
        if authority is not None:
            fields.insert(0, (b"host", authority))
        if self.timeout is not None:
            fields.append((TIMEOUT, self.timeout))
        for name, value in fields:
            request_head.check_header(name, value)
        parsed = request_head.Headers(tuple(fields))
        request = request_head.create(self, headers[b":method"], headers[b":path"], parsed)
        if parsed.length > self._shared.limits.body_bytes:
            raise request_head.Refused(413)
        self._size = parsed.length
        if parsed.expects_continue:
            self.send_headers(((b":status", b"100"),))
        return request

    # --- called by the HTTP/2 connection ---

    def on_data(self, data: bytes) -> None:
        if self._incoming is not None:
            self._body += data
            received = len(self._body)
            if received > self._shared.limits.body_bytes:
                self._refuse(request_head.Refused(413))
            elif not self.hold(len(data)) or (
                received > LARGE_BYTES and not self.count_upload(received, self._size)
            ):
                self.on_refused()

    def on_refused(self) -> None:
        """Respond with 429, because the incoming request exceeds the memory budget."""
        self._refuse(request_head.Refused(429, TOO_MANY_REQUESTS))

    def on_end(self) -> None:
        request, self._incoming = self._incoming, None
        if request is None:
            return
        if int(request.header(b"content-length") or len(self._body)) != len(self._body):
            self.reset_with(PROTOCOL_ERROR)
            return
        request.body, self._body = bytes(self._body), bytearray()
        self._started = request
        try:
            self._shared.handler(request)
        except Exception as bug:
            self.crash(bug)

    def on_reset(self) -> bool:
        """Report the cancellation to the handler's disconnect callback, if there is one."""
        request, self._incoming = self._started, None
        if request is None or not (request.stream or request.on_disconnect):
            return request is not None
        self._started = None
        if request.stream is not None:
            request.stream.abort()
        self._notify(request.stream or request)
        return False

    def on_shutdown(self) -> None:
        """Close an event stream, or reset a request that is waiting for an event."""
        request = self._started
        if request is None:
            return
        if request.stream is None:
            if request.waits_for_event:
                self.reset()
        elif not request.stream.is_finite:
            self._notify(request.stream)
            request.stream.finish()

    def _notify(self, told: Request | StreamedResponse) -> None:
        notify, told.on_disconnect = told.on_disconnect, None
        try:
            if notify is not None:
                notify()
        except Exception as bug:
            self.crash(bug)

    # --- RequestConnection: called by the request ---

    @property
    def is_secure(self) -> bool:
        return self.streams.transport.get_extra_info("sslcontext") is not None

    def crash(self, exc: BaseException) -> None:
        self.drop()
        self._shared.on_crash(exc)

    def hold_for(self, request: Request, size: int) -> bool:
        return self.hold(size)

    def release_for(self, request: Request, size: int) -> None:
        self.release(size)

    def respond(
        self, request: Request, status: int, head: bytes, body: bytes, *, is_chunked: bool
    ) -> None:
        if is_chunked:
            body = unframed(body)
        has_body = status not in BODYLESS
        length = b"Content-Length: %d\r\n" % len(body) if has_body else b""
        self._send_head(status, request.extra_head + head + length)
        if has_body and request.method != b"HEAD":
            self.write_data(body)
        self._end()

    def start_stream(
        self,
        request: Request,
        status: int,
        head: bytes,
        on_disconnect: Callable[[], object] | None,
    ) -> StreamedResponse:
        self._send_head(status, request.extra_head + head)
        has_body = request.method != b"HEAD"
        # Disable this stream's timeout, because the `StreamedResponse` has its own.
        self.patience_seconds = FOREVER
        request.stream = StreamedResponse(
            self, self.account, on_disconnect, chunked=False, body=has_body
        )
        if self.is_closed:
            request.stream.abort()
            self._end()
        else:
            request.stream.open()
        return request.stream

    def _send_head(self, status: int, lines: bytes) -> None:
        fields = [(b":status", b"%d" % status)]
        for line in (lines + self._shared.date).splitlines():
            name, _, value = line.partition(b": ")
            if name.lower() not in _DROPPED:
                fields.append((name.lower(), value))
        self.send_headers(tuple(fields))

    def _refuse(self, refused: request_head.Refused) -> None:
        self._incoming = None
        self._body = bytearray()
        text = refusal_text(refused.status, refused.detail)
        self._send_head(refused.status, TEXT_PLAIN + b"Content-Length: %d\r\n" % len(text))
        self.write_data(text)
        self.finish(())

    def _end(self) -> None:
        self._started = None
        self.finish(())

    # --- StreamConnection: called by a streamed response ---

    @property
    def write_paused(self) -> bool:
        return self.queued_bytes > 0

    def write(self, data: bytes) -> None:
        self.write_data(data)
        if self.queued_bytes and self._started is not None and self._started.stream is not None:
            self._started.stream.pause()

    def send_next(self) -> None:
        """Send a frame, and pull more from the response once the queue is empty."""
        super().send_next()
        if self._started is not None and self._started.stream is not None:
            self._started.stream.resume()

    def end_stream(self, stream: StreamedResponse) -> None:
        self._end()

    def drop(self) -> None:
        if self.abort():
            self.streams.open.pop(self.id, None)
            self.streams.send(frame(RST_STREAM, 0, self.id, number(INTERNAL_ERROR)))
        # Notify the handler later, because the caller may be iterating over a set of streams.
        assert self._shared.call_soon is not None, "HTTP/2 needs an event loop"
        self._shared.call_soon(self._on_dropped)

    def _on_dropped(self) -> None:
        self.on_reset()
        # Mark the request as finished, because the handler has stopped working on it.
        self._end()
