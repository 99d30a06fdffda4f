"""The machines of one simulation, a client that writes to all of them, and the safety checks.

1. A linearizable read sees every write that its cluster has previously acknowledged.
2. Once all machines have been connected for `SPLIT_SECONDS`, only one cluster acknowledges writes.
3. A member that has acknowledged writes for a second cluster never discards them automatically.
4. A process exits only for the documented reasons.
"""

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Callable
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import Final, Self

import raft
from pyetcd.member.bootstrap import BootstrapError
from pyetcd.protocol.messages.rpc import PutRequest, PutResponse, RangeRequest
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.state import V3State
from raft.testing.network import MemoryNetwork
from scripts.sim.machine import Machine

# How long a second cluster may keep acknowledging writes after a partition heals. This is long
# enough for connection attempts made during the partition to time out.
SPLIT_SECONDS: Final = 15.0
_REQUEST_SECONDS: Final = 0.25
_ALL_KEYS: Final = RangeRequest(key=b"\0", range_end=b"\0", keys_only=True)


class Site:
    """The machines of one simulation.

    At the end of an `async with` block, the site stops its machines and raises if a check failed.
    """

    def __init__(self, root: Path, size: int, seed: int = 0) -> None:
        """Create `size` stopped machines, each listing all machines in `--initial-cluster`."""
        self.rng = Random(f"bootstrap {seed}")
        self.network = MemoryNetwork(seed)
        self.machines = [Machine(number, root, self.network, self.rng) for number in range(size)]
        for machine in self.machines:
            machine.listed = self.machines
        self.is_writing = True
        # The keys whose writes were acknowledged, by cluster ID. The original cluster comes first.
        self.acknowledged: defaultdict[int, set[bytes]] = defaultdict(set)
        # The machines that have acknowledged writes for a second cluster and not been wiped since.
        self.split_off: set[Machine] = set()
        self.counts: Counter[str] = Counter()
        self._loop = asyncio.get_running_loop()
        self._connected_since = self._loop.time()
        self._violations: list[str] = []

    async def __aenter__(self) -> Self:
        self._loop.set_exception_handler(
            lambda _, context: self._violations.append(repr(context.get("exception", context)))
        )
        self._client = asyncio.create_task(self._send_requests())
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._client.done():
            self._client.result()
        self._client.cancel()
        for machine in self.machines:
            await machine.kill()
            for error in machine.errors:
                if not isinstance(error, (BootstrapError, raft.RaftError)):
                    raise error
        assert not self._violations, self._violations[0]

    @property
    def cluster_id(self) -> int:
        """The ID of the first cluster to acknowledge a write, or 0 if none has yet."""
        return next(iter(self.acknowledged), 0)

    @property
    def leader(self) -> Machine | None:
        """The original cluster's leader (the one with the highest term, if several), or None."""
        terms = {
            machine: server.term
            for machine in self.machines
            if (server := machine.server) and server.is_leader and self.is_member(machine)
        }
        return max(terms, key=terms.__getitem__, default=None)

    def is_member(self, machine: Machine) -> bool:
        """Return whether `machine` is a voter in the original cluster and is ready to serve."""
        server = machine.server
        return machine.is_voter and server is not None and server.cluster_id == self.cluster_id

    def original_cluster(self) -> list[Machine]:
        """Return the machines that run a member of the original cluster, whether ready or not."""
        return [
            machine
            for machine in self.machines
            if machine.server is not None and machine.server.cluster_id == self.cluster_id
        ]

    def isolate(self, *machines: Machine) -> None:
        """Cut `machines` off from the rest of the network."""
        self.network.partition([[machine.number for machine in machines]])
        self._connected_since = math.inf

    def reconnect(self) -> None:
        self.network.partition([])
        self._connected_since = min(self._connected_since, self._loop.time())

    def note_restart(self) -> None:
        """Reset the `SPLIT_SECONDS` grace period, since a restarted machine must reconnect."""
        self._connected_since = max(self._connected_since, self._loop.time())

    async def wait(self, is_true: Callable[[], object], seconds: float = 60) -> bool:
        """Poll `is_true` for up to `seconds`, and return whether it became true."""
        deadline = self._loop.time() + seconds
        while not is_true():
            if self._loop.time() > deadline:
                return False
            await asyncio.sleep(0.05)
        return True

    async def settle(self, *machines: Machine) -> None:
        """Start `machines` (by default all), and assert that they become up-to-date voters."""
        machines = machines or tuple(self.machines)
        for machine in machines:
            machine.start()

        def missing() -> list[Machine]:
            return [candidate for candidate in machines if not self.is_member(candidate)]

        is_complete = await self.wait(lambda: not missing())
        assert is_complete, (
            f"no progress: {[(absent.name, absent.errors[-1:]) for absent in missing()]}"
        )
        expected = set(self.acknowledged[self.cluster_id])
        is_kept = await self.wait(
            lambda: all(expected <= keys(member.state) for member in machines)
        )
        assert is_kept, "acknowledged writes are lost"

    async def grow(self) -> None:
        """Bootstrap a cluster on one machine, and then add the others one at a time.

        Each machine's `--initial-cluster` lists only itself and the machines added before it.
        """
        for number, machine in enumerate(self.machines):
            machine.listed = self.machines[: number + 1]
            if number:
                await self.add(machine)
            await self.settle(machine)

    async def add(self, machine: Machine) -> int:
        """Add a member as `pyetcdctl member add` does, and return its ID."""
        while True:
            await self.wait(lambda: self.leader)
            leader = self.leader.server if self.leader is not None else None
            assert leader is not None, "there is no leader"
            result: asyncio.Future[object] = self._loop.create_future()
            added = leader.member_changes.add((machine.url,), result.set_result)
            if await result is None:
                return added.id
            await asyncio.sleep(1)

    async def _send_requests(self) -> None:
        for number in count():
            await asyncio.sleep(_REQUEST_SECONDS)
            machine = self.machines[number % len(self.machines)]
            server = machine.server
            if server is None or not server.is_ready:
                continue
            if machine in self.split_off and server.cluster_id == self.cluster_id:
                self._violations.append(f"{machine.name} has dropped a second cluster's writes")
            expected = set(self.acknowledged.get(server.cluster_id, ()))
            server.read_index(partial(self._on_read, machine.name, machine.state, expected))
            if self.is_writing:
                key = b"key%d" % number
                server.propose(PutRequest(key), partial(self._on_written, machine, server, key))

    def _on_read(self, name: str, state: V3State, expected: set[bytes], error: object) -> None:
        if error is None and (lost := expected - keys(state)):
            self._violations.append(f"{name} lacks the acknowledged keys {sorted(lost)}")

    def _on_written(
        self, machine: Machine, server: MemberServer, key: bytes, result: object
    ) -> None:
        if not isinstance(result, PutResponse):
            return
        self.acknowledged[server.cluster_id].add(key)
        self.counts["writes acknowledged"] += 1
        if server.cluster_id != self.cluster_id:
            self.split_off.add(machine)
            self.counts["writes acknowledged by a second cluster"] += 1
            if self._loop.time() - self._connected_since > SPLIT_SECONDS:
                self._violations.append(f"{machine.name} keeps serving a second cluster")


def keys(state: V3State) -> set[bytes]:
    return {kv.key for kv in state.store.range(_ALL_KEYS).kvs}
