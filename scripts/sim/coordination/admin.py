"""An administrator who changes the watched keys, compacts the history and evicts holders."""

from collections.abc import Awaitable, Callable
from itertools import count
from typing import Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseRevokeRequest
from pyetcd.protocol.messages.rpc import CompactionRequest, DeleteRangeRequest, PutRequest
from scripts.sim.coordination.calls import GrpcCall
from scripts.sim.coordination.exclusion import NAMES, SEMAPHORE
from scripts.sim.coordination.machine import ClientMachine
from scripts.sim.coordination.record import Record
from scripts.sim.coordination.scenario import Workload

# The prefix of the keys that programs watch
SETTINGS: Final = "settings/"
_WRITE_SECONDS: Final = 0.5
_DEADLINE_SECONDS: Final = 0.5


class Admin:
    def __init__(self, machine: ClientMachine, workload: Workload, record: Record) -> None:
        self._machine = machine
        self._random = machine.random
        self._record = record
        self._values = count()
        for duty, mean_seconds, action in (
            ("writing", _WRITE_SECONDS if workload.watches else 0, self._write),
            ("compacting", workload.compaction_seconds, self._compact),
            ("evicting", workload.eviction_seconds, self._evict),
        ):
            if mean_seconds:
                machine.start(duty, self._repeat(mean_seconds, action))

    async def _repeat(self, mean_seconds: float, action: Callable[[], Awaitable[None]]) -> None:
        while not self._machine.is_stopping:
            await action()
            await self._machine.rest(mean_seconds)

    async def _write(self) -> None:
        key = f"{SETTINGS}{self._random.randrange(3)}".encode()
        if self._random.random() < 0.2:
            await self._call("KV.DeleteRange", DeleteRangeRequest(key))
        else:
            await self._call("KV.Put", PutRequest(key, b"%d" % next(self._values)))

    async def _compact(self) -> None:
        revision = self._record.compact_revision = self._record.revision
        await self._call("KV.Compact", CompactionRequest(revision))

    async def _evict(self) -> None:
        """Remove a candidate, usually the holder, by deleting its key or revoking its lease."""
        if queue := self._record.queue(self._random.choice((*NAMES, SEMAPHORE)).encode()):
            victim = self._random.choice((queue[0], self._random.choice(queue)))
            if self._random.random() < 0.7:
                await self._call("KV.DeleteRange", DeleteRangeRequest(victim.key))
            else:
                await self._call("Lease.LeaseRevoke", LeaseRevokeRequest(victim.lease))

    async def _call(self, method: str, request: Message) -> None:
        machine = self._machine
        member_id = self._random.choice(sorted(machine.members))
        machine.trace(f"calls {method} on {member_id:x}")
        await GrpcCall(machine, machine.name, method).run(member_id, request, _DEADLINE_SECONDS)
