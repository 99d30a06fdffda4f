"""Opens ports and connections. `Tcp` is the network of this computer, and has its unix sockets.

`raft.testing` has another one in memory, on which all other parts of the transport run unchanged.
"""

import asyncio
import socket
from collections.abc import Callable
from ssl import SSLContext
from typing import Final, Protocol, TypeVar

from raft.transport.addresses import bind_tcp, bind_unix, is_path
from raft.transport.dialing import open_protocol

# All members dial at once when a large cluster starts.
_BACKLOG: Final = 1024
# The host in the certificate of a server with a unix socket.
HOST_OF_SOCKETS: Final = "localhost"

P = TypeVar("P", bound=asyncio.Protocol)


class Network(Protocol):
    """The calls of the event loop that reach other computers."""

    def bind(self, host: str, port: int) -> socket.socket:
        """Reserve a port. Raises OSError, whose text names the address."""

    async def serve(
        self,
        bound: socket.socket,
        make_protocol: Callable[[], asyncio.Protocol],
        *,
        tls: SSLContext | None,
        handshake_seconds: float,
    ) -> asyncio.Server:
        """Accept connections on a reserved port."""

    async def connect(
        self, make_protocol: Callable[[], P], host: str, port: int, *, tls: SSLContext | None
    ) -> P:
        """Open a connection, and return its protocol. Raises OSError or ValueError."""


class Tcp:
    """TCP, TLS and unix sockets."""

    def bind(self, host: str, port: int) -> socket.socket:
        bound = bind_unix(host) if is_path(host) else bind_tcp(host, port)
        try:
            # A port in use may show only now.
            bound.listen(_BACKLOG)
        except OSError:
            bound.close()
            raise
        return bound

    async def serve(
        self,
        bound: socket.socket,
        make_protocol: Callable[[], asyncio.Protocol],
        *,
        tls: SSLContext | None,
        handshake_seconds: float,
    ) -> asyncio.Server:
        server = await asyncio.get_running_loop().create_server(
            make_protocol,
            sock=bound,
            ssl=tls,
            backlog=_BACKLOG,
            ssl_handshake_timeout=None if tls is None else handshake_seconds,
            start_serving=False,
        )
        try:
            await server.start_serving()
        except BaseException:  # also a cancellation, after which nobody else knows the server
            server.close()
            raise
        return server

    async def connect(
        self, make_protocol: Callable[[], P], host: str, port: int, *, tls: SSLContext | None
    ) -> P:
        if not is_path(host):
            return await open_protocol(make_protocol, host, port, tls)
        _, protocol = await asyncio.get_running_loop().create_unix_connection(
            make_protocol, host, ssl=tls, server_hostname=HOST_OF_SOCKETS if tls else None
        )
        return protocol
