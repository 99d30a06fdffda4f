"""An HTTP request and the methods for responding to it.

A handler calls exactly one of `respond`, `respond_in_chunks` and `start_stream`, either before it
returns or later.
"""

from collections.abc import Callable
from typing import Final, Protocol

from pyetcd.http.budget import Account
from pyetcd.http.client_libraries import is_patient
from pyetcd.http.response import BODYLESS, StreamedResponse

# The header that lists the proxies a request has passed through, as comma-separated IDs
PROXY_HEADER: Final = b"x-etcd-proxy"
# The headers that mark a request as forwarded. Its connection's certificate is then the proxy's and
# identifies nobody, because otherwise all clients of the proxy would inherit its permissions.
FORWARDING_HEADERS: Final = frozenset(
    (
        PROXY_HEADER,
        b"forwarded",
        b"via",
        b"x-forwarded-for",
        b"x-forwarded-host",
        b"x-forwarded-proto",
        b"x-real-ip",
    )
)


class RequestConnection(Protocol):
    """The connection that a request arrived on. It encodes responses for its HTTP version."""

    account: Account

    @property
    def remote_address(self) -> str: ...

    @property
    def certificate_serial(self) -> str: ...

    @property
    def common_name(self) -> str: ...

    @property
    def is_secure(self) -> bool:
        """Whether the connection uses TLS."""

    @property
    def has_left(self) -> bool:
        """Whether the client has closed or half-closed the connection."""

    def crash(self, exc: BaseException) -> None:
        """Report a bug and drop the connection."""

    def hold_for(self, request: Request, size: int) -> bool:
        """Implement `Request.hold`."""

    def release_for(self, request: Request, size: int) -> None:
        """Implement `Request.release`."""

    def respond(
        self, request: Request, status: int, head: bytes, body: bytes, *, is_chunked: bool
    ) -> None:
        """Send a complete response. If `is_chunked` is true, `body` is already chunk-encoded."""

    def start_stream(
        self,
        request: Request,
        status: int,
        head: bytes,
        on_disconnect: Callable[[], object] | None,
    ) -> StreamedResponse:
        """Start a response whose body is streamed later."""


class Observer(Protocol):
    """Follows a request for the audit log."""

    def on_change(self, request: Request, change: object, again: Callable[[Request], None]) -> bool:
        """Implement `Request.record_change`."""

    def on_response(self, request: Request, status: int) -> None: ...

    def on_revoked(self, request: Request, user: str) -> None:
        """Record that a stream is closed because the login of its user is no longer valid."""


class Request:
    """One complete request, which must receive exactly one response.

    Invariants:
    1. Responding has no effect after the client has disconnected.
    2. `on_disconnect` is called at most once, and only before the response.
    """

    def __init__(
        self,
        connection: RequestConnection,
        method: bytes,
        target: bytes,
        path: bytes,
        query: bytes,
        headers: tuple[tuple[bytes, bytes], ...],
    ) -> None:
        self._connection = connection
        self.method = method
        # Path and query as the client sent them.
        self.target = target
        # The percent-decoded path, without the query string
        self.path = path
        # The query string, still percent-encoded
        self.query = query
        # (name, value) pairs in the order received, with lowercase names
        self.headers = headers
        self.body = b""
        # The form fields or the decoding error, if `long_form.py` has already decoded the body
        self.form: dict[bytes, list[bytes]] | Exception | None = None
        self.http10 = False
        self.keep_alive = True
        # Header lines to send before those that the handler passes
        self.extra_head = b""
        # Whether the response can use the fast path: HTTP/1.1, with a body and no extra headers
        self.is_plain = method != b"HEAD"
        # A handler that responds later can set this to stop its work when the client disconnects.
        self.on_disconnect: Callable[[], object] | None = None
        # Set this along with `on_disconnect` if the handler is not waiting for an event. A client
        # that has half-closed then still gets the response, and a graceful shutdown waits for it.
        self.is_finite = False
        self.observer: Observer | None = None
        # Whether the audit log records this request even if it is permitted
        self.is_audited = False
        self.answered = False
        # An encoded response that is queued behind those of earlier requests
        self.answer: bytes | None = None
        self.stream: StreamedResponse | None = None
        self.is_refusal = False
        # The memory charged to an HTTP/1.1 connection for this request until its response is sent
        self.held_bytes = 0

    @classmethod
    def refused(cls, connection: RequestConnection, answer: bytes) -> Request:
        """Return a placeholder for a malformed request, with its error response attached."""
        request = cls(connection, b"", b"", b"", b"", ())
        request.is_refusal = True
        request.keep_alive = False
        request.answered = True
        request.answer = answer
        return request

    @property
    def waits_for_event(self) -> bool:
        """Whether the handler is waiting for an event, as a watch does, before it responds."""
        return self.on_disconnect is not None and not self.is_finite

    @property
    def remote_address(self) -> str:
        """The client's `host:port`; empty for a unix socket."""
        return self._connection.remote_address

    @property
    def certificate_serial(self) -> str:
        """The serial number of the connection's client certificate, or "" if there is none."""
        return self._connection.certificate_serial

    @property
    def common_name(self) -> str:
        """The common name in the client's verified certificate, or "" if there is none."""
        return "" if self._is_forwarded() else self._connection.common_name

    @property
    def has_certificate(self) -> bool:
        """Whether the client itself, rather than a proxy, has presented a verified certificate."""
        return not self._is_forwarded() and self.certificate_serial != ""

    def _is_forwarded(self) -> bool:
        return any(name in FORWARDING_HEADERS for name, _ in self.headers)

    @property
    def is_secure(self) -> bool:
        return self._connection.is_secure

    @property
    def has_left(self) -> bool:
        """Whether the client has closed or half-closed the connection.

        If so, its proposal is not worth retrying, although a response may still be delivered.
        """
        return self._connection.has_left

    @property
    def is_patient(self) -> bool:
        return is_patient(self.headers)

    def header(self, name: bytes) -> bytes | None:
        """Return the first value of a header. `name` must be lowercase."""
        for key, value in self.headers:
            if key == name:
                return value
        return None

    def record_change(self, change: object, again: Callable[[Request], None]) -> bool:
        """Tell the audit log of a permitted change, and return whether it may run now.

        `change` is the command, or else this request. False means that `again` will be called
        shortly, and must check the permission again.
        """
        return self.observer is None or self.observer.on_change(self, change, again)

    def crash(self, error: BaseException) -> None:
        """Report a bug that prevents a response, and drop the connection."""
        self._connection.crash(error)

    def hold(self, size: int) -> bool:
        """Charge `size` bytes to the client until `release` is called or the response is complete.

        Returns False if that would exceed the budget; the handler must then refuse the request.
        """
        return self._connection.hold_for(self, size)

    @property
    def account(self) -> Account:
        return self._connection.account

    def release(self, size: int) -> None:
        self._connection.release_for(self, size)

    def respond(self, status: int, head: bytes = b"", body: bytes = b"") -> None:
        """Respond with a complete body.

        `head` holds complete header lines. Content-Length, Date and Connection are added for you.
        """
        assert not self.answered, f"{self.method!r} {self.target!r} answered twice"
        self.answered = True
        self.on_disconnect = None
        if self.observer is not None:
            self.observer.on_response(self, status)
        self._connection.respond(self, status, head, body, is_chunked=False)

    def respond_in_chunks(self, status: int, head: bytes, framed: bytes) -> None:
        """Respond with a complete chunk-encoded body, which must end with LAST_CHUNK."""
        self._begin_body(status)
        self._connection.respond(self, status, head, framed, is_chunked=True)

    def start_stream(
        self, status: int, head: bytes = b"", on_disconnect: Callable[[], object] | None = None
    ) -> StreamedResponse:
        """Send the response head, and return a stream for writing the body.

        `on_disconnect` is called once if the client disconnects or the server stops before the
        stream is finished.
        """
        self._begin_body(status)
        return self._connection.start_stream(self, status, head, on_disconnect)

    def _begin_body(self, status: int) -> None:
        assert not self.answered, f"{self.method!r} {self.target!r} answered twice"
        assert status not in BODYLESS, f"status {status} has no body to stream"
        self.answered = True
        self.on_disconnect = None
        if self.observer is not None:
            self.observer.on_response(self, status)

    def add_head(self, lines: bytes) -> None:
        """Add whole header lines to the response, ahead of the handler's own."""
        self.extra_head += lines
        self.is_plain = False

    def set_http10(self) -> None:
        self.http10 = True
        self.is_plain = False

    def close_after_answer(self) -> None:
        self.keep_alive = False
        self.is_plain = False
