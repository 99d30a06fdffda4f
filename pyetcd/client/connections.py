"""`Connections` sends requests in an event loop, and keeps connections open for reuse."""

import asyncio
import ssl
from collections.abc import Mapping
from functools import partial
from typing import Final, TypeAlias

from pyetcd.certificates.clients import system_context
from pyetcd.client.async_stream import AsyncStream, Resolver, open_stream
from pyetcd.client.errors import Attempt, Closed
from pyetcd.client.http import BadAnswer, Connection, etcd_index, take_usable
from pyetcd.client.lines import Lines
from pyetcd.client.reasons import broken, closed, is_tls_error, refuses_certificate
from pyetcd.client.request import Answer, Request
from pyetcd.client.transport import (
    CONTINUE_SECONDS,
    Address,
    NoAnswer,
    NoSignOfLife,
    OnHeader,
    split_url,
)

_Connection: TypeAlias = Connection[AsyncStream]

_UNCLOSED: Final = (
    "a client of etcd was not closed: open it with `async with`, or call `await client.close()`"
)
_OTHER_LOOP: Final = (
    "this client belongs to another event loop; create a client in each event loop, for example in"
    " each test"
)


class _Pool:
    """The connections of a client, from its first request until it is closed."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        # The most recently used connection comes last.
        self.idle: dict[Address, list[_Connection]] = {}
        self.busy: set[_Connection] = set()
        self.resolver = Resolver()
        self.is_closed = False

    def release(self, address: Address, connection: _Connection) -> None:
        """Keep a connection for reuse, and close those left over from a burst of requests."""
        self.busy.discard(connection)
        idle = self.idle.setdefault(address, [])
        while idle and idle[0].is_expired:
            idle.pop(0).close()
        if connection.is_open:
            idle.append(connection)

    def discard(self, connection: _Connection) -> None:
        self.busy.discard(connection)
        connection.close()

    def close(self) -> None:
        self.is_closed = True
        for connection in self.busy.union(*self.idle.values()):
            connection.close()


class Connections:
    """The connections of one client; see `pyetcd.client.transport.Transport`."""

    def __init__(
        self, tls: ssl.SSLContext | None, timeout_seconds: float, connect_seconds: float
    ) -> None:
        """See `Endpoints` for the timeouts."""
        self._tls = tls
        self._timeout_seconds = timeout_seconds
        self._connect_seconds = connect_seconds or None
        self._pool: _Pool | None = None

    def __del__(self) -> None:
        if self._pool is not None:
            loop = self._pool.loop
            loop.call_exception_handler({"message": _UNCLOSED})
            if not loop.is_closed():
                loop.call_soon_threadsafe(self._pool.close)

    async def close(self) -> None:
        """Close all connections. A later request opens new ones."""
        pool, self._pool = self._pool, None
        if pool is not None:
            pool.close()
            await asyncio.sleep(0)  # The event loop closes the sockets in its next iteration.

    async def exchange(
        self,
        endpoint: str,
        url: str,
        request: Request,
        headers: Mapping[str, str],
        on_header: OnHeader | None,
    ) -> tuple[Answer, str]:
        """Send once to one URL; return the response and its Location. Raises NoAnswer."""
        pool = self._current_pool()
        address, target = split_url(endpoint, url)
        limit = None if request.waits else request.timeout_seconds or self._timeout_seconds or None
        first_limit = min(limit or CONTINUE_SECONDS, CONTINUE_SECONDS)
        connection = None
        try:
            async with asyncio.timeout(first_limit if "Expect" in headers else limit) as deadline:
                restart = partial(_restart, deadline, limit)
                connection = await self._connection(pool, endpoint, address)
                status, fields = await connection.request(
                    request.method, target, headers, request.body, restart
                )
                if request.streams and status == 200:
                    connection.stream.keep_alive()
                    read = partial(_next_bytes, pool, connection)
                    lines = Lines(read, partial(pool.discard, connection), endpoint)
                    return Answer(200, b"", lines=lines), ""
                if on_header is not None:
                    on_header(etcd_index(fields))
                restart()
                body = await (_event(connection) if request.waits else connection.read_all(restart))
        except BaseException as error:
            # The response to an abandoned request must not become that of the next one.
            if connection is not None:
                pool.discard(connection)
            if isinstance(error, OSError | BadAnswer | ValueError):
                raise _no_answer(endpoint, error, connection) from error
            raise
        pool.release(address, connection)
        return Answer(status, body, etcd_index(fields)), fields.get("location", "")

    def _current_pool(self) -> _Pool:
        """Return the pool, which is created on first use because it needs a running loop."""
        if self._pool is None:
            self._pool = _Pool()
        elif self._pool.loop is not asyncio.get_running_loop():
            raise RuntimeError(_OTHER_LOOP)
        return self._pool

    async def _connection(self, pool: _Pool, endpoint: str, address: Address) -> _Connection:
        """Return an idle or a new connection. Raises Closed, NoAnswer and TimeoutError."""
        connection = take_usable(pool.idle.get(address, []))
        if connection is None:
            tls = (self._tls or system_context()) if address.is_tls else None
            host = address.host_header
            try:
                async with asyncio.timeout(self._connect_seconds):
                    connection = Connection(await open_stream(address, tls, pool.resolver), host)
            except TimeoutError:
                raise
            except OSError as error:
                raise address.failure(endpoint, error) from error
            if pool.is_closed:
                connection.close()
                raise Closed
        pool.busy.add(connection)
        return connection


def _restart(deadline: asyncio.Timeout, seconds: float | None) -> None:
    """Extend a timeout, because the server has made progress."""
    if not deadline.expired():
        deadline.reschedule(seconds and asyncio.get_running_loop().time() + seconds)


def _no_answer(endpoint: str, error: Exception, connection: _Connection | None) -> NoAnswer:
    """Describe a failed request, including whether the server may have executed it."""
    unsent = connection is None or not connection.has_sent or refuses_certificate(error)
    if isinstance(error, TimeoutError):
        kind = NoSignOfLife if unsent and connection is not None else NoAnswer
        reason = f"client: endpoint {endpoint} exceeded header timeout"
        return kind(Attempt(endpoint, reason, unsent, unreachable=False))
    is_closed = isinstance(error, ConnectionResetError)
    reason = closed(endpoint) if is_closed else broken(error, endpoint)
    # Without an error number, the server has closed the connection in an orderly way.
    is_unreachable = isinstance(error, OSError) and bool(error.errno) and not is_tls_error(error)
    return NoAnswer(Attempt(endpoint, reason, unsent, is_unreachable))


async def _event(connection: _Connection) -> bytes:
    """Return the body of a long poll, or nothing if its connection breaks."""
    connection.stream.keep_alive()
    try:
        return await connection.read_all()
    except (OSError, BadAnswer):
        # No retry here: the response header tells the caller at which index to continue.
        connection.close()
        return b""


async def _next_bytes(pool: _Pool, connection: _Connection) -> bytes:
    """Return the next bytes of a stream, or none at its end. Raises Closed after `close`."""
    try:
        data = await connection.read()
    except (OSError, BadAnswer):
        data = b""
    if not data and pool.is_closed:
        raise Closed
    return data
