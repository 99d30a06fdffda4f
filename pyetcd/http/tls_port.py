"""Accepts TLS connections, and starts only a few handshakes in each event-loop iteration.

A handshake costs about a millisecond of CPU time, and after a network outage a thousand clients may
reconnect at once. asyncio would perform all their handshakes together and block all other clients
meanwhile. To avoid that, each connection waits in a queue once its first bytes have arrived.

A port can also accept connections without TLS, so that old clients can use `http` while a cluster
migrates to `https`.
"""

import asyncio
import logging
import socket
import ssl as tls
from collections.abc import Callable
from functools import partial
from typing import Final, cast

from pyetcd.base.certificates.connections import remote_address
from pyetcd.base.certificates.files import AddressCheck
from pyetcd.base.certificates.peer_addresses import PeerAddresses
from pyetcd.base.certificates.tls import Certificates
from pyetcd.http.tls_transport import TlsBuffers, TlsTransport
from raft.transport.addresses import address_text
from raft.transport.network import BACKLOG, Tcp
from raft.transport.open_tls import report_open
from raft.transport.polling import watch_readable

log = logging.getLogger(__name__)

# The maximum numbers of connections accepted and handshakes started per event-loop iteration
_ACCEPTS_PER_ITERATION: Final = 16
_HANDSHAKES_PER_ITERATION: Final = 4
# How long to stop accepting after an error, such as too many open files
_RETRY_SECONDS: Final = 0.1
# The first byte of a TLS connection (the handshake record type). No HTTP request begins with it.
_HANDSHAKE: Final = b"\x16"


class TlsPort:
    """One listening socket, which can stand in for an `asyncio.Server`."""

    # Left empty because `close`, not `close_ports`, removes the socket from the event loop.
    sockets: tuple[socket.socket, ...] = ()

    def __init__(
        self,
        bound: socket.socket,
        connect: Callable[[], asyncio.Protocol],
        ssl: tls.SSLContext,
        *,
        requires_tls: bool,
        backlog: int,
        handshake_seconds: float,
        shutdown_seconds: float,
        addresses: PeerAddresses | None = None,
    ) -> None:
        """Start listening. `connect` is the protocol factory for accepted connections.

        If `addresses` is given, it checks each connection's address against its certificate.
        """
        self._bound = bound
        self._connect = connect
        self._ssl = ssl
        self._addresses = addresses
        self._requires_tls = requires_tls
        self._handshake_seconds = handshake_seconds
        self._shutdown_seconds = shutdown_seconds
        self._buffers = TlsBuffers()
        self._handshakes: set[asyncio.Task[None]] = set()
        self._slots = asyncio.Semaphore(_HANDSHAKES_PER_ITERATION)
        self._loop = asyncio.get_running_loop()
        self._retry: asyncio.TimerHandle | None = None
        bound.setblocking(False)
        bound.listen(backlog)
        self._listen()

    def close(self) -> None:
        """Stop listening and cancel pending handshakes. Established connections stay open."""
        if self._retry is not None:
            self._retry.cancel()
        if self._bound.fileno() >= 0:
            self._stop_watching()
            self._bound.close()
        for task in self._handshakes:
            task.cancel()
        if self._addresses is not None:
            self._addresses.stop()

    async def wait_closed(self) -> None:
        """Wait until all connections that were still in their handshake have been closed."""
        await asyncio.gather(*self._handshakes, return_exceptions=True)

    def _listen(self) -> None:
        self._stop_watching = watch_readable(self._bound, self._accept)

    def _accept(self) -> None:
        for _ in range(_ACCEPTS_PER_ITERATION):
            try:
                accepted, address = self._bound.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError as error:
                log.warning("cannot accept a connection: %s", error)
                self._stop_watching()
                self._retry = self._loop.call_later(_RETRY_SECONDS, self._listen)
                return
            accepted.setblocking(False)
            task = self._loop.create_task(self._shake_hands(accepted, address))
            self._handshakes.add(task)
            task.add_done_callback(partial(self._finish, accepted))

    def _finish(self, accepted: socket.socket, task: asyncio.Task[None]) -> None:
        self._handshakes.discard(task)
        # Close the socket here, because a task that is cancelled before it starts runs no cleanup.
        if task.cancelled():
            accepted.close()

    async def _shake_hands(self, accepted: socket.socket, address: object) -> None:
        if isinstance(address, tuple):
            remote_address.set(address_text(*address[:2]))
        try:
            async with asyncio.timeout(self._handshake_seconds):
                has_tls = await _first_byte(accepted) == _HANDSHAKE or self._requires_tls
            if not has_tls:
                await self._loop.connect_accepted_socket(self._connect, accepted)
                return
            # Hold a slot for one iteration rather than for the whole handshake, so that a slow
            # client cannot delay others.
            async with self._slots:
                await asyncio.sleep(0)
            secure = await self._secure(accepted)
        except OSError as error:
            # This includes invalid certificates and handshake timeouts.
            log.debug("a TLS handshake failed: %s", error)
            accepted.close()
            return
        transport = cast(asyncio.Transport, secure)
        report_open(transport)
        if self._addresses is not None and self._addresses.is_enforced:
            self._addresses.check(transport, lambda: secure.start(self._connect()))
            return
        secure.start(self._connect())
        if self._addresses is not None:
            self._addresses.check(transport, None)

    async def _secure(self, accepted: socket.socket) -> TlsTransport:
        secure = TlsTransport(self._ssl, self._buffers, shutdown_seconds=self._shutdown_seconds)
        async with asyncio.timeout(self._handshake_seconds):
            protocol = cast(asyncio.Protocol, secure)
            await self._loop.connect_accepted_socket(lambda: protocol, accepted)
            await secure.handshake()
        return secure


class PeerNetwork(Tcp):
    """A member's peer network, which checks and logs the addresses of incoming TLS connections."""

    def __init__(self, certificates: Certificates) -> None:
        self._certificates = certificates

    async def serve(
        self,
        bound: socket.socket,
        make_protocol: Callable[[], asyncio.Protocol],
        *,
        tls: tls.SSLContext | None,
        handshake_seconds: float,
    ) -> asyncio.Server:
        if tls is None:
            return await super().serve(
                bound, make_protocol, tls=None, handshake_seconds=handshake_seconds
            )
        check, connections = self._certificates.address_check, self._certificates.connections
        addresses = None
        if check is not AddressCheck.SKIP:
            addresses = PeerAddresses(connections, is_enforced=check is AddressCheck.REQUIRE)
        port = TlsPort(
            bound,
            make_protocol,
            tls,
            requires_tls=True,
            backlog=BACKLOG,
            handshake_seconds=handshake_seconds,
            shutdown_seconds=handshake_seconds,
            addresses=addresses,
        )
        return cast(asyncio.Server, port)


async def _first_byte(accepted: socket.socket) -> bytes:
    """Peek at the first byte, or return b"" if the client has closed the connection."""
    arrived = asyncio.Event()
    stop_watching = watch_readable(accepted, arrived.set)
    try:
        await arrived.wait()
    finally:
        stop_watching()
    return accepted.recv(1, socket.MSG_PEEK)
