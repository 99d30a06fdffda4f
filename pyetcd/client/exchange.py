"""`BlockingTransport` sends requests without an event loop.

So pyetcdctl starts faster, and calls of the blocking client take a third of the time.
"""

import socket
import sys
import time
from collections.abc import Callable, Coroutine, Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar
from urllib.parse import unquote, urlsplit

from pyetcd.client.dialing import connect_tcp
from pyetcd.client.errors import Attempt, Closed
from pyetcd.client.http import BadAnswer, Connection
from pyetcd.client.lines import Lines
from pyetcd.client.reasons import broken, closed, is_tls_error, not_connected, refuses_certificate
from pyetcd.client.request import Answer, Request
from pyetcd.client.transport import (
    CONTINUE_SECONDS,
    NoAnswer,
    NoSignOfLife,
    OnHeader,
    socket_path,
)
from pyetcd.system.socket_options import try_options

if TYPE_CHECKING:
    import ssl

T = TypeVar("T")

_PORTS: Final = {"http": 80, "https": 443}


def complete(action: Coroutine[object, None, T]) -> T:
    """Return the result of an action that waits for blocking calls only."""
    try:
        action.send(None)
    except StopIteration as ended:
        result: T = ended.value
        return result
    raise AssertionError("the action waits for an event loop")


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
        # By server
        self._idle: dict[tuple[str, str], list[Connection]] = {}
        self._busy: set[Connection] = set()
        self._is_closed = False

    def limit(self, seconds: float) -> None:
        """Limit the time of all requests from this moment on; 0 means no limit."""
        self._deadline = time.monotonic() + seconds if seconds else 0.0

    async def close(self) -> None:
        """Close all connections. Other threads that wait for an answer get the error Closed."""
        self._is_closed = True
        for connection in [*self._busy]:
            connection.interrupt()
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
        parts = urlsplit(url)
        path = socket_path(endpoint, url)
        server = ("unix" if path else parts.scheme, path or parts.netloc)
        idle = self._idle.setdefault(server, [])
        connection = _usable(idle) or self._connect(endpoint, url, path)
        self._busy.add(connection)
        target = f"{parts.path or '/'}{f'?{parts.query}' if parts.query else ''}"
        limit = request.timeout_seconds or self._answer_seconds

        def remaining() -> float | None:
            return self._remaining(limit if connection.has_sent else CONTINUE_SECONDS)

        try:
            if self._is_closed:
                raise Closed
            status, fields, pieces = connection.exchange(
                request.method, target, headers, request.body, remaining
            )
            if request.streams and status == 200:
                limit = 0  # for the header only
                connection.keep_alive()
                lines = Lines(partial(self._next, pieces), connection.close, endpoint)
                return Answer(200, b"", lines=lines), ""
            body = b"".join(pieces)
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
        index = fields.get("x-etcd-index", "")
        answer = Answer(status, body, int(index) if index.isdigit() else 0)
        if on_header is not None:
            on_header(answer.etcd_index)
        return answer, fields.get("location", "")

    def _connect(self, endpoint: str, url: str, path: str) -> Connection:
        """Return a new connection, through a unix socket if there is a path. Raises NoAnswer."""
        parts = urlsplit(url)
        # A URL has "%25" before the name of a network interface.
        host, port = unquote(parts.hostname or ""), parts.port or _PORTS[parts.scheme]
        seconds = self._remaining(self._connect_seconds)
        # As bytes, because Python would import a table of all characters to convert the text.
        name = host.encode("ascii" if host.isascii() else "idna")
        try:
            if path:
                opened = _connect_to_file(path, seconds)
            else:
                opened = connect_tcp(name, port, seconds)
                try_options(opened, {"TCP_NODELAY": 1})
            if parts.scheme == "https":
                opened = self._create_tls().wrap_socket(
                    opened, server_hostname=host.removesuffix(".")
                )
        except TimeoutError:
            raise self._timed_out(endpoint, NoAnswer, unsent=True) from None
        except socket.gaierror as error:
            reason = f"dial tcp: lookup {host}: {error.strerror}"
            raise NoAnswer(Attempt(endpoint, reason, unsent=True)) from error
        except OSError as error:
            reason = not_connected(error, path or (host, port), endpoint)
            # As in etcdctl, errors of TLS do not count.
            is_unreachable = not is_tls_error(error)
            attempt = Attempt(endpoint, reason, unsent=True, unreachable=is_unreachable)
            raise NoAnswer(attempt) from error
        # The network interface has a meaning only on this machine.
        shown = f"[{host.partition('%')[0]}]" if ":" in host else name.decode()
        return Connection(opened, f"{shown}:{port}")

    async def _next(self, pieces: Iterator[bytes]) -> bytes:
        """Return what comes next of a stream; nothing if the connection has ended."""
        try:
            return next(pieces, b"")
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


def _usable(idle: list[Connection]) -> Connection | None:
    """Take a connection that the server has not closed, if there is one."""
    while True:
        try:
            connection = idle.pop()
        except IndexError:
            return None
        if connection.is_usable():
            return connection
        connection.close()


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
