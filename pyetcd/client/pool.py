"""`Pool` sends HTTP requests over reusable connections, with or without an event loop."""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from pyetcd.base.system import real_time as time
from pyetcd.client.errors import Attempt, Closed, Symptom
from pyetcd.client.http import BadAnswer, ByteStream, Connection, etcd_index
from pyetcd.client.lines import Lines
from pyetcd.client.reasons import (
    is_tls_error,
    lacks_trust,
    reason_of,
    refuses_certificate,
    symptom_of,
)
from pyetcd.client.request import Answer, EndpointRequest
from pyetcd.client.transport import (
    CONTINUE_SECONDS,
    USER_AGENT,
    Address,
    NoAnswer,
    NoSignOfLife,
    OnHeader,
    split_url,
)

# Windows' clock advances only 64 times a second, so a timeout can seem to end this much too early.
_CLOCK_TICK_SECONDS: Final = 0.016


class ProgressLimit:
    """The time by which the server must next make progress with one request."""

    def __init__(self, latest: float) -> None:
        """Create a deadline that `restart` never moves past `latest`; 0 means no such cap."""
        self._latest = self._at = latest

    def restart(self, seconds: float) -> None:
        """Set the deadline to `seconds` from now; 0 means no limit."""
        at = time.monotonic() + seconds if seconds else 0.0
        self._at = min(at or self._latest, self._latest or at)

    def remaining(self) -> float | None:
        """Return the seconds left, or None if unlimited. Raises TimeoutError once time is up."""
        if not self._at:
            return None
        seconds = self._at - time.monotonic()
        if seconds <= 0:
            raise TimeoutError
        return seconds


class Pool[S: ByteStream](ABC):
    """An abstract `Transport` that pools connections. Subclasses only need to implement `open`."""

    def __init__(self, connect_seconds: float, answer_seconds: float) -> None:
        """Create a pool. `answer_seconds` limits each wait for the server; 0 means no limit.

        `connect_seconds` is the connection timeout. If it is 0, the request's timeout applies.
        """
        self.connect_seconds = connect_seconds
        self._answer_seconds = answer_seconds
        self._ends_at = 0.0
        # Idle connections by address, most recently used last. Threads can share these lists
        # without a lock, because `append` and `pop` are atomic.
        self._idle: dict[Address, list[Connection[S]]] = {}
        self._busy: set[Connection[S]] = set()
        self.is_closed = False
        # How many addresses each host name has, and how often one has been skipped after a failure
        self.address_counts: Counter[str] = Counter()
        self.skipped: Counter[str] = Counter()

    @abstractmethod
    async def open(
        self, address: Address, seconds: float | None, on_accept: Callable[[], None] = ...
    ) -> S:
        """Connect within a time limit, calling `on_accept` before any TLS. Raises OSError."""

    def order(self, host: str, found: list[Any]) -> list[Any]:
        """Put a name's addresses in the order to try. Even a hung member accepts a connection."""
        self.address_counts[host] = len(found)
        first = self.skipped[host] % len(found)
        return found[first:] + found[:first]

    def limit(self, seconds: float) -> None:
        """Require all later requests to finish within `seconds` from now; 0 means no limit."""
        self._ends_at = time.monotonic() + seconds if seconds else 0.0

    def set_timeout(self, seconds: float) -> None:
        self._answer_seconds = seconds

    def limits(self, request: EndpointRequest, headers: Mapping[str, str]) -> tuple[float, float]:
        """Return how long to wait for progress, and for the first sign of life; 0 means forever."""
        limit = 0 if request.waits else request.timeout_seconds or self._answer_seconds
        if "Expect" in headers:
            return limit, min(limit or CONTINUE_SECONDS, CONTINUE_SECONDS)
        return limit, limit

    def deadline(self) -> ProgressLimit:
        return ProgressLimit(self._ends_at)

    async def close(self) -> None:
        """Close all connections. Requests that are waiting for a response raise Closed."""
        self.abort()

    def abort(self) -> None:
        """Close all connections, like `close` but synchronously."""
        self.is_closed = True
        for connection in [*self._busy]:
            connection.stream.interrupt()
        self.close_idle()

    def close_idle(self) -> None:
        for idle in [*self._idle.values()]:
            with suppress(IndexError):
                while True:
                    idle.pop().close()

    async def exchange(
        self,
        endpoint: str,
        url: str,
        request: EndpointRequest,
        headers: Mapping[str, str],
        on_header: OnHeader | None,
    ) -> tuple[Answer, str]:
        """Send one request to a URL, and return the response and its Location header.

        Raises NoAnswer if the request fails, Closed if the pool has been closed, and TimeoutError
        once the total time set with `limit` has run out.
        """
        address, target = split_url(endpoint, url)
        limit, first_limit = self.limits(request, headers)
        deadline = self.deadline()
        on_progress = partial(deadline.restart, limit)
        connection, skipped = None, self.skipped[address.host]
        try:
            if self.is_closed:
                raise Closed
            connection = self._take_idle(address)
            if connection is None:
                deadline.restart(self.connect_seconds or first_limit)
                stream = await self.open(address, deadline.remaining())
                connection = Connection(stream, address.host_header)
            self._busy.add(connection)
            if self.is_closed:
                raise Closed
            deadline.restart(first_limit)
            connection.stream.remaining = deadline.remaining
            status, fields = await connection.request(
                request.method, target, {**USER_AGENT, **headers}, request.body, on_progress
            )
            if request.streams and status == 200:
                deadline.restart(0)
                connection.stream.keep_alive()
                read, close = partial(self._next, connection), partial(self._discard, connection)
                return Answer(200, b"", lines=Lines(read, close, endpoint)), ""
            if on_header is not None:
                on_header(etcd_index(fields))
            on_progress()
            body = await (_event(connection) if request.waits else connection.read_all(on_progress))
        except BaseException as error:
            # Discard the connection, or the next request would read this one's response.
            if connection is not None:
                self._discard(connection)
            if isinstance(error, TimeoutError):
                self.close_idle()  # Behind a balancer, they may all lead to the same hung member.
                self.skipped[address.host] = skipped + 1
            if isinstance(error, OSError | BadAnswer | ValueError):
                raise self._failure(endpoint, address, connection, error) from error
            raise
        if status >= 500:
            connection.close()  # Behind a balancer, a new connection can lead to a healthy member.
            self.skipped[address.host] = skipped + 1
        self._release(address, connection)
        cluster_id, location = fields.get("x-etcd-cluster-id", ""), fields.get("location", "")
        return Answer(status, body, etcd_index(fields), cluster_id=cluster_id), location

    def _take_idle(self, address: Address) -> Connection[S] | None:
        """Remove and return the newest connection that is still usable, closing stale ones."""
        idle = self._idle.setdefault(address, [])
        with suppress(IndexError):
            while not (connection := idle.pop()).is_usable():
                connection.close()
            return connection
        return None

    def _release(self, address: Address, connection: Connection[S]) -> None:
        """Keep a connection for reuse, and close any that have been idle for too long."""
        self._busy.discard(connection)
        idle = self._idle[address]
        if connection.is_open:
            idle.append(connection)
        with suppress(IndexError):
            while idle[0].is_expired:
                idle.pop(0).close()
        if self.is_closed:
            self.abort()  # Another thread has closed the pool in the meantime.

    def _discard(self, connection: Connection[S]) -> None:
        self._busy.discard(connection)
        connection.close()

    async def _next(self, connection: Connection[S]) -> bytes:
        """Return the next bytes of a streaming response, or b"" if it has ended or failed.

        Raises Closed if the pool has been closed, and TimeoutError if the deadline has passed.
        """
        try:
            data = await connection.read()
        except (OSError, BadAnswer) as error:
            # Re-raise only if our own deadline has passed. A TimeoutError with an errno comes from
            # the kernel, and means that the connection is lost.
            if isinstance(error, TimeoutError) and error.errno is None:
                raise
            data = b""
        if not data and self.is_closed:
            raise Closed
        return data

    def failure(self, endpoint: str, error: Exception, unsent: bool, is_silent: bool) -> Exception:
        """Return the exception for a failed request, which may have been executed unless `unsent`.

        `is_silent` means that the endpoint has accepted a connection, but gave no sign of life.
        """
        if self.is_closed:
            return Closed()
        if isinstance(error, TimeoutError):
            if self._ends_at and time.monotonic() + _CLOCK_TICK_SECONDS >= self._ends_at:
                return TimeoutError()
            reason = f"client: endpoint {endpoint} exceeded header timeout"
            kind = NoSignOfLife if is_silent else NoAnswer
            return kind(
                Attempt(endpoint, reason, unsent, unreachable=False, symptom=Symptom.NO_QUORUM)
            )
        # An error without an errno, such as a clean close, means that the server was reachable.
        unreachable = isinstance(error, OSError) and bool(error.errno) and not is_tls_error(error)
        symptom = symptom_of(error, is_connected=True)
        reason = reason_of(error, endpoint)
        return NoAnswer(Attempt(endpoint, reason, unsent, unreachable, symptom, lacks_trust(error)))

    def _failure(
        self, endpoint: str, address: Address, connection: Connection[S] | None, error: Exception
    ) -> Exception:
        if connection is not None:
            unsent = not connection.has_sent or refuses_certificate(error)
            return self.failure(endpoint, error, unsent, unsent)
        if isinstance(error, OSError) and not (self.is_closed or isinstance(error, TimeoutError)):
            return address.failure(endpoint, error)
        return self.failure(endpoint, error, True, False)


async def _event[S: ByteStream](connection: Connection[S]) -> bytes:
    """Return the body of a long poll, or b"" if its connection breaks."""
    connection.stream.keep_alive()
    try:
        return await connection.read_all()
    except OSError, BadAnswer:
        # Don't retry here: the caller resumes the watch, using the index in the response header.
        connection.close()
        return b""
