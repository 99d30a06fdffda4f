"""Starts the requests of one connection and sends their responses in the same order.

`protocol.py` submits complete requests here, and requests write their responses here. Pipelined
requests with safe methods run concurrently. Any other request waits for the responses to all
earlier ones (RFC 9112 9.3.2). The pipeline stops reading when too many requests are queued.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias

from pyetcd.base.certificates.tls import certificate_serial, common_name
from pyetcd.http.budget import DEFAULT_BUDGET_BYTES, LARGE_BYTES, Account, ConnectionBudget
from pyetcd.http.departures import Departures
from pyetcd.http.flushes import Flushes
from pyetcd.http.lingering import has_unsent, linger
from pyetcd.http.request import Request
from pyetcd.http.response import BODYLESS, CONTINUE, STATUS_LINES, StreamedResponse
from pyetcd.http.streams import peer_address
from pyetcd.http.uploads import Upload

Handler: TypeAlias = Callable[[Request], None]

# Read-only methods (RFC 9110 9.2.1)
SAFE_METHODS: Final = frozenset((b"GET", b"HEAD", b"OPTIONS"))
_CHUNKED: Final = b"Transfer-Encoding: chunked\r\n"


class Limits(NamedTuple):
    """Limits on the connections, memory and time that clients may use."""

    # The maximum number of open connections. Further connections are closed immediately.
    connections: int = 1 << 20
    # The size limit on a request head, kept low because a connection can queue many requests
    head_bytes: int = 128 << 10
    # The size limit on a body. It is higher than `FORM_BYTES`, so that an oversized form gets the
    # API's own error message instead of a generic 413.
    body_bytes: int = 16 << 20
    # The memory that all clients together can use; see `budget.py`.
    budget_bytes: int = DEFAULT_BUDGET_BYTES
    # The limit on outstanding requests per connection
    pipelined: int = 32
    # How long an idle connection stays open
    idle_seconds: int = 300
    # The timeouts for receiving a head and then a body. The first head is timed from the start of
    # the connection, and later ones from their first byte.
    head_seconds: int = 30
    body_seconds: int = 300
    # How long to wait for a response after a half-close, which may mean that the client is gone
    half_open_seconds: int = 30
    # How long the server keeps reading and discarding input before it closes a connection
    linger_seconds: int = 2


@dataclass(slots=True, eq=False, repr=False)
class Shared:
    """The state that all connections of a listener share."""

    handler: Handler
    on_crash: Callable[[BaseException], None]
    limits: Limits
    date: bytes
    # The next four fields need the event loop, so they are None until the listener starts.
    call_soon: Callable[[Callable[[], None]], object] | None = None
    call_later: Callable[[float, Callable[[], None]], object] | None = None
    departures: Departures | None = None
    flushes: Flushes | None = None
    # Takes over an HTTP/2 connection and its initial data. If None, HTTP/2 is refused.
    switch_to_http2: Callable[[asyncio.Transport, bytes], None] | None = None


class Pipeline:
    """The complete requests of one connection whose responses have not been sent yet.

    Invariants:
    1. Responses are sent in request order.
    2. `_pending` holds the started requests. A request with an unsafe method is alone in it.
    3. `_backlog` holds the requests that have not started. Reading pauses when the backlog reaches
       `Limits.pipelined` requests or LARGE_BYTES.
    4. After `on_connection_lost`, both queues are empty and `transport` is None.
    """

    def __init__(
        self, shared: Shared, transport: asyncio.Transport, budget: ConnectionBudget
    ) -> None:
        self._shared = shared
        self.transport: asyncio.Transport | None = transport
        self._write: Callable[[bytes], None] = transport.write
        self._pending: deque[Request] = deque()
        self._backlog: deque[Request] = deque()
        self._backlog_bytes = 0
        self._advancing = False
        # Whether the connection is closing, in which case no further request is started
        self._is_closing = False
        # Whether input is being read and discarded before the connection is closed
        self.lingering = False
        # Whether the client has half-closed the connection and can still receive responses
        self.is_half_open = False
        # Whether the client is waiting for 100 Continue
        self.continue_due = False
        # Whether the socket's write buffer is full
        self.write_paused = False
        self._is_resume_due = False
        self.reading_paused = False
        # Whether some received data is waiting to be parsed in the next event-loop iteration
        self._has_deferred = False
        # Seconds since a response was sent or the socket's write buffer drained
        self.idle_seconds = 0
        self.account = Account(budget, self, is_secure=self.is_secure)
        # The upload state of the latest large request, kept until its response is sent
        self.upload: Upload | None = None

    # --- RequestConnection: called by requests and streams ---

    @property
    def remote_address(self) -> str:
        return "" if self.transport is None else peer_address(self.transport)

    @property
    def certificate_serial(self) -> str:
        return "" if self.transport is None else certificate_serial(self.transport)

    @property
    def common_name(self) -> str:
        return "" if self.transport is None else common_name(self.transport)

    @property
    def is_secure(self) -> bool:
        transport = self.transport
        return transport is not None and transport.get_extra_info("sslcontext") is not None

    @property
    def has_left(self) -> bool:
        return self.transport is None or self.is_half_open

    def hold_for(self, request: Request, size: int) -> bool:
        """Charge `size` bytes until the response is sent. Return False if over budget."""
        if request.held_bytes:
            if not self.account.admit(size):
                return False
            request.held_bytes += size
        return True

    def release_for(self, request: Request, size: int) -> None:
        if request.held_bytes:
            request.held_bytes -= size
            self.account.release(size)

    def respond(
        self, request: Request, status: int, head: bytes, body: bytes, *, is_chunked: bool
    ) -> None:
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
        if request.http10:
            # HTTP/1.0 has no chunked encoding, so closing the connection delimits the body.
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
        """Build the head of a response that cannot use the fast path in `respond`."""
        line = STATUS_LINES[status]
        if request.http10:
            line = line.replace(b"HTTP/1.1", b"HTTP/1.0")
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
        """Write data to the socket. If the write buffer is full, charge for the unsent bytes."""
        self._write(data)
        if self.write_paused:
            self.check_progress()

    def end_stream(self, stream: StreamedResponse) -> None:
        if self._pending and self._pending[0].stream is stream:
            self._go_on_after(self._pending[0])

    def drop(self) -> None:
        """Abort a response. In HTTP/1.1, this requires dropping the connection."""
        self.abort()

    def abort(self) -> None:
        """Drop the connection. The event loop calls `on_connection_lost` later."""
        self._is_closing = True
        if self.transport is not None:
            self.transport.abort()

    # --- called by the protocol ---

    @property
    def is_idle(self) -> bool:
        return not self._pending and not self._backlog

    @property
    def can_stay_half_open(self) -> bool:
        """Whether the server can still respond after the client half-closes the connection."""
        return self.transport is not None and not self.is_secure

    @property
    def waits_for_events(self) -> bool:
        """Whether any pending response has to wait for an event, as a watch does."""
        return any(
            r.waits_for_event if r.stream is None else not r.stream.is_finite for r in self._pending
        )

    @property
    def has_stream(self) -> bool:
        return self._stream is not None

    @property
    def _stream(self) -> StreamedResponse | None:
        return self._pending[0].stream if self._pending else None

    def submit(self, request: Request) -> None:
        if not self._backlog and self._may_start(request):
            self._start(request)
        elif not self._is_closing:
            self._backlog.append(request)
            self._backlog_bytes += len(request.body)
            limits = self._shared.limits
            if len(self._backlog) >= limits.pipelined or self._backlog_bytes > LARGE_BYTES:
                self.pause_reading()

    def defer(self, go_on: Callable[[], None]) -> bool:
        """Pause reading, and call `go_on` in the next event-loop iteration.

        Does nothing and returns False if there is no event loop.
        """
        if self._shared.call_soon is None:
            return False
        self._has_deferred = True
        self.pause_reading()
        self._shared.call_soon(go_on)
        return True

    def resume_after_defer(self) -> None:
        self._has_deferred = False
        self.read_on()

    def pause_reading(self) -> None:
        """Stop reading until `read_on` is called."""
        if not self.reading_paused and self.transport is not None:
            self.reading_paused = True
            self.transport.pause_reading()

    def read_on(self) -> None:
        """Resume reading, unless a request is still queued or the connection is closing."""
        is_queued = self.upload is not None and self.upload.is_queued
        if self.lingering or not (self._backlog or self._is_closing or is_queued):
            self._resume_reading()

    def end_upload(self) -> None:
        upload, self.upload = self.upload, None
        if upload is not None:
            upload.end()

    def advance(self) -> None:
        """Send queued responses and start queued requests, as far as possible."""
        if self._advancing:
            return  # re-entered from the loop below
        self._advancing = True
        while self._step():
            pass
        self._advancing = False
        self.read_on()

    def pause_writing(self) -> None:
        """Stop starting requests, because the socket's write buffer is full."""
        self.write_paused = True
        self._is_resume_due = False
        stream = self._stream
        if stream is not None:
            stream.pause()

    def resume_writing(self) -> None:
        """Start requests again, because the socket's write buffer has drained."""
        self._is_resume_due = True
        # Defer `_resume`, because it may close the transport, and doing that inside this callback
        # would make asyncio call `connection_lost` twice.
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
        self.idle_seconds = 0
        self.advance()

    def check_progress(self) -> None:
        """Record the size of the write buffer, which also shows whether the client is reading."""
        if self.transport is not None:
            self.account.count_socket(self.transport.get_write_buffer_size())

    def close_later(self) -> bool:
        """Schedule closing the connection of a client that has disconnected.

        Returns False, and schedules nothing, if the caller may close the connection right away.
        """
        departures, transport = self._shared.departures, self.transport
        return departures is not None and transport is not None and departures.add(transport.close)

    def close_after_last_answer(self) -> None:
        (self._backlog or self._pending)[-1].close_after_answer()

    def shut_down(self) -> None:
        """Close the connection gracefully, after responding to the requests in progress.

        Each event stream is notified through `on_disconnect` and then finished. The connection is
        closed immediately if a handler is still waiting for an event.
        """
        self._backlog.clear()
        if not self._pending:
            self.end()
            return
        self.close_after_last_answer()
        for request in list(self._pending):
            stream = request.stream
            if stream is not None and not stream.is_finite:
                self._notify(stream)
                stream.finish()
        if any(request.waits_for_event for request in self._pending):
            self.end()

    def end(self, *, expects_input: bool = False) -> None:
        """Close the connection once all output has been sent; see `lingering.py`."""
        self._is_closing = True
        self._backlog.clear()
        transport = self.transport
        assert transport is not None, "end of a lost connection"
        if not self.is_half_open and (self.lingering or expects_input or has_unsent(transport)):
            self.lingering = True
            self._write = _drop
            self._resume_reading()
            linger(transport)
        else:
            transport.close()

    def on_connection_lost(self) -> None:
        """Call `on_disconnect` for every pending request and stream."""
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
            self._notify(request if request.stream is None else request.stream)

    def _notify(self, told: Request | StreamedResponse) -> None:
        """Call `on_disconnect` at most once, and report any exception as a crash."""
        notify, told.on_disconnect = told.on_disconnect, None
        try:
            if notify is not None:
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
        pending = self._pending
        pending.popleft()
        self.account.release(request.held_bytes)
        request.held_bytes = 0
        if self.upload is not None and self.upload.is_complete:
            self.end_upload()
        self.idle_seconds = 0
        if not request.keep_alive:
            self.end(expects_input=request.is_refusal)
        elif pending or self._backlog or self.continue_due:
            self.advance()

    def _step(self) -> bool:
        """Send one response or start one request. Return False if neither is possible."""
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
    """Discard the data. Stands in for `transport.write` after the connection is lost."""
