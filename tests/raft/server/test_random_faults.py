"""Servers stay linearizable while they crash, join, leave, and save snapshots.

They also keep the contract with their state machines.
"""

import asyncio
import json
import random
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

import pytest

from raft import OutcomeUnknown, RaftError, Server, Stopped
from raft.testing import Cluster
from tests.raft.server.contract import Strict
from tests.support.virtual_time import virtual


class Names:
    """Remembers the order of all commands, and returns their places from 1."""

    def __init__(self) -> None:
        self.order: list[int] = []

    def apply(self, command: bytes) -> int:
        self.order.append(int(command))
        return len(self.order)

    def capture(self) -> Iterator[bytes]:
        for begin in range(0, len(self.order), 50):
            yield json.dumps(self.order[begin : begin + 50]).encode()

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.order = [name for chunk in chunks for name in json.loads(chunk)]


class Call(NamedTuple):
    name: int
    began_at: float
    ended_at: float
    # The place, None for a command that was not applied, or 0 if that is unknown.
    place: int | None


class Run:
    def __init__(self, cluster: Cluster[Strict], rng: random.Random) -> None:
        self.cluster = cluster
        self.rng = rng
        self.loop = asyncio.get_running_loop()
        self.calls: list[Call] = []
        self.next_name = 1
        self.next_server = 4
        self.is_over = False

    def choose(self) -> Server[int]:
        return self.cluster.servers[self.rng.choice(sorted(self.cluster.servers))]

    async def write(self) -> None:
        while not self.is_over:
            name, began_at = self.next_name, self.loop.time()
            self.next_name += 1
            place: int | None = None
            try:
                # A few commands have several parts.
                size = 2_500_000 if name % 100 == 0 else 100
                place = await self.choose().propose(b"%d" % name + b" " * size)
            except OutcomeUnknown:
                place = 0
            except RaftError:
                pass
            self.calls.append(Call(name, began_at, self.loop.time(), place))
            await asyncio.sleep(self.rng.random() / 2)

    async def read_states(self) -> None:
        """Make snapshots and comparisons compete for the state machines."""
        saving = []
        while not self.is_over:
            server = self.choose()
            with suppress(Stopped):
                server._find_run()._states.ask()
            await asyncio.sleep(self.rng.random() / 50)
            saving.append(asyncio.create_task(server.save_snapshot()))
            await asyncio.sleep(self.rng.random())
        await asyncio.gather(*saving, return_exceptions=True)

    async def crash(self) -> None:
        server_id = self.choose().server_id
        self.cluster.crash(server_id, lose_power=self.rng.random() < 0.5)
        await asyncio.sleep(self.rng.random() * 3)
        await self.cluster.start(server_id)

    async def separate(self) -> None:
        self.cluster.partition([self.choose().server_id])
        await asyncio.sleep(self.rng.random() * 3)
        self.cluster.heal()

    async def fill_disk(self) -> None:
        self.cluster.fill_disk(self.choose().server_id)
        await asyncio.sleep(2)
        self.cluster.heal()

    async def replace(self) -> None:
        """Add a server, and remove another one."""
        new, self.next_server = self.next_server, self.next_server + 1
        await self.cluster.start(new)
        await (await self.cluster.leader()).add_server(new, self.cluster.url(new))
        old = self.choose().server_id
        await self.choose().remove_server(old)
        await self.cluster.stop(old)

    def check(self, order: list[int]) -> None:
        places = {name: place for place, name in enumerate(order, start=1)}
        assert len(places) == len(order), "a command was applied twice"
        latest = 0.0
        for call in sorted(self.calls, key=lambda invocation: places.get(invocation.name, 0)):
            if call.place is None:
                assert call.name not in places
            elif call.place > 0:
                assert places[call.name] == call.place
                # None of the commands before it has begun after its end.
                assert call.ended_at >= latest
            if call.name in places:
                latest = max(latest, call.began_at)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@virtual
async def test_commands_are_linearizable_while_servers_fail(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    breaches: list[str] = []
    monkeypatch.setattr("raft.runtime.disk_threads.BATCH_BYTES", 1)
    monkeypatch.setattr("raft.server.divergence.state_check._BATCH_CHUNKS", 1)

    def make() -> Strict:
        return Strict(Names(), breaches, is_frozen=seed != 0)

    async with Cluster(make, seed=seed, snapshot_entries=40) as cluster:
        run = Run(cluster, random.Random(seed))
        writers = [asyncio.create_task(run.write()) for _ in range(5)]
        writers.append(asyncio.create_task(run.read_states()))
        faults = [run.crash, run.separate, run.fill_disk, run.replace] * 3
        run.rng.shuffle(faults)
        for fault in faults:
            await fault()
            await asyncio.sleep(run.rng.random())
        run.is_over = True
        await asyncio.gather(*writers)
        orders = []
        for server_id, server in cluster.servers.items():
            await server.read_barrier()
            orders.append(cluster.applications[server_id].application.order)
        assert orders == [orders[0]] * 3
        assert len(orders[0]) > 50
        run.check(orders[0])
    assert breaches == []
