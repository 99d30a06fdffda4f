"""A request, and the functions that answer it.

A handler calls `respond`, `respond_in_chunks` or `start_stream` once, during its own call or later.
"""

from collections.abc import Callable
from typing import Final, Protocol

from pyetcd.http.budget import Account
from pyetcd.http.response import BODYLESS, StreamedResponse

# The header with the IDs of the proxies that a request has passed, separated by commas
PROXY_HEADER: Final = b"x-etcd-proxy"


class RequestConnection(Protocol):
    """The connection of a request, which knows the form of its answers."""

    account: Account

    @property
    def remote_address(self) -> str:
        """The client's `host:port`; empty for a unix socket."""

    @property
    def common_name(self) -> str:
        """The common name of the client's certificate; empty without a verified one."""

    @property
    def is_secure(self) -> bool:
        """Whether the connection uses TLS."""

    @property
    def has_left(self) -> bool:
        """Whether the client has closed the connection, or its side of it."""

    def crash(self, exc: BaseException) -> None:
        """Report a bug and drop the connection."""

    def hold_for(self, request: "Request", size: int) -> bool:
        """Do what `Request.hold` says."""

    def release_for(self, request: "Request", size: int) -> None:
        """Do what `Request.release` says."""

    def respond(
        self, request: "Request", status: int, head: bytes, body: bytes, *, is_chunked: bool
    ) -> None:
        """Send a complete answer. With `is_chunked`, the body consists of chunks."""

    def start_stream(
        self,
        request: "Request",
        status: int,
        head: bytes,
        on_disconnect: Callable[[], object] | None,
    ) -> StreamedResponse:
        """Begin an answer whose body follows later."""


class Request:
    """One complete request, to be answered once.

    Invariants:
      1. An answer has no effect after the client has disconnected.
      2. `on_disconnect` is called at most once, and only before the answer.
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
        # Without percent escapes and query.
        self.path = path
        # With percent escapes.
        self.query = query
        # Names are in lower case, and in the order of arrival.
        self.headers = headers
        self.body = b""
        # Set by `pyetcd.http.long_form`: the decoded form, or its error.
        self.form: dict[bytes, list[bytes]] | Exception | None = None
        self.http10 = False
        self.keep_alive = True
        # Header lines in front of those that the handler passes.
        self.extra_head = b""
        # False if the answer needs more than the usual header lines of HTTP/1.1.
        self.is_plain = method != b"HEAD"
        # A handler that answers later can set this, to stop work when the client disconnects.
        self.on_disconnect: Callable[[], object] | None = None
        # Set this with `on_disconnect` if the answer needs no event. Then a client that has closed
        # only its side still receives it, and a server that stops waits for it.
        self.is_finite = False
        self.answered = False
        # An answer that waits for those of earlier requests.
        self.answer: bytes | None = None
        self.stream: StreamedResponse | None = None
        # Takes the place of a malformed request.
        self.is_refusal = False
        # What a connection of HTTP/1.1 is charged for it until its response is sent
        self.held_bytes = 0

    @classmethod
    def refused(cls, connection: RequestConnection, answer: bytes) -> "Request":
        """Return a request that takes the place of a malformed one, and has this answer."""
        request = cls(connection, b"", b"", b"", b"", ())
        request.is_refusal = True
        request.keep_alive = False
        request.answered = True
        request.answer = answer
        return request

    @property
    def waits_for_event(self) -> bool:
        """Whether the answer has not begun, and would need an event."""
        return self.on_disconnect is not None and not self.is_finite

    @property
    def remote_address(self) -> str:
        """The client's `host:port`; empty for a unix socket."""
        return self._connection.remote_address

    @property
    def common_name(self) -> str:
        """The common name of the client's certificate; empty without a verified one."""
        # Otherwise all clients of a proxy would have the permissions of the proxy's certificate.
        return "" if self.header(PROXY_HEADER) is not None else self._connection.common_name

    @property
    def is_secure(self) -> bool:
        """Whether the connection uses TLS."""
        return self._connection.is_secure

    @property
    def has_left(self) -> bool:
        """Whether the client has closed the connection, or its side of it.

        Then a write is no longer worth a retry. An answer can still arrive.
        """
        return self._connection.has_left

    def header(self, name: bytes) -> bytes | None:
        """Return the first value of a header, whose name is given in lower case."""
        for key, value in self.headers:
            if key == name:
                return value
        return None

    def crash(self, error: BaseException) -> None:
        """Report a bug that prevents the answer, and drop the connection."""
        self._connection.crash(error)

    def hold(self, size: int) -> bool:
        """Charge the client for memory until `release` or the end of the response.

        Returns False if that exceeds its budget; the handler then refuses the request.
        """
        return self._connection.hold_for(self, size)

    @property
    def account(self) -> Account:
        """What the connection of this request is charged for."""
        return self._connection.account

    def release(self, size: int) -> None:
        """Give back what `hold` has charged."""
        self._connection.release_for(self, size)

    def respond(self, status: int, head: bytes = b"", body: bytes = b"") -> None:
        """Answer with a complete body.

        `head` contains whole header lines. Content-Length, Date and Connection are added.
        """
        assert not self.answered, f"{self.method!r} {self.target!r} answered twice"
        self.answered = True
        self.on_disconnect = None
        self._connection.respond(self, status, head, body, is_chunked=False)

    def respond_in_chunks(self, status: int, head: bytes, framed: bytes) -> None:
        """Answer with all chunks of a body, of which the last one is LAST_CHUNK."""
        self._begin_body(status)
        self._connection.respond(self, status, head, framed, is_chunked=True)

    def start_stream(
        self, status: int, head: bytes = b"", on_disconnect: Callable[[], object] | None = None
    ) -> StreamedResponse:
        """Send the head of an answer; the returned stream sends the body.

        `on_disconnect` is called once if the client disconnects, or the server stops, before the
        stream is finished.
        """
        self._begin_body(status)
        return self._connection.start_stream(self, status, head, on_disconnect)

    def _begin_body(self, status: int) -> None:
        assert not self.answered, f"{self.method!r} {self.target!r} answered twice"
        assert status not in BODYLESS, f"status {status} has no body to stream"
        self.answered = True
        self.on_disconnect = None

    def add_head(self, lines: bytes) -> None:
        """Add whole header lines to the answer, in front of the handler's own."""
        self.extra_head += lines
        self.is_plain = False

    def set_http10(self) -> None:
        """Answer in HTTP/1.0."""
        self.http10 = True
        self.is_plain = False

    def close_after_answer(self) -> None:
        """Close the connection after the answer."""
        self.keep_alive = False
        self.is_plain = False
