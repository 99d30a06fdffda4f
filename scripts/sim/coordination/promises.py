"""Checks that no lease or v2 key expires before any TTL that a response has stated."""

import asyncio
import json
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Final, NamedTuple

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseTimeToLiveRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.store.leases import NANOSECONDS
from raft.sim import Unsafe
from scripts.sim.coordination.calls import GrpcCall
from scripts.sim.coordination.machine import ClientMachine
from scripts.sim.member import SimulatedMember
from scripts.sim.network.wire import Answer, Call

# A TTL is a lower bound to within a second. The rest allows for the response's way to the client.
_TOLERANCE_SECONDS: Final = 1.02
# A lease outlives its expiration until the leader has committed its removal.
_EXPIRY_SECONDS: Final = 0.5
_TIMEOUT_SECONDS: Final = 10
_CHECK_SECONDS: Final = 0.05


class _Promise(NamedTuple):
    description: str
    until: float
    # Only a member that has applied this entry knows what the promise is about.
    raft_index: int
    is_kept: Callable[[SimulatedMember], bool]


class TtlCaller:
    """Sets, renews and queries TTLs on any member, and then lets them run out."""

    def __init__(self, machine: ClientMachine) -> None:
        self._machine = machine
        self._random = machine.random
        self._promises: list[_Promise] = []
        machine.start("using leases", self._use_leases())
        machine.start("using v2 keys", self._use_keys())
        machine.start("checking TTLs", self._check())

    async def _use_leases(self) -> None:
        while not self._machine.is_stopping:
            await self._machine.rest(0.1)
            ttl = self._random.choice((3, 5, 10))
            lease_id = await self._call("LeaseGrant", LeaseGrantRequest(ttl))
            while lease_id and self._random.random() < 0.7:
                await self._machine.rest(0, ttl / 4)
                if self._random.random() < 0.7:
                    await self._call("LeaseKeepAlive", LeaseKeepAliveRequest(lease_id))
                else:
                    await self._call("LeaseTimeToLive", LeaseTimeToLiveRequest(lease_id))

    async def _call(self, method: str, request: Message) -> int:
        """Call a method of the Lease service, and return the lease's ID, or 0 on failure."""
        call = GrpcCall(self._machine, self._machine.name, f"Lease.{method}")
        response = await call.run(self._any_member(), request, _TIMEOUT_SECONDS)
        if isinstance(response, V3Error):
            return 0
        lease_id: int = response.ID
        self._note(f"{method} of {lease_id:x}", response.TTL, partial(_has_lease, lease_id))
        self._check_committed(lease_id, response.TTL)
        return lease_id

    def _check_committed(self, lease_id: int, ttl: int) -> None:
        """Check that a TTL would hold even if a crash lost all uncommitted renewals now."""
        machine = self._machine
        for member in machine.members.values():
            lease = member.v3_state.store.leases.get(lease_id)
            if lease and member.applier.raft_index >= machine.world.facts.last_committed:
                seconds = (lease.expiration - member.applier.time) / NANOSECONDS
                if max(seconds, 0) + _EXPIRY_SECONDS < ttl - _TOLERANCE_SECONDS:
                    raise Unsafe(f"{lease_id:x} was promised {ttl} s, but has {seconds:.3f} s")

    async def _use_keys(self) -> None:
        for number in count():
            if self._machine.is_stopping:
                return
            path = f"/{self._machine.name.replace(' ', '-')}-{number}"
            # A directory, because the checks of `scripts.sim` allow only values that they know
            await self._request("PUT", path, f"?dir=true&ttl={self._random.choice((3, 5, 10))}")
            for _ in range(2):
                await self._machine.rest(0.5)
                await self._request("GET", path, self._random.choice(("", "?quorum=true")))

    async def _request(self, method: str, path: str, query: str) -> None:
        machine = self._machine
        answers: asyncio.Queue[Answer] = asyncio.Queue()
        on_lost = partial(answers.put_nowait, Answer())
        call = Call(machine.world, machine.delay_us, on_answer=answers.put_nowait, on_lost=on_lost)
        with suppress(OSError):
            await machine.connect(self._any_member(), call)
            call.send(f"{method} /v2/keys{path}{query} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            answer = await answers.get()
            if answer.status in (200, 201):
                ttl = json.loads(answer.body)["node"].get("ttl", 0)
                self._note(f"{method} {path}{query}", ttl, partial(_has_key, path))

    def _any_member(self) -> int:
        return self._random.choice(sorted(self._machine.members))

    def _note(self, request: str, ttl: int, is_kept: Callable[[SimulatedMember], bool]) -> None:
        world, time = self._machine.world, self._machine.time()
        world.count("TTLs promised")
        description = f"{request} returned a TTL of {ttl} s at {time:.3f}"
        world.trace(description)
        until = time + ttl - _TOLERANCE_SECONDS
        self._promises.append(_Promise(description, until, world.facts.last_committed, is_kept))

    async def _check(self) -> None:
        machine = self._machine
        while self._promises or not machine.is_stopping:
            await asyncio.sleep(_CHECK_SECONDS)
            time = machine.time()
            self._promises = [promise for promise in self._promises if promise.until > time]
            member = max(machine.members.values(), key=lambda member: member.applier.raft_index)
            for promise in self._promises:
                if member.applier.raft_index >= promise.raft_index and not promise.is_kept(member):
                    raise Unsafe(f"{promise.description}, which has expired at {time:.3f}")


def _has_lease(lease_id: int, member: SimulatedMember) -> bool:
    return member.v3_state.store.leases.get(lease_id) is not None


def _has_key(path: str, member: SimulatedMember) -> bool:
    return any(node.path == path for node in member.state.store.nodes())
