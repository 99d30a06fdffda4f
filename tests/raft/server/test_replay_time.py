"""A large state delays its snapshots only as long as a restart stays quick and small."""

import asyncio
from collections.abc import Iterable, Iterator

import pytest

from raft.testing import Cluster
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual

pytestmark = pytest.mark.slow


class Timed(Counter):
    """Has a large state, and takes virtual time for its commands and snapshots."""

    def __init__(self, apply_seconds: float, snapshot_seconds: float, size: int) -> None:
        super().__init__()
        self.seconds, self.size = (apply_seconds, snapshot_seconds), size

    def apply(self, command: bytes) -> int:
        asyncio.get_running_loop().jump(self.seconds[0])
        return super().apply(command)

    def capture(self) -> Iterator[bytes]:
        yield b"%d" % self.total
        asyncio.get_running_loop().jump(self.seconds[1])
        yield b" " * self.size

    def restore(self, chunks: Iterable[bytes]) -> None:
        asyncio.get_running_loop().jump(self.seconds[1])
        super().restore(chunks)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("apply_seconds", "snapshot_seconds", "size", "interval"),
    [
        (0.05, 0, 600_000, 40),  # two seconds of commands
        (0.05, 0.5, 600_000, 70),  # and three times the time of a snapshot
        (0, 0, 60_000, 76),  # a third of the size, at 240 bytes for each entry, even the library's
    ],
)
@virtual
async def test_snapshot_is_due_once_the_replay_is_slow_or_large(
    apply_seconds: float, snapshot_seconds: float, size: int, interval: int, restarts: bool
) -> None:
    def create() -> Timed:
        return Timed(apply_seconds, snapshot_seconds, size)

    async with Cluster(create, 1, snapshot_entries=10) as cluster:
        server = await cluster.leader()
        await server.propose(b"1")
        await server.save_snapshot()
        # The number of commands after which each snapshot was first seen
        counts = {server.status().snapshot_index: 0}
        for count in range(2 * interval + 10):
            if restarts and count == interval // 2:
                await cluster.stop(1)
                server = await cluster.start(1)
            await server.propose(b"1")
            await asyncio.sleep(0.1)
            counts.setdefault(server.status().snapshot_index, count)
        first, second, third = counts.values()
        assert [second - first, third - second] == pytest.approx([interval, interval], abs=5)
