"""Runs a cluster of `raft.Server` instances that replicate a counter."""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path

from raft import Server
from scripts.harness.processes import free_port


class Counter:
    """Adds numbers, and has a bug at 13."""

    def __init__(self) -> None:
        self.total = 0

    def apply(self, command: bytes) -> int:
        assert command != b"13"
        self.total += int(command)
        return self.total

    def capture(self) -> Iterable[bytes]:
        return [b"%d" % self.total]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.total = int(b"".join(chunks))


class Cluster:
    """The servers of one cluster by ID."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.urls = {server_id: f"http://127.0.0.1:{free_port()}" for server_id in (1, 2, 3)}
        self.servers: dict[int, Server[int]] = {}
        self.counters: dict[int, Counter] = {}

    async def start(
        self, server_id: int, founders: tuple[int, ...] = (1, 2, 3), timeout_seconds: float = 20
    ) -> Server[int]:
        counter = self.counters[server_id] = Counter()
        server = self.servers[server_id] = Server(
            server_id,
            counter,
            self.directory / str(server_id),
            self.urls[server_id],
            founders={founder: self.urls[founder] for founder in founders},
            snapshot_entries=20,
            snapshot_bytes=1000,
            heartbeat_seconds=0.02,
            timeout_seconds=timeout_seconds,
        )
        await server.start()
        return server

    async def stop(self, server_id: int) -> None:
        await self.servers.pop(server_id).stop()

    def snapshots(self, server_id: int) -> list[Path]:
        return list((self.directory / str(server_id) / "member" / "snap").glob("*.snap"))


@asynccontextmanager
async def running(directory: Path, *server_ids: int) -> AsyncIterator[Cluster]:
    cluster = Cluster(directory)
    try:
        for server_id in server_ids:
            await cluster.start(server_id, server_ids)
        yield cluster
    finally:
        for server_id in list(cluster.servers):
            await cluster.stop(server_id)
