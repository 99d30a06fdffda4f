"""Starts the requests of one connection, and sends their answers in the same order.

`protocol.py` submits complete requests here, and requests write their answers here. Pipelined
requests that change nothing overlap. Any other request waits for the answers to those before it
(RFC 9112 9.3.2). The pipeline stops reading when too many requests wait.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias

from pyetcd.certificates.tls import common_name
from pyetcd.http.budget import BACKLOG_BYTES, DEFAULT_BUDGET_BYTES, Account, ConnectionBudget
from pyetcd.http.departures import Departures
from pyetcd.http.flushes import Flushes
from pyetcd.http.request import Request
from pyetcd.http.response import BODYLESS, CONTINUE, STATUS_LINES, StreamedResponse, status_line
from pyetcd.http.streams import peer_address
from pyetcd.http.uploads import Upload

Handler: TypeAlias = Callable[[Request], None]

# Methods that change nothing (RFC 9110 9.2.1).
SAFE_METHODS: Final = frozenset((b"GET", b"HEAD", b"OPTIONS"))
_CHUNKED: Final = b"Transfer-Encoding: chunked\r\n"


class Limits(NamedTuple):
    """Limits for the connections, memory and time that clients use."""

    # Further connections are closed at once.
    connections: int = 1 << 20
    # Low, because a connection can have many waiting requests.
    head_bytes: int = 128 << 10
    # Larger than any valid form, because the API itself refuses forms that are too long.
    body_bytes: int = 16 << 20
    # The memory that all clients together can use; see `budget.py`.
    budget_bytes: int = DEFAULT_BUDGET_BYTES
    # Unanswered requests of one connection.
    pipelined: int = 32
    # An idle connection is closed after this time.
    idle_seconds: int = 300
    # Time for a head, from its first byte, or from the start of the connection for the first
    # head. Then time for the body.
    head_seconds: int = 30
    body_seconds: int = 300
    # A client that has closed its side may have left. The server waits so long for its answer.
    half_open_seconds: int = 30
    # After a refusal, the server still reads for this time, and discards the data.
    linger_seconds: int = 2


@dataclass(slots=True, eq=False, repr=False)
class Shared:
    """The state that all connections of a listener share."""

    handler: Handler
    # Receives exceptions of handlers.
    on_crash: Callable[[BaseException], None]
    limits: Limits
    # The current Date header line.
    date: bytes
    # Calls back in the next event-loop iteration; None before the listener starts.
    call_soon: Callable[[Callable[[], None]], object] | None = None
    # Calls back after some seconds; None before the listener starts.
    call_later: Callable[[float, Callable[[], None]], object] | None = None
    # Closes connections whose clients have left; None before the listener starts.
    departures: Departures | None = None
    # Paces the writes of HTTP/2 streams; None before the listener starts.
    flushes: Flushes | None = None
    # Receives a connection that begins with HTTP/2, and its first data. None refuses these.
    switch_to_http2: Callable[[asyncio.Transport, bytes], None] | None = None


class Pipeline:
    """The complete requests of one connection, until their answers are sent.

    Invariants:
      1. Answers are sent in the order of the requests.
      2. `_pending` has the started requests whose answers are not sent. An unsafe request is alone.
      3. `_backlog` has the requests that are not started. Reading stops at `Limits.pipelined`
         requests or BACKLOG_BYTES.
      4. After `on_connection_lost`, both are empty and `transport` is None.
    """

    def __init__(
        self, shared: Shared, transport: asyncio.Transport, budget: ConnectionBudget
    ) -> None:
        self._shared = shared
        # None after the connection is lost.
        self.transport: asyncio.Transport | None = transport
        self._write: Callable[[bytes], None] = transport.write
        self._pending: deque[Request] = deque()
        self._backlog: deque[Request] = deque()
        self._backlog_bytes = 0
        self._advancing = False
        # No further request is started.
        self._is_closing = False
        # After a refusal, input is read and discarded.
        self.lingering = False
        # The client has closed its side, and can still receive answers.
        self.is_half_open = False
        # The client waits for 100 Continue.
        self.continue_due = False
        # The client reads too slowly.
        self.write_paused = False
        self._is_resume_due = False
        self.reading_paused = False
        # The rest of the last read is processed in the next event-loop iteration.
        self._has_deferred = False
        # Seconds since an answer was sent, or the client received a part of one.
        self.stalled_seconds = 0
        self.account = Account(budget, self, is_secure=self.is_secure)
        # The latest large request, until it is answered
        self.upload: Upload | None = None

    # --- RequestConnection: called by requests and streams ---

    @property
    def remote_address(self) -> str:
        """The client's `host:port`; empty for a unix socket or a lost connection."""
        return "" if self.transport is None else peer_address(self.transport)

    @property
    def common_name(self) -> str:
        """The common name of the client's certificate; empty without a verified one."""
        return "" if self.transport is None else common_name(self.transport)

    @property
    def is_secure(self) -> bool:
        """Whether the connection uses TLS."""
        transport = self.transport
        return transport is not None and transport.get_extra_info("sslcontext") is not None

    @property
    def has_left(self) -> bool:
        """Whether the client has closed the connection, or its side of it."""
        return self.transport is None or self.is_half_open

    def hold_for(self, request: Request, size: int) -> bool:
        """Charge for a request until its response is sent; return False if that is refused."""
        if request.held_bytes:
            if not self.account.admit(size):
                return False
            request.held_bytes += size
        return True

    def release_for(self, request: Request, size: int) -> None:
        """Give back what `hold_for` has charged."""
        if request.held_bytes:
            request.held_bytes -= size
            self.account.release(size)

    def respond(
        self, request: Request, status: int, head: bytes, body: bytes, *, is_chunked: bool
    ) -> None:
        """Send a complete answer after those of earlier requests."""
        if request.is_plain and status not in BODYLESS:
            data = b"%b%b%b%b\r\n%b" % (
                STATUS_LINES[status],
                head,
                self._shared.date,
                _CHUNKED if is_chunked else b"Content-Length: %d\r\n" % len(body),
                body,
            )
        elif is_chunked:
            self.start_stream(request, status, head, None).finish_with(body)
            return
        else:
            length = b"" if status in BODYLESS else b"Content-Length: %d\r\n" % len(body)
            data = self._head(request, status, head, length)
            if request.method != b"HEAD" and status not in BODYLESS:
                data += body
        self._deliver(request, data)

    def start_stream(
        self,
        request: Request,
        status: int,
        head: bytes,
        on_disconnect: Callable[[], object] | None,
    ) -> StreamedResponse:
        """Begin an answer after those of earlier requests."""
        if request.http10:
            # HTTP/1.0 has no chunks, so only the end of the connection ends the body.
            request.keep_alive = False
        request.stream = stream = StreamedResponse(
            self,
            self.account,
            on_disconnect,
            chunked=not request.http10,
            body=request.method != b"HEAD",
        )
        if self.transport is None:
            stream.abort()
        elif self._pending and self._pending[0] is request:
            stream.open()
        stream.write_data(self._head(request, status, head, b"" if request.http10 else _CHUNKED))
        return stream

    def _head(self, request: Request, status: int, head: bytes, last: bytes) -> bytes:
        """Return the head of an answer that needs more than the usual header lines."""
        line = status_line(status, http10=request.http10)
        if not request.keep_alive:
            last += b"Connection: close\r\n"
        elif request.http10:
            last += b"Connection: keep-alive\r\n"
        return b"%b%b%b%b%b\r\n" % (line, request.extra_head, head, self._shared.date, last)

    def _deliver(self, request: Request, data: bytes) -> None:
        pending = self._pending
        if not pending or pending[0] is not request:
            request.answer = data
            request.held_bytes += len(data)
            self.account.charge(len(data))
            return
        self.write(data)
        self._go_on_after(request)

    def has_own_window(self) -> bool:
        """Return True, because HTTP/1.1 has no flow control besides that of the socket."""
        return True

    def write(self, data: bytes) -> None:
        """Pass data to the socket, and charge for what it cannot send yet."""
        self._write(data)
        if self.write_paused:
            self.check_progress()

    def end_stream(self, stream: StreamedResponse) -> None:
        """Go on with the next request, because the answer of the first one is complete."""
        if self._pending and self._pending[0].stream is stream:
            self._go_on_after(self._pending[0])

    def drop(self) -> None:
        """Break off a response, for which HTTP/1.1 has to drop the connection."""
        self.abort()

    def abort(self) -> None:
        """Drop the connection. The event loop calls `on_connection_lost` later."""
        self._is_closing = True
        if self.transport is not None:
            self.transport.abort()

    # --- called by the protocol ---

    @property
    def is_idle(self) -> bool:
        """Whether all requests are answered."""
        return not self._pending and not self._backlog

    @property
    def can_stay_half_open(self) -> bool:
        """Whether the server can still answer after the client has closed its side."""
        return self.transport is not None and not self.is_secure

    @property
    def waits_for_events(self) -> bool:
        """Whether some answer would need an event to end."""
        return any(
            r.waits_for_event if r.stream is None else not r.stream.is_finite for r in self._pending
        )

    @property
    def has_stream(self) -> bool:
        """Whether the first pending answer is being sent in pieces."""
        return self._stream is not None

    @property
    def _stream(self) -> StreamedResponse | None:
        """The answer to the first pending request if it is a stream."""
        return self._pending[0].stream if self._pending else None

    def submit(self, request: Request) -> None:
        """Start the request now or after earlier ones."""
        if not self._backlog and self._may_start(request):
            self._start(request)
        elif not self._is_closing:
            self._backlog.append(request)
            self._backlog_bytes += len(request.body)
            limits = self._shared.limits
            if len(self._backlog) >= limits.pipelined or self._backlog_bytes > BACKLOG_BYTES:
                self.pause_reading()

    def defer(self, go_on: Callable[[], None]) -> bool:
        """Pause reading, and call `go_on` in the next event-loop iteration.

        Returns False without an event loop.
        """
        if self._shared.call_soon is None:
            return False
        self._has_deferred = True
        self.pause_reading()
        self._shared.call_soon(go_on)
        return True

    def resume_after_defer(self) -> None:
        """Read again, because the deferred data is processed."""
        self._has_deferred = False
        self.read_on()

    def pause_reading(self) -> None:
        """Stop reading until `read_on`."""
        if not self.reading_paused and self.transport is not None:
            self.reading_paused = True
            self.transport.pause_reading()

    def read_on(self) -> None:
        """Resume reading, unless a request still waits."""
        if not self._backlog and not self._is_closing and not self.account.awaits_turn:
            self._resume_reading()

    def end_upload(self) -> None:
        """Let other large requests have the turn of this connection."""
        upload, self.upload = self.upload, None
        if upload is not None:
            upload.end()

    def advance(self) -> None:
        """Send waiting answers and start waiting requests, as far as possible."""
        if self._advancing:
            return  # called from the loop below
        self._advancing = True
        while self._step():
            pass
        self._advancing = False
        self.read_on()

    def pause_writing(self) -> None:
        """Start no more requests, because the client reads too slowly."""
        self.write_paused = True
        self._is_resume_due = False
        stream = self._stream
        if stream is not None:
            stream.pause()
        self.stalled_seconds = 0

    def resume_writing(self) -> None:
        """Start requests again, because the client has read the answers."""
        self._is_resume_due = True
        # Not now, because asyncio loses a connection twice if it is closed within this callback.
        if self._shared.call_soon is None:
            self._resume()
        else:
            self._shared.call_soon(self._resume)

    def _resume(self) -> None:
        if not self._is_resume_due or self.transport is None:
            return
        self._is_resume_due = self.write_paused = False
        self.account.count_socket(0)
        stream = self._stream
        if stream is not None:
            stream.resume()
        self.stalled_seconds = 0
        self.advance()

    def check_progress(self) -> None:
        """Note what the socket has not sent, and reset `stalled_seconds` if it is less now."""
        unsent = 0 if self.transport is None else self.transport.get_write_buffer_size()
        if unsent < self.account.socket_bytes:
            self.stalled_seconds = 0
        self.account.count_socket(unsent)

    def close_later(self) -> bool:
        """Close the connection soon, because the client has left.

        Returns False if the caller can close it now.
        """
        departures, transport = self._shared.departures, self.transport
        return departures is not None and transport is not None and departures.add(transport.close)

    def close_after_last_answer(self) -> None:
        """Close the connection after the answer to the last submitted request."""
        (self._backlog or self._pending)[-1].close_after_answer()

    def shut_down(self) -> None:
        """Close the connection after the answers to the started requests.

        Streams of events end now, after a call of `on_disconnect`. The connection closes at once if
        a handler still waits for an event.
        """
        self._backlog.clear()
        if not self._pending:
            self.end()
            return
        self.close_after_last_answer()
        for request in list(self._pending):
            stream = request.stream
            if stream is not None and not stream.is_finite:
                notify, stream.on_disconnect = stream.on_disconnect, None
                if notify is not None:
                    self.call(notify)
                stream.finish()
        if any(request.waits_for_event for request in self._pending):
            self.end()

    def end(self, *, linger: bool = False) -> None:
        """Close the connection when everything is sent.

        With `linger`, the client closes first. Otherwise unread input would reset the connection,
        and the client might lose the answer.
        """
        self._is_closing = True
        self._backlog.clear()
        transport = self.transport
        assert transport is not None, "end of a lost connection"
        if linger and transport.can_write_eof():
            self.lingering = True
            self._resume_reading()
            try:
                transport.write_eof()
            except OSError:
                transport.abort()  # the client has disconnected, and asyncio does not know it yet
        else:
            transport.close()

    def on_connection_lost(self) -> None:
        """Call `on_disconnect` of all unanswered requests and streams."""
        self.transport = None
        self._write = _drop
        self.account.close()
        self._is_closing = True
        self.end_upload()
        pending = list(self._pending)
        self._pending.clear()
        self._backlog.clear()
        for request in pending:
            if request.stream is not None:
                request.stream.abort()
            told = request if request.stream is None else request.stream
            notify, told.on_disconnect = told.on_disconnect, None
            if notify is not None:
                self.call(notify)

    def call(self, notify: Callable[[], object]) -> None:
        """Call an `on_disconnect`, which may fail."""
        try:
            notify()
        except Exception as exc:
            self.crash(exc)

    def crash(self, exc: BaseException) -> None:
        """Report a bug and drop the connection, because the state of its requests is unknown."""
        self.abort()
        self._shared.on_crash(exc)

    def _may_start(self, request: Request) -> bool:
        if self.write_paused or self._is_closing:
            return False
        pending = self._pending
        return not pending or (
            len(pending) < self._shared.limits.pipelined
            and request.method in SAFE_METHODS
            and pending[-1].method in SAFE_METHODS
        )

    def _start(self, request: Request) -> None:
        self._pending.append(request)
        if request.answer is not None:
            self._deliver(request, request.answer)
            return
        try:
            self._shared.handler(request)
        except Exception as exc:
            self.crash(exc)

    def _go_on_after(self, request: Request) -> None:
        """Remove the first pending request, and go on with the next one."""
        pending = self._pending
        pending.popleft()
        self.account.release(request.held_bytes)
        request.held_bytes = 0
        if self.upload is not None and self.upload.is_complete:
            self.end_upload()
        self.stalled_seconds = 0
        if not request.keep_alive:
            self.end(linger=request.is_refusal)
        elif pending or self._backlog or self.continue_due:
            self.advance()

    def _step(self) -> bool:
        """Send one answer or start one request; return False if nothing can be done."""
        if self._pending:
            first = self._pending[0]
            if first.answer is not None:
                self._deliver(first, first.answer)
                return True
            if first.stream is not None and not first.stream.is_opened:
                first.stream.open()
                return True
        if self._backlog and self._may_start(self._backlog[0]):
            request = self._backlog.popleft()
            self._backlog_bytes -= len(request.body)
            self._start(request)
            return True
        if self.continue_due and self.is_idle:
            self.continue_due = False
            self._write(CONTINUE)
        return False

    def _resume_reading(self) -> None:
        if self.reading_paused and not self._has_deferred and self.transport is not None:
            self.reading_paused = False
            self.transport.resume_reading()


def _drop(data: bytes) -> None:
    """Replace `transport.write` after the connection is lost."""
