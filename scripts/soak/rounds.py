"""One round: clients send requests while faults happen. Then all responses are checked."""

import asyncio
import random
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from raft.sim.linearizability import NEVER, READ
from scripts.bench.members import memory_bytes
from scripts.soak.coordination.workload import Coordination
from scripts.soak.faults import Fault, Scene
from scripts.soak.http import Http
from scripts.soak.members import Cluster
from scripts.soak.namespaces import Network
from scripts.soak.v3_workloads import V3Keys, V3Locks
from scripts.soak.workloads import (
    Client,
    Leases,
    Locks,
    Queues,
    Registers,
    Workload,
    Writers,
)

QUIET_SECONDS: Final = 0.7
# The duration of a round without faults.
CALM_SECONDS: Final = 8.0
# Keys of earlier rounds are removed, so that the store does not grow.
ROUNDS_KEPT: Final = 2
ACKNOWLEDGED: Final = "acknowledged writes checked"


@dataclass(slots=True)
class Totals:
    """The numbers of the summary."""

    # By the names that the summary shows.
    counts: Counter[str] = field(default_factory=Counter)
    problems: list[str] = field(default_factory=list)
    # The number of problems by kind of client.
    wrong: Counter[str] = field(default_factory=Counter)


class Round:
    """The clients of a round, and their checks."""

    def __init__(
        self, cluster: Cluster, network: Network, seed: int, number: int, go_program: Path | None
    ) -> None:
        self.seed = seed
        self.number = number
        self.random = random.Random(f"{seed}/{number}")
        self.root = f"/soak/{number}"
        self._cluster = cluster
        self._stopping = asyncio.Event()
        self._http = Http()
        make_client = self._make_client
        self.registers = Registers(f"{self.root}/register", make_client)
        self.writers = Writers(f"{self.root}/writes", make_client)
        self.queues = Queues(f"{self.root}/queue", make_client)
        self.locks = Locks(f"{self.root}/lock", make_client)
        self.v3_keys = V3Keys(cluster, seed, number, self._stopping)
        self.v3_locks = V3Locks(self.v3_keys.channels, number, self._stopping)
        self.coordination = Coordination(
            cluster, seed, number, self._stopping, self.v3_keys, go_program
        )
        rng = random.Random(f"{seed}/{number}/fault")
        self.scene = Scene(cluster, network, rng, self.root, self.writers, self.v3_keys)
        self.workloads: tuple[Workload, ...] = (
            self.registers,
            self.writers,
            self.queues,
            self.locks,
            Leases(f"{self.root}/lease", make_client),
            self.v3_locks,
            self.v3_keys,
            self.coordination,
        )

    def _make_client(self) -> Client:
        # Clients also try members that are down.
        endpoints = [*self._cluster.endpoints, *filter(None, [self._cluster.balancer])]
        return Client(self._http, endpoints, random.Random(self.random.random()), self._stopping)

    async def run(self, faults: list[Fault], totals: Totals) -> list[str]:
        """Return the problems. Raises Unhealthy."""
        async with self._http:
            return await self._run(faults, totals)

    async def _run(self, faults: list[Fault], totals: Totals) -> list[str]:
        checker = self._make_client()
        self.scene.is_mixed = len(faults) > 1
        await self.registers.prepare(checker)
        await self.v3_keys.prepare()
        if any(fault.fills for fault in faults):
            paused = (self.v3_keys, self.coordination)
            self.workloads = tuple(kind for kind in self.workloads if kind not in paused)
        self.coordination.has_old_members = any(fault.has_old_members for fault in faults)
        async with asyncio.TaskGroup() as group:
            for workload in self.workloads:
                for client in workload.clients():
                    group.create_task(client)
            try:
                await asyncio.sleep(QUIET_SECONDS)
                if self.coordination in self.workloads:
                    await self._cluster.until(self.coordination.is_connected, "watches to connect")
                if not faults:
                    await asyncio.sleep(CALM_SECONDS)
                await asyncio.gather(*(fault.run(self.scene) for fault in faults))
                await self._heal()
                await asyncio.sleep(QUIET_SECONDS)
            finally:
                self._stopping.set()
        problems = list(self.scene.problems)
        for workload in self.workloads:
            found = await workload.check(checker)
            problems += [f"{workload.name}: {problem}" for problem in found]
            totals.wrong[workload.name] += len(found)
        problems += await self._cluster.agree()
        for member in self._cluster.members:
            problems += [f"{member.name} logs {line}" for line in member.alarming()]
        await self._clean(checker)
        await self.v3_keys.channels.close()
        self._add_up(faults, totals)
        return problems

    async def _heal(self) -> None:
        for member in self._cluster.members:
            member.set_disk(None)
        self.scene.network.heal()
        self._cluster.start()
        await self._cluster.recover()

    async def _clean(self, checker: Client) -> None:
        old = self.number - ROUNDS_KEPT
        if old > 0:
            await checker.retry("DELETE", f"/v2/keys/soak/{old}?recursive=true")

    def _add_up(self, faults: list[Fault], totals: Totals) -> None:
        operations = [
            operation for history in self.registers.histories.values() for operation in history
        ]
        writes = [operation for operation in operations if operation.kind != READ]
        histories = len(self.registers.histories) + len(self.writers.segments)
        unknown = [job for job in self.queues.jobs if not job.key]
        reads = [
            operation
            for operation in operations
            if operation.kind == READ and operation.answered != NEVER
        ]
        # Not `+=`, which would remove the zeros.
        totals.counts.update(
            {
                "rounds": 1,
                "faults injected": len(faults),
                ACKNOWLEDGED: len(self.writers.acknowledged)
                + len(self.queues.jobs)
                - len(unknown)
                + sum(write.answered != NEVER for write in writes),
                "writes of unknown outcome": len(unknown)
                + sum(write.answered == NEVER for write in writes),
                "quorum reads checked": len(reads),
                "watch events checked": sum(
                    len(segment.events) for segment in self.writers.segments
                ),
                "histories checked": histories,
                **self.v3_keys.counts,
                "v3 locks held": len(self.v3_locks.holds),
                **self.coordination.counts,
            }
        )


def usage(cluster: Cluster) -> str:
    """Return the memory and the open descriptors of the running members."""
    processes = [member.process for member in cluster.running()]
    megabytes = " ".join(f"{memory_bytes(process) // 1_000_000}" for process in processes)
    descriptors = " ".join(f"{len(process.descriptors())}" for process in processes)
    return f"{megabytes} MB, {descriptors} descriptors"
