"""Encodes responses: status lines, header lines, chunks, and chunked streams."""

from collections.abc import Callable, Mapping
from typing import Final, Protocol

from pyetcd.base.system.real_time import gmtime, strftime
from pyetcd.http.budget import WINDOW_BYTES, Account
from pyetcd.http.outbox import OPEN, Outbox

# The reason phrases of Go's net/http.
REASONS: Mapping[int, bytes] = {
    100: b"Continue",
    200: b"OK",
    201: b"Created",
    202: b"Accepted",
    204: b"No Content",
    206: b"Partial Content",
    301: b"Moved Permanently",
    302: b"Found",
    304: b"Not Modified",
    307: b"Temporary Redirect",
    400: b"Bad Request",
    401: b"Unauthorized",
    403: b"Forbidden",
    404: b"Not Found",
    405: b"Method Not Allowed",
    408: b"Request Timeout",
    409: b"Conflict",
    410: b"Gone",
    411: b"Length Required",
    412: b"Precondition Failed",
    413: b"Request Entity Too Large",
    415: b"Unsupported Media Type",
    417: b"Expectation Failed",
    421: b"Misdirected Request",
    429: b"Too Many Requests",
    431: b"Request Header Fields Too Large",
    500: b"Internal Server Error",
    501: b"Not Implemented",
    502: b"Bad Gateway",
    503: b"Service Unavailable",
    504: b"Gateway Timeout",
    505: b"HTTP Version Not Supported",
    508: b"Loop Detected",
}
# The status line for every code, even unknown ones, because a proxy may forward any status.
STATUS_LINES: Final[Mapping[int, bytes]] = {
    status: b"HTTP/1.1 %d %b\r\n" % (status, REASONS.get(status, b"status code %d" % status))
    for status in range(100, 600)
}
# Responses with these statuses have no body and no Content-Length (RFC 9110 8.6).
BODYLESS: Final = frozenset((204, 304))

CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
LAST_CHUNK: Final = b"0\r\n\r\n"
TEXT_PLAIN: Final = b"Content-Type: text/plain; charset=utf-8\r\n"
JSON_HEAD: Final = b"Content-Type: application/json\r\n"
# etcd's error message, used for requests that exceed their client's budget
TOO_MANY_REQUESTS: Final = b"etcdserver: too many requests"
# The header lines that Go's http.Error sends
ERROR_HEAD = TEXT_PLAIN + b"X-Content-Type-Options: nosniff\r\n"


class StreamConnection(Protocol):
    """The parts of a connection that its streams use."""

    @property
    def write_paused(self) -> bool:
        """Whether writing is paused. If so, `StreamedResponse.resume` will be called later."""

    def has_own_window(self) -> bool:
        """See `Outbox.has_own_window`."""

    def write(self, data: bytes) -> None:
        """Write data to the connection."""

    def end_stream(self, stream: StreamedResponse) -> None:
        """Continue with the next response, because `stream` is complete."""

    def drop(self) -> None:
        """Abort the response. `StreamedResponse.on_disconnect` is called later."""


class StreamedResponse(Outbox):
    """An HTTP/1.1 response whose body is sent in pieces.

    Nothing is sent before `open`, because the responses to earlier requests come first.
    """

    def __init__(
        self,
        connection: StreamConnection,
        account: Account,
        on_disconnect: Callable[[], object] | None,
        *,
        chunked: bool,
        body: bool,
    ) -> None:
        super().__init__(account)
        self._connection = connection
        self._chunked = chunked
        self._body = body
        self.is_opened = False
        # Whether `open` has been called and the connection is accepting data
        self._is_flowing = False
        # Called once if the client disconnects, or just before the server closes an unfinished
        # stream. In the latter case, the callback can still write.
        self.on_disconnect = on_disconnect
        # Set this if the response can complete without further events. A half-closed client then
        # still receives the rest of the response, and a graceful shutdown waits for it.
        self.is_finite = False
        # If set, a client that reads too slowly receives this as the end of the body, unless a
        # message is incomplete. Otherwise, it only sees a broken stream.
        self.too_slow_text = b""

    # --- called by handlers; these do nothing once the stream is closed ---

    def write(self, payload: bytes) -> None:
        if self._body:
            self.write_data(chunk(payload) if self._chunked else payload)

    def write_chunk(self, framed: bytes) -> None:
        """Send data that is already chunk-encoded, which lets many streams share the same bytes."""
        if self._body:
            self.write_data(framed if self._chunked else unframed(framed))

    def framing(self, size: int) -> tuple[bytes, bytes]:
        """Return the prefix and suffix for a chunk of this size that is written in pieces."""
        return (b"%x\r\n" % size, b"\r\n") if self._chunked else (b"", b"")

    def write_pieces(self, pieces: list[bytes]) -> None:
        # Join the pieces to avoid one system call per piece.
        super().write_pieces([b"".join(pieces)])

    def finish_with(self, framed: bytes) -> None:
        """Send the remaining chunks, which must end with LAST_CHUNK."""
        self.write_chunk(framed)
        if self.state == OPEN:
            self.on_disconnect = None
            self.end_output()

    def finish(self) -> None:
        self.finish_with(LAST_CHUNK)

    def on_too_slow(self) -> None:
        self.break_off()
        if self.too_slow_text and self.state == OPEN:
            framed = chunk(self.too_slow_text) + LAST_CHUNK
            self.write_piece(framed if self._chunked else self.too_slow_text)
            notify, self.on_disconnect = self.on_disconnect, None
            self.end_output()
            if notify is not None:
                notify()
        else:
            self.reset()

    def reset(self) -> None:
        """Abort the response, so that the client does not mistake it for a complete one."""
        if self.abort():
            self._connection.drop()

    # --- called by the connection ---

    def open(self) -> None:
        """Start sending, now that the responses to earlier requests have been sent."""
        self.is_opened = True
        self.resume()

    def pause(self) -> None:
        """Start queuing data instead of sending it, because the client is reading too slowly."""
        self._is_flowing = False

    def resume(self) -> None:
        """Send queued data for as long as the connection accepts it."""
        self._is_flowing = self.is_opened and not self._connection.write_paused
        while self._is_flowing and self.queued_bytes:
            self._connection.write(self.take(WINDOW_BYTES))
        self.after_take()

    # --- called by the outbox ---

    def write_now(self, data: bytes) -> bool:
        if self._is_flowing:
            self._connection.write(data)
            return True
        return False

    def write_piece(self, data: bytes) -> None:
        if self.queued_bytes or not self.write_now(data):
            super().write_piece(data)

    def on_queued(self) -> None:
        """Do nothing, because the connection will call `open` or `resume` once it can send."""

    def has_own_window(self) -> bool:
        return self._connection.has_own_window()

    def on_delivered(self) -> None:
        self._connection.end_stream(self)


def chunk(payload: bytes) -> bytes:
    """Encode a chunk. Return b"" for an empty payload, since an empty chunk would end the body."""
    return b"%x\r\n%b\r\n" % (len(payload), payload) if payload else b""


def unframed(framed: bytes) -> bytes:
    """Strip the chunk framing, for protocols without chunked encoding."""
    payloads = []
    position = 0
    while position < len(framed):
        start = framed.index(b"\r\n", position) + 2
        end = start + int(framed[position : start - 2], 16)
        payloads.append(framed[start:end])
        position = end + 2
    return b"".join(payloads)


def date_line(seconds: float) -> bytes:
    # Day and month names are English, because pyetcd never sets a locale.
    return strftime("Date: %a, %d %b %Y %H:%M:%S GMT\r\n", gmtime(seconds)).encode()


def refusal(status: int, detail: bytes, date: bytes) -> bytes:
    """Return the complete error response for a malformed request, with `Connection: close`."""
    text = refusal_text(status, detail)
    return b"%b%b%bConnection: close\r\nContent-Length: %d\r\n\r\n%b" % (
        STATUS_LINES[status],
        TEXT_PLAIN,
        date,
        len(text),
        text,
    )


def refusal_text(status: int, detail: bytes) -> bytes:
    return b"%d %b" % (status, REASONS[status]) + (b": " + detail if detail else b"")
