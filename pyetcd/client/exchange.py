"""`BlockingTransport` sends requests without an event loop.

This lets pyetcdctl start faster, and spares the blocking client a thread switch for each call.
"""

import socket
import sys
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from pyetcd.client.dialing import connect_tcp
from pyetcd.client.errors import Attempt, Closed
from pyetcd.client.http import BadAnswer, Connection, etcd_index, is_silent, take_usable
from pyetcd.client.lines import Lines, keep_alive
from pyetcd.client.reasons import broken, closed, refuses_certificate
from pyetcd.client.request import Answer, Request
from pyetcd.client.transport import (
    CONTINUE_SECONDS,
    Address,
    NoAnswer,
    NoSignOfLife,
    OnHeader,
    split_url,
)
from pyetcd.system import real_time as time
from pyetcd.system.socket_options import try_options

if TYPE_CHECKING:
    import ssl

T = TypeVar("T")

_RECEIVE_BYTES: Final = 1 << 16


def complete(action: Coroutine[object, None, T]) -> T:
    """Return the result of an action that waits for blocking calls only."""
    try:
        action.send(None)
    except StopIteration as ended:
        result: T = ended.value
        return result
    raise AssertionError("the action waits for an event loop")


class _SocketStream:
    """A blocking socket as a `pyetcd.client.http.Stream`."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        # Returns the timeout for the next call; set for each request.
        self.remaining: Callable[[], float | None] = lambda: None

    async def send(self, data: bytes) -> None:
        self._socket.settimeout(self.remaining())
        self._socket.sendall(data)

    async def receive(self) -> bytes:
        self._socket.settimeout(self.remaining())
        return self._socket.recv(_RECEIVE_BYTES)

    def is_idle(self) -> bool:
        self._socket.setblocking(False)
        return is_silent(self._socket)

    def keep_alive(self) -> None:
        keep_alive(self._socket)

    def close(self) -> None:
        self._socket.close()

    def interrupt(self) -> None:
        """Wake another thread that is waiting for a response."""
        try:
            self._socket.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass  # The server or the other thread has closed it already.


class BlockingTransport:
    """The connections of one command or client; see `pyetcd.client.transport.Transport`.

    Several threads can send requests at the same time.
    """

    def __init__(
        self,
        create_tls: Callable[[], "ssl.SSLContext"],
        *,
        connect_seconds: float,
        total_seconds: float,
        answer_seconds: float = 0,
    ) -> None:
        """`answer_seconds` limits each request, and `total_seconds` all together; see `limit`."""
        self._create_tls = create_tls
        self._connect_seconds = connect_seconds
        self._answer_seconds = answer_seconds
        self._deadline = 0.0
        self.limit(total_seconds)
        self._idle: dict[Address, list[Connection[_SocketStream]]] = {}
        self._busy: set[Connection[_SocketStream]] = set()
        self._is_closed = False

    def limit(self, seconds: float) -> None:
        """Limit the time of all requests from this moment on; 0 means no limit."""
        self._deadline = time.monotonic() + seconds if seconds else 0.0

    async def close(self) -> None:
        """Close all connections. Other threads that wait for an answer get the error Closed."""
        self._is_closed = True
        for connection in [*self._busy]:
            connection.stream.interrupt()
        for idle in [*self._idle.values()]:
            while idle:
                idle.pop().close()

    async def exchange(
        self,
        endpoint: str,
        url: str,
        request: Request,
        headers: Mapping[str, str],
        on_header: OnHeader | None,
    ) -> tuple[Answer, str]:
        """Send once to one URL; return the answer and its Location.

        Raises NoAnswer, and TimeoutError if the time of the command is over.
        """
        address, target = split_url(endpoint, url)
        idle = self._idle.setdefault(address, [])
        connection = take_usable(idle) or self._connect(endpoint, address)
        self._busy.add(connection)
        limit = request.timeout_seconds or self._answer_seconds

        def remaining() -> float | None:
            return self._remaining(limit if connection.has_sent else CONTINUE_SECONDS)

        connection.stream.remaining = remaining
        try:
            if self._is_closed:
                raise Closed
            status, fields = await connection.request(request.method, target, headers, request.body)
            if request.streams and status == 200:
                limit = 0  # for the header only
                connection.stream.keep_alive()
                lines = Lines(partial(self._next, connection), connection.close, endpoint)
                return Answer(200, b"", lines=lines), ""
            body = await connection.read_all()
        except (OSError, BadAnswer, ValueError) as error:
            connection.close()
            if self._is_closed:
                raise Closed from None
            unsent = not connection.has_sent or refuses_certificate(error)
            if isinstance(error, TimeoutError):
                kind = NoSignOfLife if unsent else NoAnswer
                raise self._timed_out(endpoint, kind, unsent=unsent) from None
            is_closed = isinstance(error, ConnectionResetError)
            reason = closed(endpoint) if is_closed else broken(error, endpoint)
            is_unreachable = isinstance(error, OSError)
            raise NoAnswer(Attempt(endpoint, reason, unsent, is_unreachable)) from error
        except BaseException:
            # The answer to an interrupted request must not become that of the next one.
            connection.close()
            raise
        finally:
            self._busy.discard(connection)
        if connection.is_open:
            idle.append(connection)
        if self._is_closed:
            await self.close()  # Another thread has closed the others already.
        answer = Answer(status, body, etcd_index(fields))
        if on_header is not None:
            on_header(answer.etcd_index)
        return answer, fields.get("location", "")

    def _connect(self, endpoint: str, address: Address) -> Connection[_SocketStream]:
        """Return a new connection. Raises NoAnswer."""
        seconds = self._remaining(self._connect_seconds)
        try:
            if address.path:
                opened = _connect_to_file(address.path, seconds)
            else:
                opened = connect_tcp(address.ascii_host, address.port, seconds)
                try_options(opened, {"TCP_NODELAY": 1})
            if address.is_tls:
                name = address.host.removesuffix(".")
                opened = self._create_tls().wrap_socket(opened, server_hostname=name)
        except TimeoutError:
            raise self._timed_out(endpoint, NoAnswer, unsent=True) from None
        except OSError as error:
            raise address.failure(endpoint, error) from error
        return Connection(_SocketStream(opened), address.host_header)

    async def _next(self, connection: Connection[_SocketStream]) -> bytes:
        """Return what comes next of a stream; nothing if the connection has ended."""
        try:
            return await connection.read()
        except (OSError, BadAnswer) as error:
            # The kernel has lost the server if there is a number. Otherwise, time is up.
            if isinstance(error, TimeoutError) and error.errno is None:
                raise
            return b""

    def _remaining(self, limit: float) -> float | None:
        """Return how long a call may take. Raises TimeoutError if no time is left."""
        if not self._deadline:
            return limit or None
        remaining = self._deadline - time.monotonic()
        if remaining <= 0:
            raise TimeoutError
        return min(remaining, limit) if limit else remaining

    def _timed_out(self, endpoint: str, kind: type[NoAnswer], *, unsent: bool) -> Exception:
        if self._deadline and time.monotonic() >= self._deadline:
            return TimeoutError()
        reason = f"client: endpoint {endpoint} exceeded header timeout"
        return kind(Attempt(endpoint, reason, unsent, unreachable=False))


def _connect_to_file(path: str, seconds: float | None) -> socket.socket:
    """Connect to a unix socket."""
    if sys.platform == "win32":
        raise AssertionError("endpoints have no unix sockets on Windows")
    opened = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        opened.settimeout(seconds)
        opened.connect(path)
    except BaseException:
        opened.close()
        raise
    return opened
