"""The network between the playground's members, in which `unplug` isolates one of them.

Each member listens on a port of its own, and advertises a port of this network. So all connections
between members pass through this process. That port is open only while the member can be reached,
so a stopped member refuses connections, as it would without a proxy.
"""

import asyncio
from asyncio import StreamReader, StreamWriter

from pyetcd.base.tasks import Tasks
from pyetcd.playground.layout import HOST
from raft.transport.handshake import MAGIC, MAX_HELLO_BYTES, Refusal, decode_hello
from raft.transport.stream import HEADER_BYTES

READ_BYTES = 1 << 16


class Network:
    """Connects members by their names."""

    def __init__(self) -> None:
        self.unplugged: set[str] = set()
        self._names: dict[int, str] = {}
        self._plugged = asyncio.Event()
        self._servers: dict[str, asyncio.Server] = {}
        self._connections = Tasks()

    async def connect(self, name: str, *, advertised: int, real: int) -> None:
        """Pass the connections to an advertised port of a member on to its real port."""

        async def serve(reader: StreamReader, writer: StreamWriter) -> None:
            try:
                await self._serve(name, real, reader, writer)
            except OSError, EOFError, Refusal:
                pass  # A member was killed, or the sender is not a member.
            finally:
                writer.close()

        def accept(reader: StreamReader, writer: StreamWriter) -> None:
            _ = self._connections.spawn(serve(reader, writer))

        if name not in self._servers:
            self._servers[name] = await asyncio.start_server(accept, HOST, advertised)

    def disconnect(self, name: str) -> None:
        """Refuse new connections to a member."""
        if server := self._servers.pop(name, None):
            server.close()

    async def close(self) -> None:
        for server in self._servers.values():
            server.close()
        await self._connections.close()

    def unplug(self, name: str) -> None:
        """Hold back everything that this member sends and receives."""
        self.unplugged.add(name)

    def plug_in(self, name: str) -> None:
        """Deliver what was held back, as TCP does, and everything after it."""
        self.unplugged.discard(name)
        self._plugged.set()
        self._plugged = asyncio.Event()

    async def _serve(
        self, name: str, port: int, reader: StreamReader, writer: StreamWriter
    ) -> None:
        ends = {name}
        begin = await reader.readexactly(len(MAGIC))
        if begin == MAGIC:
            # A member introduces itself. Others, such as curl, are not part of the network.
            length = await reader.readexactly(HEADER_BYTES)
            frame = await reader.readexactly(min(int.from_bytes(length, "big"), MAX_HELLO_BYTES))
            begin += length + frame
            hello = decode_hello(frame, member_id=0)
            self._names[hello.recipient] = name
            ends.add(self._names.get(hello.sender, name))
        if ends & self.unplugged:
            return
        member_reader, member_writer = await asyncio.open_connection(HOST, port)
        member_writer.write(begin)
        await asyncio.gather(
            self._copy(reader, member_writer, ends), self._copy(member_reader, writer, ends)
        )

    async def _copy(self, reader: StreamReader, writer: StreamWriter, ends: set[str]) -> None:
        """Copy everything until one side closes the connection."""
        try:
            while data := await reader.read(READ_BYTES):
                while ends & self.unplugged:
                    await self._plugged.wait()
                writer.write(data)
                await writer.drain()
        except OSError:
            pass  # a member was killed
        finally:
            writer.close()
