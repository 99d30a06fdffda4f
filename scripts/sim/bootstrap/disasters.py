"""Disasters beyond Raft's assumptions: any directories are deleted, or replaced by old copies.

All members stop, their directories are harmed, and they start again in any order, with the
`--initial-cluster-state` that the seed selects. Writes may be lost, but these rules must hold:

1. Members of one cluster never serve different histories.
2. A member never gives up acknowledged writes that its directory holds.
3. A member that does not serve, although its cluster does, has exited with a documented error.
4. If the only harm is one deleted directory, no write is lost, and nobody reports a fork.
5. A forced start recovers the writes of a member that has reported a fork.
"""

import asyncio
import logging
import shutil
from collections import Counter
from pathlib import Path
from typing import Final, NamedTuple

import raft
from pyetcd.member.bootstrap import BootstrapError
from pyetcd.protocol.messages.rpc import PutResponse
from pyetcd.server.server import MemberServer
from pyetcd.server.startup.data_dir import SET_ASIDE
from pyetcd.v3.machine.state import V3State
from raft.testing.virtual_time import virtual_time
from scripts.sim.bootstrap.site import Site, keys
from scripts.sim.machine import Machine

log = logging.getLogger(__name__)

_STATES: Final = ("new", "auto", "new", "existing")
# The longest of these lets the others compact their logs, and the shortest makes starts collide.
_PAUSES: Final = (0, 0, 0.1, 1, 4, 15)
_SETTLE_SECONDS: Final = 15.0
# How many of its last writes a killed member may not know to be committed
_UNSAVED_KEYS: Final = 3
_DOCUMENTED: Final = (BootstrapError, raft.HistoryForked, raft.LogLost, raft.DirectoryOutdated)


class Contents(NamedTuple):
    """What a data directory holds."""

    member_id: int = 0
    committed: frozenset[bytes] = frozenset()


@virtual_time
async def simulate_disasters(seed: int, directory: Path) -> Counter[str]:
    """Simulate one seed in an empty directory, and return the number of events of each kind.

    Raises AssertionError if a check fails.
    """
    async with DisasterSite(directory, 5 if seed % 5 == 0 else 3, seed) as site:
        await site.run(_STATES[seed % len(_STATES)])
        return site.counts


class DisasterSite(Site):
    """A site that may lose writes, so it compares the members with each other instead."""

    def __init__(self, root: Path, size: int, seed: int) -> None:
        super().__init__(root, size, seed)
        self._contents = dict.fromkeys(self.machines, Contents())
        self._copies: list[tuple[Machine, Path, Contents]] = []
        # The IDs that some history had replaced before the last disaster
        self._replaced: set[int] = set()
        # The latest linearizable read of each member since the last disaster
        self._reads: dict[str, tuple[int, set[bytes]]] = {}

    async def run(self, state: str) -> None:
        self._set_state("auto" if state == "auto" else "new")
        await self.settle()
        self._set_state(state)
        for number in range(self.rng.choice((1, 2))):
            for _ in range(self.rng.randrange(1, 5)):
                await self._take_copy(self.rng.choice(self.machines))
            await self._strike(is_first=number == 0)
        await self._recover()

    def _set_state(self, state: str) -> None:
        for machine in self.machines:
            machine.flags = [f"--initial-cluster-state={state}"]

    def _shuffled(self) -> list[Machine]:
        return self.rng.sample(self.machines, len(self.machines))

    async def _pause(self) -> None:
        await asyncio.sleep(self.rng.choice(_PAUSES))

    async def _stop(self, machine: Machine) -> None:
        """Stop or kill a machine, and note what its directory holds."""
        server, state = machine.server, machine.state
        is_killed = self.rng.random() < 0.5
        await (machine.kill() if is_killed else machine.stop())
        if server is not None and server.is_published:
            held = sorted(keys(state), key=lambda key: int(key.removeprefix(b"key")))
            committed = held[:-_UNSAVED_KEYS] if is_killed else held
            self._contents[machine] = Contents(server.member_id, frozenset(committed))
            self._replaced |= server.cluster.removed

    async def _take_copy(self, machine: Machine) -> None:
        await self._stop(machine)
        if machine.directory.exists():
            self._copies.append((machine, await machine.save_disk(), self._contents[machine]))
        await self._pause()
        machine.start()
        await self._pause()

    async def _strike(self, *, is_first: bool) -> None:
        for machine in self._shuffled():
            await self._stop(machine)
            await self._pause()
        acknowledged = set(self.acknowledged[self.cluster_id])
        victims = self._shuffled()[: self.rng.choice((1, 2, 2, len(self.machines) - 1, 3))]
        harms = [await self._harm(machine) for machine in victims]
        self._reads.clear()
        order = self._shuffled()
        if self.rng.random() < 0.5:
            # The harmed members are most dangerous while no intact one contradicts them.
            order.sort(key=lambda machine: machine not in victims)
        for machine in order:
            machine.errors.clear()
            machine.start()
            await self._pause()
        await asyncio.sleep(_SETTLE_SECONDS)
        for machine in self.machines:
            self._check(machine)
        if is_first and harms == ["deleted directories"]:
            assert not self._forked(), "one deleted directory has caused a fork"
            intact = [machine for machine in self.machines if machine not in victims]
            assert all(machine.is_voter for machine in intact), "the others do not serve"
            assert all(acknowledged <= keys(machine.state) for machine in intact), "writes are lost"
            self.counts["single deletions survived"] += 1

    async def _harm(self, machine: Machine) -> str:
        copies = [copy for copy in self._copies if copy[0] is machine]
        await machine.wipe()
        harm, self._contents[machine] = "deleted directories", Contents()
        if copies and self.rng.random() < 0.6:
            _, path, self._contents[machine] = self.rng.choice(copies)
            shutil.copytree(path, machine.directory)
            harm = "old copies put back"
        log.info("harm: %s on %s", harm, machine.name)
        self.counts[harm] += 1
        return harm

    def _check(self, machine: Machine) -> None:
        for error in machine.errors:
            assert isinstance(error, _DOCUMENTED), f"{machine.name} has exited with {error!r}"
        server, contents = machine.server, self._contents[machine]
        if server is None:
            return
        if not server.is_ready:
            serving = [other.server for other in self.machines if other.is_voter]
            assert machine.errors or not any(
                other is not None and other.cluster_id == server.cluster_id for other in serving
            ), f"{machine.name} hangs beside a working cluster: {machine.status}"
        elif lost := contents.committed - keys(machine.state):
            # The cluster refuses a member that it has replaced, so they cannot compare their logs.
            is_replaced = contents.member_id in self._replaced
            is_kept = is_replaced and (machine.directory / SET_ASIDE).exists()
            assert is_kept, f"{machine.name} has discarded {sorted(lost)}"
            self.counts["histories of replaced members set aside"] += 1

    def _forked(self) -> list[Machine]:
        return [
            machine
            for machine in self.machines
            if any(isinstance(error, raft.HistoryForked) for error in machine.errors)
        ]

    async def _recover(self) -> None:
        """Choose the history of a member that has stopped, as the manual describes."""
        if forked := self._forked():
            self.counts["forks reported"] += len(forked)
            survivor = self.rng.choice(forked)
            for machine in self.machines:
                await machine.kill()
            self._reads.clear()
            survivor.flags.append("--force-new-cluster")
            survivor.start()
            assert await self.wait(lambda: survivor.is_voter), f"no recovery: {survivor.errors[-1]}"
            assert self._contents[survivor].committed <= keys(survivor.state), "writes are lost"

    def _on_read(self, name: str, state: V3State, expected: set[bytes], error: object) -> None:
        server = next(machine.server for machine in self.machines if machine.name == name)
        if error is not None or server is None:
            return
        found = keys(state)
        self._reads[name] = server.cluster_id, found
        for other, (cluster_id, theirs) in self._reads.items():
            if cluster_id == server.cluster_id and not (found <= theirs or theirs <= found):
                self._violations.append(f"{name} and {other} serve different histories")

    def _on_written(
        self, machine: Machine, server: MemberServer, key: bytes, result: object
    ) -> None:
        if isinstance(result, PutResponse):
            self.acknowledged[server.cluster_id].add(key)
            self.counts["writes acknowledged"] += 1
