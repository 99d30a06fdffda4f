"""Opens a TCP, TLS or unix-socket connection in an event loop."""

import asyncio
import socket
import ssl
import sys
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Address
from typing import Any, Final, cast

from aiohappyeyeballs import start_connection

from pyetcd.base.system.socket_options import try_options
from pyetcd.client.dialing import HEAD_START_SECONDS, look_up
from pyetcd.client.forks import close_in_children
from pyetcd.client.http import is_readable, is_silent
from pyetcd.client.lines import keep_alive
from pyetcd.client.transport import Address

# Reading pauses when more than this is buffered, so that an unconsumed watch cannot exhaust memory.
_MAX_BUFFERED_BYTES: Final = 1 << 18


class AsyncStream(asyncio.Protocol):
    """Adapts an asyncio connection to `pyetcd.client.http.ByteStream`."""

    _transport: asyncio.Transport
    # None unless the connection was opened with TLS
    tls_connection: ssl.SSLObject | None = None

    def __init__(self, sock: socket.socket | None = None) -> None:
        """Create a stream. Without `sock`, `is_idle` is always false, which prevents reuse."""
        self._socket = sock
        self._loop = asyncio.get_running_loop()
        self._pieces: deque[bytes] = deque()
        self._buffered_bytes = 0
        self._is_paused = False
        self._has_changed = asyncio.Event()
        self._is_lost = False
        self._error: Exception | None = None
        self.remaining: Callable[[], float | None] = lambda: None
        self._on_data: Callable[[bytes], None] | None = None
        self._on_lost: Callable[[Exception | None], None] | None = None

    def forward(
        self, on_data: Callable[[bytes], None], on_lost: Callable[[Exception | None], None]
    ) -> None:
        """From now on, pass on input as it arrives, instead of keeping it for `receive`."""
        self._on_data, self._on_lost = on_data, on_lost
        while self._pieces:
            on_data(self._pieces.popleft())
        if self._is_lost:
            on_lost(self._error)
        elif self._is_paused:
            self._transport.resume_reading()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.tls_connection = transport.get_extra_info("ssl_object")

    def data_received(self, data: bytes) -> None:
        data = bytes(data)  # The default loop on Windows can pass a bytearray.
        if self._on_data is not None:
            self._on_data(data)
            return
        self._pieces.append(data)
        self._buffered_bytes += len(data)
        if self._buffered_bytes > _MAX_BUFFERED_BYTES and not self._is_paused:
            self._is_paused = True
            self._transport.pause_reading()
        self._has_changed.set()

    def eof_received(self) -> None:
        # Report EOF now, because `connection_lost` is not called until all queued data is sent.
        self.connection_lost(None)

    def connection_lost(self, error: Exception | None) -> None:
        if not self._is_lost:
            self._is_lost, self._error = True, error
            if self._on_lost is not None:
                self._on_lost(error)
        self._on_data = self._on_lost = None
        self._has_changed.set()

    async def start_tls(self, tls: ssl.SSLContext, address: Address) -> None:
        """Upgrade the stream to TLS, for example inside a proxy tunnel. Raises OSError."""
        if self._is_lost:
            raise ConnectionResetError
        if self._pieces:
            raise OSError("received unencrypted data before the TLS handshake")
        name = address.tls_name
        secure = await self._loop.start_tls(self._transport, self, tls, server_hostname=name)
        if secure is None:
            raise ConnectionResetError
        self._transport = secure

    async def send(self, data: bytes) -> None:
        """Queue data and return at once, because the server may respond before reading it all."""
        self.write(data)

    def write(self, data: bytes) -> None:
        if not self._is_lost and not self._transport.is_closing():
            self._transport.write(data)

    async def receive(self) -> bytes:
        while not self._pieces:
            if self._error is not None:
                raise self._error
            if self._is_lost:
                return b""
            self._has_changed.clear()
            if self._is_paused:
                self._is_paused = False
                self._transport.resume_reading()
            async with asyncio.timeout(self.remaining()):
                await self._has_changed.wait()
        self._buffered_bytes -= len(self._pieces[0])
        return self._pieces.popleft()

    def is_idle(self) -> bool:
        # Check the socket too, because a blocked event loop may not have noticed a close yet.
        sock = self._socket
        return not (self._is_lost or self._pieces) and sock is not None and is_silent(sock)

    def has_input(self) -> bool:
        return self._socket is not None and is_readable(self._socket)

    def keep_alive(self) -> None:
        if not self._is_lost and self._socket is not None:
            keep_alive(self._socket)

    def close(self) -> None:
        self._is_lost = True
        if not self._loop.is_closed():
            self._transport.abort()

    def interrupt(self) -> None:
        self.close()


class Resolver:
    """Resolves host names. Concurrent connections to one address share a lookup.

    Each lookup has its own thread. In the loop's thread pool, it would queue behind the program's
    `asyncio.to_thread` jobs and behind hung lookups, and a lease could expire in the meantime.
    """

    def __init__(self, order: Callable[[str, list[Any]], list[Any]] | None = None) -> None:
        self._order = order or (lambda _, found: found)
        self._lookups: dict[Address, asyncio.Future[list[Any]]] = {}

    async def resolve(self, address: Address) -> list[Any]:
        """Resolve an address, and return the results of `getaddrinfo`. Raises OSError."""
        with suppress(ValueError):
            place = (str(IPv4Address(address.host)), address.port)
            return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", place)]
        lookup = self._lookups.get(address)
        if lookup is None:
            lookup = self._lookups[address] = _start_lookup(address)
            lookup.add_done_callback(partial(self._forget, address))
        await asyncio.wait([lookup])
        return self._order(address.host, [*lookup.result()])

    def _forget(self, address: Address, lookup: asyncio.Future[list[Any]]) -> None:
        del self._lookups[address]
        if not lookup.cancelled():
            lookup.exception()  # Mark any error as retrieved, so that asyncio does not log it.


def _start_lookup(address: Address) -> asyncio.Future[list[Any]]:
    """Look up an address in a new thread, which does not delay the program's exit."""
    loop = asyncio.get_running_loop()
    lookup: asyncio.Future[list[Any]] = loop.create_future()
    name = address.ascii_host

    def run() -> None:
        try:
            finish = partial(lookup.set_result, look_up(name, address.port))
        except Exception as error:
            finish = partial(lookup.set_exception, error)
        with suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(finish)

    try:
        threading.Thread(target=run, name="etcd-dns", daemon=True).start()
    except RuntimeError as error:
        raise OSError(f"cannot look up {address.host}: {error}") from error
    return lookup


async def open_stream(
    address: Address,
    tls: ssl.SSLContext | None,
    resolver: Resolver,
    on_accept: Callable[[], None] = lambda: None,
) -> AsyncStream:
    """Connect to an address, using TLS unless `tls` is None. Raises OSError."""
    if address.path:
        sock = await _connect_to_file(address.path)
    else:
        sock = await start_connection(
            await resolver.resolve(address),
            happy_eyeballs_delay=HEAD_START_SECONDS,
            socket_factory=lambda found: close_in_children(socket.socket(*found[:3])),
        )
        try_options(sock, {"TCP_NODELAY": 1})
    on_accept()
    name = None if tls is None else address.tls_name
    stream = AsyncStream(sock)
    # The event loop owns the socket from here on, and closes it if the handshake fails.
    loop = asyncio.get_running_loop()
    opening = loop.create_task(
        loop.create_connection(lambda: stream, sock=sock, ssl=tls, server_hostname=name)
    )
    try:
        # `asyncio.shield` would log the failure that follows a cancellation.
        await asyncio.wait([opening])
        opening.result()
    except asyncio.CancelledError:
        # Make the handshake fail, because uvloop logs an error if it is cancelled as it completes.
        with suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)
        with suppress(OSError):
            await opening
            stream.close()
        raise
    return stream


async def _connect_to_file(path: str) -> socket.socket:
    if sys.platform == "win32":
        raise AssertionError("unix socket endpoints are not supported on Windows")
    sock = close_in_children(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
    try:
        sock.setblocking(False)
        await asyncio.get_running_loop().sock_connect(sock, path)
    except BaseException:
        sock.close()
        raise
    return sock
