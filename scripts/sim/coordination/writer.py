"""The part of a program that writes unique values, each of which `Record` accepts only once."""

from functools import partial
from itertools import count
from typing import Final

from pyetcd.client import AsyncClient, Unavailable
from raft.sim import SECOND, Stuck
from scripts.sim.coordination.machine import ClientMachine
from scripts.sim.coordination.record import UNIQUE, Record

# A client relies on a member's last response for up to a second. The rest allows for its delivery.
_HUNG_SECONDS: Final = 1.1
# How long a judgement waits, so that the samples include the fault that made a write fail
_JUDGE_US: Final = SECOND // 5


class Writer:
    def __init__(self, machine: ClientMachine, client: AsyncClient, record: Record) -> None:
        self._machine = machine
        self._client = client
        self._record = record

    async def run(self) -> None:
        machine, numbers = self._machine, count(1)
        while not machine.is_stopping:
            await self._write(f"{UNIQUE}{machine.name}", f"write {next(numbers)}")
            await machine.rest(0.05, 0.5, 2.0)

    async def _write(self, key: str, value: str) -> None:
        machine, began_at = self._machine, self._machine.time()
        machine.trace(f"begins {value}")
        try:
            await self._client.put(key, value)
        except Unavailable as error:
            machine.trace(f"fails {value}: {error}")
            machine.world.count("writes in doubt" if error.maybe_done else "writes not sent")
            if not error.maybe_done:
                self._record.refuse(key.encode(), value.encode())
            machine.world.clock.after(_JUDGE_US, partial(self._judge_failure, value, began_at))
        else:
            machine.world.count("writes acknowledged")

    def _judge_failure(self, value: str, began_at: float) -> None:
        """Raise Stuck if the only fault was a member that had already been hung for a while."""
        machine, since = self._machine, began_at - _HUNG_SECONDS
        members = set(machine.members)
        hung = {member for member in members if machine.hangs.is_uninterrupted(member, since)}
        usable = {
            member for member in members if machine.availability.is_uninterrupted(member, since)
        }
        if hung and usable and hung | usable == members and not machine.is_blind_to_hangs:
            raise Stuck(
                f"{value} of {machine.name} from {began_at:.3f} did not fail over, although only"
                f" {sorted(hung)} hung, and had done so for {_HUNG_SECONDS:g} s"
            )
