"""Each kind of lock behind one interface, with real servers in virtual time.

A `Site` is a cluster with one lock. A `Program` has its own client, and an `Attempt` is one `with`
block of a program. Nothing happens between the calls of `Site.run`.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager, contextmanager
from functools import partial
from itertools import count
from typing import Any, NamedTuple

import raft
from pyetcd.client import Lease, LeaseLost, v2
from pyetcd.client.v3.lease import create, kept_alive
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from raft import objects
from raft.sim import SECOND
from raft.testing import Cluster, VirtualLoop
from scripts.sim.coordination.calls import GrpcCall
from scripts.sim.coordination.machine import ClientMachine, Route
from scripts.sim.coordination.sockets import create_client, simulated_system
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.support.virtual_time import no_loose_errors

NAME = "job"
# So long that a lock is never freed by expiring, and no periodic check wakes a waiter
LONG_TTL = 1000


class Held(NamedTuple):
    token: int
    is_held: Callable[[], bool]


class Program:
    loop: asyncio.AbstractEventLoop
    # What leaving a block raises if the lock has been lost, and what a deadline raises
    loss_error: type[Exception] = LeaseLost
    timeout_error: type[Exception] = TimeoutError

    def lock(self, wait_seconds: float | None) -> AbstractAsyncContextManager[Held]:
        raise NotImplementedError

    def cut_off(self) -> None:
        """Drop all traffic to and from the program."""
        raise NotImplementedError

    def crash(self) -> None:
        raise NotImplementedError

    def attempt(self, wait_seconds: float | None = None) -> Attempt:
        return Attempt(self, wait_seconds)


class Attempt:
    """A task that acquires the lock, and stays in its block until it is released or cancelled."""

    def __init__(self, program: Program, wait_seconds: float | None) -> None:
        self.held: Held | None = None
        self._released = asyncio.Event()
        self.task = program.loop.create_task(self._run(program, wait_seconds))

    @property
    def holds(self) -> bool:
        return self.held is not None and self.held.is_held()

    @property
    def error(self) -> BaseException | None:
        """What the `with` statement has raised. It must have finished."""
        return self.task.result()

    def release(self) -> None:
        self._released.set()

    async def _run(self, program: Program, wait_seconds: float | None) -> Exception | None:
        try:
            async with program.lock(wait_seconds) as self.held:
                await self._released.wait()
        except Exception as error:
            return error
        return None


class Site:
    def program(self, ttl_seconds: int = LONG_TTL) -> Any:
        """Start a `Program`. Only one of them may be cut off or crash."""
        raise NotImplementedError

    def run(self, seconds: float) -> None:
        raise NotImplementedError

    def hang(self, seconds: float) -> None:
        """Let the cluster respond to nothing for the next `seconds`."""
        raise NotImplementedError

    def within(self, seconds: float, condition: Callable[[], object]) -> bool:
        """Run until `condition` is true, and return whether that has happened in time."""
        for _ in range(round(seconds / 0.02)):
            if not condition():
                self.run(0.02)
        return bool(condition())

    def holder(self, ttl_seconds: int = LONG_TTL) -> tuple[Any, Attempt]:
        """Start a program that acquires the lock, which must be free."""
        program = self.program(ttl_seconds)
        attempt = program.attempt()
        assert self.within(1, lambda: attempt.holds)
        return program, attempt


# -------------------------------------------------------------------------------------------- etcd


class EtcdProgram(Program):
    def __init__(self, machine: ClientMachine, ttl_seconds: int) -> None:
        self.loop = self.machine = machine
        self.ttl_seconds = ttl_seconds
        self.client = self._connect()
        machine.start("running", self._live())

    def cut_off(self) -> None:
        for member_id in self.machine.members:
            self.machine.route(member_id, Route.BLACK_HOLED)

    def crash(self) -> None:
        self.machine.reset_connections()
        self.machine.pause(LONG_TTL)

    async def evict(self, token: int) -> None:
        """Delete the key that was created at `token`, as an operator might."""
        kvs = (await self.client.get_prefix(f"{NAME}/")).kvs
        await self.client.delete(next(kv.key for kv in kvs if kv.create_revision == token))

    def _connect(self) -> Any:
        return create_client(self.machine)

    async def _live(self) -> None:
        async with self.client:
            await asyncio.Event().wait()


class V3Program(EtcdProgram):
    @asynccontextmanager
    async def lock(self, wait_seconds: float | None) -> AsyncIterator[Held]:
        async with self._manager(ttl_seconds=self.ttl_seconds, wait_seconds=wait_seconds) as lock:
            yield Held(lock.token, lambda: lock.is_held)

    def _manager(self, **options: Any) -> Any:
        return self.client.lock(NAME, **options)


class GatewayProgram(V3Program):
    """Uses the JSON gateway, as it would behind a proxy that only speaks HTTP/1.1."""

    async def _live(self) -> None:
        await self.client.get(NAME)
        grpc = self.client._endpoints.transports.get()._pool.grpc
        grpc._gateway_until = dict.fromkeys(self.client._endpoints.urls, math.inf)
        assert not self.client._gateway.is_multiplexed
        await super()._live()


class SemaphoreProgram(V3Program):
    """Competes for the second slot of a semaphore, whose first slot stays taken."""

    def _manager(self, **options: Any) -> Any:
        return self.client.semaphore(NAME, 2, **options)

    async def _live(self) -> None:
        await self.client.put(f"{NAME}/slots2-first", "")
        await super()._live()


class JobProgram(V3Program):
    """Holds the lock during the first turn of a job from `run_as_leader`."""

    @asynccontextmanager
    async def _manager(self, ttl_seconds: int, wait_seconds: float | None) -> AsyncIterator[Any]:
        turns: asyncio.Queue[Any] = asyncio.Queue()

        async def work(leadership: Any) -> None:
            turns.put_nowait(leadership)
            await asyncio.Event().wait()

        job = self.client.run_as_leader(NAME, work, ttl_seconds=ttl_seconds)
        async with job:
            async with asyncio.timeout(None if wait_seconds is None else wait_seconds + 0.1):
                leadership = await turns.get()
            yield leadership
            if not leadership.is_held:
                raise LeaseLost(leadership.lease.id)


class LeaseProgram(EtcdProgram):
    """Has a lease that outlives its attempts, so that no revocation cleans up after them."""

    lease: Lease

    async def _live(self) -> None:
        self.lease = await create(self.client._gateway, self.ttl_seconds)
        with kept_alive(self.lease):
            await super()._live()


class ExistingLeaseProgram(LeaseProgram, V3Program):
    def _manager(self, **options: Any) -> Any:
        return self.client.lock(NAME, lease=self.lease, **options)


class ServiceProgram(LeaseProgram):
    """Calls the Lock service over gRPC, and leaves to it all cleanups that it can do."""

    @asynccontextmanager
    async def lock(self, wait_seconds: float | None) -> AsyncIterator[Held]:
        call, key = GrpcCall(self.machine, "caller", "Lock.Lock"), f"{NAME}/{self.lease.id:x}"
        is_inside = False
        try:
            # The service has no try-lock, so a caller can only set a short deadline.
            async with asyncio.timeout(None if wait_seconds is None else wait_seconds + 0.1):
                response = await call.run(1, LockRequest(NAME.encode(), self.lease.id), LONG_TTL)
            is_inside = True
            yield Held(response.header.revision, lambda: is_inside and self.lease.is_held)
        finally:
            is_inside = False
            self.machine.start(f"unlocking {id(call)}", self._unlock_if_granted(call, key.encode()))
        if not self.lease.is_held:
            raise LeaseLost(self.lease.id)

    async def _unlock_if_granted(self, call: GrpcCall, key: bytes) -> None:
        await asyncio.sleep(0.02)  # The response may have crossed the cancellation.
        if key in call.output:
            await GrpcCall(self.machine, "caller", "Lock.Unlock").run(1, UnlockRequest(key), 5)


class V2Program(EtcdProgram):
    loss_error = v2.LockLost

    @asynccontextmanager
    async def lock(self, wait_seconds: float | None) -> AsyncIterator[Held]:
        lock = v2.Lock(self.client, NAME, ttl_seconds=self.ttl_seconds)
        async with asyncio.timeout(None if wait_seconds is None else wait_seconds + 0.1):
            await lock.acquire()
        try:
            yield Held(lock.token, lambda: lock.held)
        finally:
            if lock.lost.is_set():
                raise v2.LockLost
            await lock.release()

    async def evict(self, token: int) -> None:
        nodes = (await self.client.get(f"/_locks/{NAME}")).node.nodes
        await self.client.delete(next(node.key for node in nodes if node.created_index == token))

    def _connect(self) -> Any:
        return v2.Client([f"http://10.0.0.{member_id}:2379" for member_id in self.machine.members])


class EtcdSite(Site):
    def __init__(self, kind: type[EtcdProgram], servers: int, at_exit: ExitStack) -> None:
        self.cluster = SimulatedCluster(servers)
        self._kind = kind
        self._at_exit = at_exit
        self._numbers = count()
        at_exit.enter_context(simulated_system(self.cluster.world))

    def program(self, ttl_seconds: int = LONG_TTL) -> Any:
        members = {member.process.server_id: member for member in self.cluster.running()}
        machine = ClientMachine(self.cluster.world, f"program {next(self._numbers)}", members)
        self._at_exit.callback(machine.shut_down)
        program = self._kind(machine, ttl_seconds)
        self.run(0.1)
        return program

    def run(self, seconds: float) -> None:
        self.cluster.run(seconds)

    def hang(self, seconds: float) -> None:
        for member in self.cluster.running():
            member.process.pause(round(seconds * SECOND))


@contextmanager
def etcd_site(kind: type[EtcdProgram], servers: int = 1) -> Iterator[EtcdSite]:
    with ExitStack() as at_exit:
        yield EtcdSite(kind, servers, at_exit)


# -------------------------------------------------------------------------------------------- raft


class RaftProgram(Program):
    loss_error = timeout_error = raft.TimedOut

    def __init__(self, site: RaftSite, server_id: int, ttl_seconds: int) -> None:
        self.loop = site.loop
        self._cluster = site.cluster
        self._server = site.cluster.servers[server_id]
        self._ttl_seconds = ttl_seconds

    @asynccontextmanager
    async def lock(self, wait_seconds: float | None) -> AsyncIterator[Held]:
        lock = objects.Lock(self._server, NAME, self._ttl_seconds)
        token = await lock.acquire(wait_seconds)
        try:
            yield Held(token, lambda: lock.is_held)
        finally:
            await lock.release()

    def cut_off(self) -> None:
        self._cluster.partition([self._server.server_id])

    def crash(self) -> None:
        self.loop.call_soon(self._cluster.crash, self._server.server_id)


class RaftSite(Site):
    def __init__(self, loop: asyncio.AbstractEventLoop, cluster: Cluster[objects.Objects]) -> None:
        self.loop = loop
        self.cluster = cluster
        # The first program gets a follower, so that its faults cause no election.
        leader = loop.run_until_complete(cluster.leader()).server_id
        self._server_ids = sorted(cluster.servers, key=lambda server_id: server_id == leader)

    def program(self, ttl_seconds: int = LONG_TTL) -> Any:
        return RaftProgram(self, self._server_ids.pop(0), ttl_seconds)

    def run(self, seconds: float) -> None:
        self.loop.run_until_complete(asyncio.sleep(seconds))

    def hang(self, seconds: float) -> None:
        self.cluster.partition([1], [2])
        self.loop.call_later(seconds, self.cluster.heal)


@contextmanager
def raft_site() -> Iterator[RaftSite]:
    with asyncio.Runner(loop_factory=VirtualLoop) as runner, no_loose_errors(runner.get_loop()):
        cluster = runner.run(Cluster(objects.Objects).__aenter__())
        try:
            yield RaftSite(runner.get_loop(), cluster)
        finally:
            runner.run(cluster.__aexit__(None, None, None))


SITES: dict[str, Callable[[], Any]] = {
    "service": partial(etcd_site, ServiceProgram),
    "v3": partial(etcd_site, V3Program),
    "v3 through the gateway": partial(etcd_site, GatewayProgram),
    "v3 on an existing lease": partial(etcd_site, ExistingLeaseProgram),
    "v3 semaphore": partial(etcd_site, SemaphoreProgram),
    "v3 job": partial(etcd_site, JobProgram),
    "v2": partial(etcd_site, V2Program),
    "raft": raft_site,
}
