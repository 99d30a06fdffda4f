"""Relays whole connections between clients and members, regardless of protocol.

All requests on a gRPC connection share its flow control and keepalive, so they are not forwarded
individually. Instead, the bytes pass through unchanged in both directions.
"""

import asyncio
import logging
from asyncio import StreamReader, StreamWriter
from collections.abc import Awaitable, Callable
from contextlib import closing
from ssl import SSLContext
from typing import Final, TypeAlias, cast

from pyetcd.base.certificates.contexts import TlsError
from pyetcd.base.step_size import StepSize
from pyetcd.base.system.socket_options import detect_lost_peer
from pyetcd.base.tasks import Tasks
from pyetcd.http.tls_transport import TlsBuffers, TlsTransport
from pyetcd.proxy.endpoints import Endpoint, Endpoints
from raft.transport.dialing import open_protocol
from raft.transport.open_tls import report_open

log = logging.getLogger(__name__)

# The maximum size of a single read or write.
PIECE_BYTES: Final[StepSize] = 64 << 10
# How long a member has to acknowledge the TLS shutdown
_SHUTDOWN_SECONDS: Final = 30.0

Connection: TypeAlias = tuple[StreamReader, StreamWriter]
# Connects to an endpoint. Raises OSError if it is unreachable, or TlsError if our TLS setup fails.
Connect: TypeAlias = Callable[[Endpoint], Awaitable[Connection]]


class Tunnels:
    """The open client connections, each paired with its own connection to a member."""

    def __init__(self, endpoints: Endpoints, connect: Connect, *, connect_seconds: float) -> None:
        """Set up tunneling. `connect_seconds` is the timeout per endpoint, or 0 for no limit."""
        self._endpoints = endpoints
        self._connect = connect
        self._connect_seconds = connect_seconds or None
        # The number of connections so far, used to pick endpoints in round-robin order
        self._count = 0
        self._tasks = Tasks()

    def start(self, reader: StreamReader, writer: StreamWriter) -> None:
        _ = self._tasks.spawn(self._carry(reader, writer))

    def take_over(self, transport: asyncio.Transport, received: bytes) -> None:
        """Start relaying a connection whose first bytes have already been read."""
        protocol, reader, writer = _streams_for(transport)
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        reader.feed_data(received)
        self.start(reader, writer)

    async def close(self) -> None:
        await self._tasks.close()

    async def _carry(self, reader: StreamReader, writer: StreamWriter) -> None:
        with closing(writer):
            connection = await self._connect_first()
            if connection is None:
                return
            from_member, to_member = connection
            # Ignore the errors that occur when either side disconnects. These include RuntimeError,
            # which uvloop raises on a write to a closed connection.
            try:
                async with asyncio.TaskGroup() as directions:
                    directions.create_task(_copy(reader, to_member))
                    directions.create_task(_copy(from_member, writer))
            except* OSError, RuntimeError:
                pass
            finally:
                to_member.close()

    async def _connect_first(self) -> Connection | None:
        """Connect to the first reachable endpoint. On failure, log the reason and return None."""
        endpoints = self._endpoints.available()
        self._count += 1
        first = self._count % len(endpoints) if endpoints else 0
        for endpoint in endpoints[first:] + endpoints[:first]:
            try:
                async with asyncio.timeout(self._connect_seconds):
                    reader, writer = await self._connect(endpoint)
            except TlsError as error:
                log.warning("rejected an HTTP/2 client connection: %s", error)
                return None
            except OSError as error:  # includes TimeoutError
                self._endpoints.failed(endpoint, str(error) or "timeout")
            else:
                self._endpoints.succeeded(endpoint)
                detect_lost_peer(writer.get_extra_info("socket"))
                return reader, writer
        log.warning("closed a client connection because no endpoint is reachable")
        return None


async def open_tls_stream(host: str, port: int, tls: SSLContext, buffers: TlsBuffers) -> Connection:
    """Like `open_stream`, but an idle connection keeps no buffers. Raises OSError on failure."""

    def create() -> asyncio.Protocol:
        name = host.removesuffix(".")
        secure = TlsTransport(tls, buffers, shutdown_seconds=_SHUTDOWN_SECONDS, server_name=name)
        return cast(asyncio.Protocol, secure)

    secure = cast(TlsTransport, await open_protocol(create, host, port, None))
    await secure.handshake()
    transport = cast(asyncio.Transport, secure)
    report_open(transport)
    protocol, reader, writer = _streams_for(transport)
    secure.start(protocol)
    return reader, writer


def _streams_for(
    transport: asyncio.Transport,
) -> tuple[asyncio.Protocol, StreamReader, StreamWriter]:
    loop = asyncio.get_running_loop()
    reader = StreamReader(loop=loop)
    protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
    return protocol, reader, StreamWriter(transport, protocol, reader, loop)


async def _copy(reader: StreamReader, writer: StreamWriter) -> None:
    while piece := await reader.read(PIECE_BYTES):
        writer.write(piece)
        del piece  # An idle connection would keep it until the next read.
        await writer.drain()
    if writer.can_write_eof():
        writer.write_eof()
    else:
        writer.close()  # TLS does not support half-close.
