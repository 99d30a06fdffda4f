"""Checks that a program's keys are deleted after it has left a block, however it left."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from typing import Final

from pyetcd.protocol.messages.kv import KeyValue
from raft.sim import Stuck
from scripts.sim.coordination.machine import ClientMachine
from scripts.sim.coordination.record import Record

# How long a key may outlive its block while some member is usable, and if there was no fault at all
_MOST_SECONDS: Final = 15.0
_FLAWLESS_SECONDS: Final = 1.0


@dataclass(frozen=True, slots=True)
class _Block:
    machine: ClientMachine
    entered_at: float
    left_at: float


class Cleanups:
    """Attributes keys to blocks by their values, which are unique."""

    def __init__(self, record: Record) -> None:
        self._record = record
        self._numbers = count(1)
        self._left: dict[bytes, _Block] = {}

    @contextmanager
    def block(self, machine: ClientMachine) -> Iterator[str]:
        """Provide a value for keys that must not outlive the `with` block."""
        value, entered_at = f"{machine.name} block {next(self._numbers)}", machine.time()
        try:
            yield value
        finally:
            machine.trace(f"has left {value.removeprefix(machine.name).strip()}")
            self._left[value.encode()] = _Block(machine, entered_at, machine.time())

    def leftovers(self, machine: ClientMachine) -> list[KeyValue]:
        """Return the keys of the blocks that a program has left."""
        return [kv for kv, block in self._leftovers() if block.machine is machine]

    def check(self) -> None:
        """Raise Stuck if a key has outlived its block for too long."""
        for kv, block in self._leftovers():
            availability = block.machine.availability
            # A member that has hung may create the key long after the block.
            since = max(block.left_at, self._record.times[kv.create_revision])
            is_flawless = availability.is_flawless(block.entered_at)
            limit = _FLAWLESS_SECONDS if is_flawless else _MOST_SECONDS
            if availability.seconds_of_any(since) > limit:
                raise Stuck(
                    f"{kv.key.decode()} has outlived {kv.value.decode()}, which was left at"
                    f" {block.left_at:.3f}, although a member was usable for {limit:g} s"
                )

    def _leftovers(self) -> list[tuple[KeyValue, _Block]]:
        kvs = self._record.current.values()
        return [(kv, self._left[kv.value]) for kv in kvs if kv.value in self._left]
