"""Runs the v3 clients of `scripts.sim`, and their history checker, against complete members.

The clients are written for the clock and the processes of `raft.sim`, whereas a `Machine` runs in
an event loop. This module translates between the two.
"""

import asyncio
import heapq
import itertools
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final

from raft.sim import SECOND, Clock, Options, Stuck, World
from scripts.sim.machine import Machine
from scripts.sim.network.link import Link, do_nothing
from scripts.sim.network.wire import Call
from scripts.sim.options import Load
from scripts.sim.records.v3 import V3History
from scripts.sim.v3.load import V3Load

# So few that a member which is cut off for some seconds misses revisions that are then compacted
_RETAINED_REVISIONS: Final = 10
# The flags that the members need
MEMBER_FLAGS: Final = (
    "--auto-compaction-mode=revision",
    f"--auto-compaction-retention={_RETAINED_REVISIONS}",
    "--watch-progress-notify-interval=500ms",
)
# JSON costs more time than gRPC, and `scripts.sim` covers it.
_LOAD: Final = Load(v3_clients=3, json_clients=False)
_KEYS: Final = 2
_FINISH_SECONDS: Final = 20


class MachineClients:
    """Clients that contend for a few keys through all members, and check every response.

    A failed check reaches the loop's exception handler, or the `errors` of the machine concerned.
    """

    def __init__(
        self,
        seed: int,
        machines: Callable[[], Iterable[Machine]],
        counts: Counter[str],
        *,
        think_seconds: float,
    ) -> None:
        """Start the clients, which add their statistics to `counts`.

        `machines` returns those that may be used at the moment, which must all be in one cluster.
        `think_seconds` is the mean pause between a client's requests.
        """
        world = self._world = World(
            Options(seed, keys=_KEYS, think_us=round(think_seconds * SECOND))
        )
        world.clock, world.counts = _LoopClock(), counts
        self.history = V3History(world, retained_revisions=_RETAINED_REVISIONS)
        self._machines = machines
        self._random = world.stream("members")
        self._ports: dict[Machine, _ClientPort] = {}
        self._compact_revision = 0
        self._load = V3Load(world, _LOAD, self.history, self._find)

    async def finish(self) -> None:
        """Stop the clients, and check that all watches and members reach the last revision.

        All faults must be healed, and other writers must have stopped.
        """
        self._load.stop()
        deadline = self._world.clock.now + _FINISH_SECONDS * SECOND
        while unrest := self._unrest():
            if self._world.clock.now > deadline:
                raise Stuck(unrest)
            await asyncio.sleep(0.1)
        self.history.require_complete()
        for machine in self._machines():
            self.history.verify(machine.state.store)

    def _unrest(self) -> str:
        ports = self._look_at_members()
        for machine in self._machines():
            if machine.state.store.revision < self.history.revision:
                return f"{machine.name} does not reach revision {self.history.revision}"
        return self._load.unrest(tuple(port.server_id for port in ports))

    def _find(self) -> _ClientPort | None:
        ports = self._look_at_members()
        return self._random.choice(ports) if ports else None

    def _look_at_members(self) -> list[_ClientPort]:
        """Return the ports of the running members, after letting the history observe new ones."""
        ports = []
        for machine in self._machines():
            if machine.server is None:
                continue
            store = machine.state.store
            if machine not in self._ports or self._ports[machine].ended:
                self._ports[machine] = _ClientPort(machine, self._world.clock)
                self.history.observe(store)
            if store.compact_revision > self._compact_revision:
                self._compact_revision = store.compact_revision
                self._world.count("automatic compactions")
            ports.append(self._ports[machine])
        return ports


class _ClientPort:
    """The client port of a machine's current member. Implements `Member` and its `Process`."""

    def __init__(self, machine: Machine, clock: Clock) -> None:
        assert machine.member is not None, f"{machine.name} is not running"
        self.process = self
        self.server_id = machine.member.server.member_id
        self._machine = machine
        self._member = machine.member
        self._clock = clock

    @property
    def ended(self) -> bool:
        return self._machine.member is not self._member

    def later(self, delay: int, action: Callable[[], None]) -> None:
        # Run it even if the member has ended, because its listener waits for connections to close.
        self._clock.after(delay, action)

    def accept(self, link: Link) -> None:
        link.connect(self, self._member.connect_client(), do_nothing)

    def open(self, call: Call, data: bytes) -> None:
        self.accept(call)
        call.send(data)


class _LoopClock(Clock):
    """A clock that runs its actions in the event loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._order = itertools.count()
        self._actions: list[tuple[int, int, Callable[[], None]]] = []

    @property
    def now(self) -> int:  # type: ignore[override]
        return round(self._loop.time() * SECOND)

    def after(self, delay: int, action: Callable[[], None]) -> None:
        # Queue the action, because the loop runs timers that are due together in any order.
        heapq.heappush(self._actions, (self.now + delay, next(self._order), action))
        self._loop.call_at((self.now + delay) / SECOND, self._run_next)

    def _run_next(self) -> None:
        _, _, action = heapq.heappop(self._actions)
        action()
