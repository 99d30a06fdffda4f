"""A TCP relay between clients and a server, used to inject faults."""

import asyncio
from asyncio import StreamReader, StreamWriter
from collections.abc import Coroutine, Iterable
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit, urlunsplit

from pyetcd.testing.network import loopback
from pyetcd.testing.thread import LoopThread
from raft.transport.addresses import address_text, close_ports

READ_BYTES: Final = 65_536


class Link(NamedTuple):
    """A client connection paired with its connection to the server."""

    requests: StreamReader
    server: StreamWriter
    answers: StreamReader
    client: StreamWriter


class Relay:
    """Listens on its own port and forwards all traffic to a server."""

    def __init__(self, server_url: str, url: str = "") -> None:
        """Start relaying from `url` to `server_url`. If `url` is empty, the OS picks a port."""
        self._server = urlsplit(server_url)
        own = urlsplit(url)
        # The relay's listeners; empty while it refuses connections
        self._listeners: list[asyncio.Server] = []
        self._thread = LoopThread("etcd relay")
        try:
            port = self._thread.call(self._listen(own.hostname or loopback(), own.port or 0))
        except BaseException:
            self._thread.end(asyncio.sleep(0))
            raise
        self.url = url or urlunsplit(self._server._replace(netloc=address_text(loopback(), port)))

    def close(self) -> None:
        self._thread.end(self._close())

    async def directions(self, link: Link) -> Iterable[Coroutine[Any, Any, None]]:
        """Return coroutines that relay the traffic until they raise OSError or EOFError."""
        raise NotImplementedError

    async def _listen(self, host: str, port: int) -> int:
        listener = await asyncio.start_server(self._serve, host, port, limit=READ_BYTES)
        self._listeners.append(listener)
        chosen: int = listener.sockets[0].getsockname()[1]
        return chosen

    async def _close(self) -> None:
        await close_ports(self._listeners)
        connections = asyncio.all_tasks() - {asyncio.current_task()}
        for connection in connections:
            connection.cancel()
        await asyncio.gather(*connections, return_exceptions=True)

    async def _serve(self, requests: StreamReader, client: StreamWriter) -> None:
        host, port = self._server.hostname, self._server.port
        try:
            answers, server = await asyncio.open_connection(host, port)
            try:
                async with asyncio.TaskGroup() as copying:
                    for direction in await self.directions(Link(requests, server, answers, client)):
                        copying.create_task(direction)
            finally:
                server.close()
        except* OSError, EOFError:
            pass  # One side closed the connection, or the server is down.
        except* asyncio.CancelledError:
            # Abort, because `close` would wait for the client to read all buffered data.
            client.transport.abort()
        finally:
            client.close()


async def copy(source: StreamReader, target: StreamWriter) -> None:
    """Copy data from `source` to `target` until the connection is lost."""
    while True:
        await write(target, await read(source))


async def read(source: StreamReader) -> bytes:
    """Return the next chunk of data. Raises EOFError if the connection has been closed."""
    if data := await source.read(READ_BYTES):
        return data
    raise EOFError


async def write(target: StreamWriter, data: bytes) -> None:
    target.write(data)
    await target.drain()
