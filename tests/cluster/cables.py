"""A cluster of real members whose links a test can cut, without needing root.

The peer URLs are relative paths of Unix sockets, and each member runs in a directory of its own.
The sockets in that directory belong to this process, which therefore knows who dials whom.
"""

import asyncio
from asyncio import StreamReader, StreamWriter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from itertools import permutations
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Thread

from scripts.harness.processes import Cluster, Member


class Cables:
    def __init__(self) -> None:
        # The (dialer, target) pairs whose connections are silent, as behind a firewall
        self._cut: set[tuple[Member, Member]] = set()
        self._loop = asyncio.new_event_loop()
        self._changed = asyncio.Event()
        self._closed = asyncio.Event()
        self._servers: list[asyncio.Server] = []
        self._thread = Thread(target=self._run)

    def connect(self, members: list[Member]) -> None:
        for dialer, target in permutations(members, 2):
            path = dialer.directory / f"{target.name}:2380"
            listening = asyncio.start_unix_server(partial(self._forward, dialer, target), path)
            self._servers.append(self._loop.run_until_complete(listening))
        self._thread.start()

    def cut(self, *links: tuple[Member, Member]) -> None:
        """Cut these (dialer, target) links, and repair all others."""

        def change() -> None:
            self._cut = set(links)
            self._changed.set()
            self._changed.clear()

        self._loop.call_soon_threadsafe(change)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._closed.set)
        self._thread.join()

    def _run(self) -> None:
        # On exit, the runner cancels the connections and closes the loop.
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._closed.wait())
            for server in self._servers:
                server.close()

    async def _forward(
        self, dialer: Member, target: Member, reader: StreamReader, writer: StreamWriter
    ) -> None:
        async def copy(source: StreamReader, sink: StreamWriter) -> None:
            with closing(sink), suppress(OSError):
                while True:
                    data = await source.read(1 << 16)
                    while (dialer, target) in self._cut:
                        await self._changed.wait()
                    if not data:
                        return
                    sink.write(data)
                    await sink.drain()

        with closing(writer), suppress(OSError, asyncio.CancelledError):
            path = target.directory / f"{target.name}:2380"
            target_reader, target_writer = await asyncio.open_unix_connection(path)
            await asyncio.gather(copy(reader, target_writer), copy(target_reader, writer))


@contextmanager
def cabled_cluster(*flags: str) -> Iterator[tuple[Cluster, Cables]]:
    """Run three members, and yield them with the cables between them."""
    # Not pytest's directory, which can exceed the limit on the length of a socket's path
    with TemporaryDirectory() as directory:
        cluster = Cluster(Path(directory))
        for member in cluster.members:
            member.peer_url = f"unix://{member.name}:2380"
            member.directory /= member.name
            member.directory.mkdir()
        for member in cluster.members:
            member.set_cluster(cluster.members, "new", cluster.token, flags)
        cables = Cables()
        cables.connect(cluster.members)
        with closing(cables), cluster:
            yield cluster, cables
