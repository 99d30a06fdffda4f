"""The interface for opening ports and connections, and `Tcp`, which implements it with sockets.

`raft.testing` has an in-memory implementation, on which the rest of the transport runs unchanged.
"""

import asyncio
import socket
from collections.abc import Callable
from ssl import SSLContext
from typing import Final, Protocol

from raft.transport.addresses import bind_tcp, bind_unix, is_path
from raft.transport.dialing import open_protocol
from raft.transport.open_tls import report_open
from raft.transport.polling import create_server

# The listen backlog, which is large because all members dial at once when a cluster starts.
BACKLOG: Final = 1024
# The host name expected in the certificate of a server that listens on a Unix socket.
HOST_OF_SOCKETS: Final = "localhost"


class Network(Protocol):
    """The network operations that the transport needs."""

    def bind(self, host: str, port: int) -> socket.socket:
        """Bind a port. Raises an OSError that names the address."""

    async def serve(
        self,
        bound: socket.socket,
        make_protocol: Callable[[], asyncio.Protocol],
        *,
        tls: SSLContext | None,
        handshake_seconds: float,
    ) -> asyncio.Server:
        """Accept connections on a bound port."""

    async def connect[P: asyncio.Protocol](
        self, make_protocol: Callable[[], P], host: str, port: int, *, tls: SSLContext | None
    ) -> P:
        """Open a connection, and return its protocol. Raises OSError or ValueError on failure."""


class Tcp:
    """The real network: TCP, TLS and Unix sockets."""

    def bind(self, host: str, port: int) -> socket.socket:
        bound = bind_unix(host) if is_path(host) else bind_tcp(host, port)
        try:
            # Listen right away, because `bind` alone may not detect a port conflict.
            bound.listen(BACKLOG)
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
        server = await create_server(bound, make_protocol, BACKLOG, tls, handshake_seconds)
        try:
            await server.start_serving()
        except BaseException:  # including cancellation, which would otherwise leak the server
            server.close()
            raise
        return server

    async def connect[P: asyncio.Protocol](
        self, make_protocol: Callable[[], P], host: str, port: int, *, tls: SSLContext | None
    ) -> P:
        if not is_path(host):
            return await open_protocol(make_protocol, host, port, tls)
        transport, protocol = await asyncio.get_running_loop().create_unix_connection(
            make_protocol, host, ssl=tls, server_hostname=HOST_OF_SOCKETS if tls else None
        )
        report_open(transport)
        return protocol
