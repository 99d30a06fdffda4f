"""The clients of the v3 API, over gRPC. `scripts.soak.workloads` has those of the v2 API."""

import asyncio
import itertools
import random
import time
from collections import Counter
from typing import Any, Final

from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseLeasesRequest
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, RangeRequest
from pyetcd.protocol.v3_errors import V3Error
from raft.sim import MILLISECOND, Options, Unsafe, World
from scripts.sim.records.v3 import ALL, V3History
from scripts.sim.v3.clients import V3Client
from scripts.sim.v3.watchers import EVERYTHING, RANGES, V3Watcher
from scripts.soak import checks
from scripts.soak.checks import SECOND_NS, Hold
from scripts.soak.grpc_channel import Channels, RealClock
from scripts.soak.members import Cluster
from scripts.soak.workloads import SETTLE_SECONDS, Client

CLIENTS: Final = 9
KEYS: Final = 4
# What compactions leave: some seconds, so most watches can resume.
KEPT_REVISIONS: Final = 200
HOLDERS: Final = 3
LOCK_TTL_SECONDS: Final = 2
SHOWN_PROBLEMS: Final = 5


class V3Keys:
    """The clients of the simulation: transactions, reads, leases, watches and compactions.

    One watch on each member receives all revisions, and every response is compared with these.
    """

    name = "v3 keys"

    def __init__(self, cluster: Cluster, seed: int, number: int, stopping: asyncio.Event) -> None:
        """`number` is the number of the round."""
        self._clock = RealClock()
        self._world = World(Options(seed, keys=KEYS, think_us=20 * MILLISECOND))
        self._world.clock = self._clock
        rng = random.Random(f"{seed}/{number}/v3")
        self.channels = Channels(self._clock, cluster.endpoints, rng, cluster.balancer)
        # Other numbers in each round, because late requests of the last round may be applied.
        self._numbers = itertools.count(number * 100)
        self._stopping = stopping
        self._watchers: list[V3Watcher] = []

    async def prepare(self) -> None:
        """Read the keys that earlier rounds have left. Raises Unhealthy."""
        await self.channels.log_in()
        present = await self.channels.retry("KV.Range", RangeRequest(ALL, ALL))
        self.history = V3History(self._world, present.header.revision, present.kvs)

    def clients(self) -> list[Any]:
        return [self._run()]

    async def _run(self) -> None:
        choose = self.channels.choose
        watches = [(lambda chosen=channel: chosen, EVERYTHING) for channel in self.channels.all]
        watches += [(choose, key_range) for key_range in RANGES]
        self._watchers += [
            # The headers of the last release, which takes part in upgrades, can be ahead.
            V3Watcher(self._world, self.history, number, find, key_range, trusts_headers=False)
            for number, (find, key_range) in zip(self._numbers, watches, strict=False)
        ]
        clients = [
            V3Client(self._world, self.history, number, choose, kept_revisions=KEPT_REVISIONS)
            for number in itertools.islice(self._numbers, CLIENTS)
        ]
        await self._stopping.wait()
        for client in clients:
            client.stop()
        await self.channels.finish()

    async def check(self, _: Client) -> list[str]:
        problems = self._clock.problems
        if not problems:
            try:
                await self._check_end()
            except Unsafe as error:
                problems.append(str(error))
        for watcher in self._watchers:
            watcher.stop()
        return problems[:SHOWN_PROBLEMS]

    async def _check_end(self) -> None:
        """Wait until the leases have expired, and all watches have all events. Raises Unsafe."""
        deadline = time.monotonic() + SETTLE_SECONDS
        while True:
            leases = await self.channels.retry("Lease.LeaseLeases", LeaseLeasesRequest())
            left = [lease.ID for lease in leases.leases if lease.ID in self.history.leases]
            if not left:
                break
            if time.monotonic() > deadline:
                raise Unsafe(f"leases {left} do not expire")
            await asyncio.sleep(0.1)
        last = await self.channels.retry("KV.Range", RangeRequest(ALL, ALL))
        revision = last.header.revision
        deadline = time.monotonic() + SETTLE_SECONDS
        while slow := [watcher for watcher in self._watchers if watcher.next_revision <= revision]:
            if time.monotonic() > deadline:
                raise Unsafe(f"{len(slow)} watches have not received revision {revision}")
            await asyncio.sleep(0.05)
        self.history.require_complete()
        self.history.require_contents(last.kvs, revision)

    @property
    def counts(self) -> Counter[str]:
        """The numbers for the summary."""
        return self._world.counts


class V3Locks:
    """A lock of the service Lock. It belongs to a lease."""

    name = "v3 lock"

    def __init__(self, channels: Channels, number: int, stopping: asyncio.Event) -> None:
        """`number` is the number of the round."""
        self._channels = channels
        self._number = number
        self._stopping = stopping
        self.holds: list[Hold] = []

    def clients(self) -> list[Any]:
        return [self._run(holder) for holder in range(HOLDERS)]

    async def check(self, _: Client) -> list[str]:
        return checks.locks(self.holds)

    async def _run(self, holder: int) -> None:
        for turn in itertools.count():
            if self._stopping.is_set():
                break
            await asyncio.sleep(0.05)
            try:
                await self._hold(f"{holder}.{turn}")
            except V3Error:
                continue  # the lock ends with its lease

    async def _hold(self, owner: str) -> None:
        """Hold the lock for some time. Raises V3Error."""
        call = self._channels.choose().call
        lease = (await call("Lease.LeaseGrant", LeaseGrantRequest(LOCK_TTL_SECONDS))).ID
        name = b"lock%d" % self._number
        key = (await call("Lock.Lock", LockRequest(name, lease))).key
        acquired = time.monotonic_ns()
        # The lease may have ended since then, so only its renewal proves that the lock is held.
        if (await call("Lease.LeaseKeepAlive", LeaseKeepAliveRequest(lease))).TTL:
            hold = Hold(owner, acquired, acquired + LOCK_TTL_SECONDS * SECOND_NS)
            self.holds.append(hold)
            await asyncio.sleep(0.1)
            hold.ended = min(hold.ended, time.monotonic_ns())
            await call("Lock.Unlock", UnlockRequest(key))
