"""Fault: clients give up. The members must drop what nobody waits for, and lose nothing else."""

import asyncio
import itertools
import random
import re
from collections import Counter
from collections.abc import Iterator
from typing import Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseRevokeRequest
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from pyetcd.protocol.messages.rpc import (
    LeaseKeepAliveRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
)
from pyetcd.protocol.v3_errors import V3Error
from scripts.harness.processes import key_path
from scripts.sim.network.link import do_nothing
from scripts.soak.faults import Fault, Scene
from scripts.soak.http import Http, NoAnswer
from scripts.soak.members import Member, Unhealthy

QUITTERS: Final = 24
SECONDS: Final = 4.0
# Some requests are interrupted before they arrive, others when they are already answered.
LEAST_PATIENCE, MOST_PATIENCE = 0.0005, 0.03
PAIRS: Final = 20
# Longer than a round, so that nothing ends because its lease ends.
TTL_SECONDS: Final = 300
# The other clients also watch.
SPARE_WATCHES: Final = 50


async def give_up(scene: Scene) -> None:
    """Interrupt requests by deadlines, cancellations and closed connections."""
    retry = scene.v3.channels.retry
    prefix = scene.root.encode() + b"/quit/"
    leases = [
        (await retry("Lease.LeaseGrant", LeaseGrantRequest(TTL_SECONDS))).ID
        for _ in range(QUITTERS + 2)
    ]
    *waiting, holder, successor = leases
    lock = (await retry("Lock.Lock", LockRequest(prefix + b"lock", holder))).key
    numbers = itertools.count()
    quitters = [
        Quitter(scene, prefix, lease, random.Random(scene.random.getrandbits(32)), numbers)
        for lease in waiting
    ]
    await asyncio.gather(*(quitter.run() for quitter in quitters))
    outcomes = sum((quitter.outcomes for quitter in quitters), Counter[str]())
    scene.note(f"interrupted clients: {dict(outcomes)}")
    await _check_pairs(scene, prefix)
    await retry("Lock.Unlock", UnlockRequest(lock))
    try:
        await retry("Lock.Lock", LockRequest(prefix + b"lock", successor))
    except Unhealthy as error:
        scene.problems.append(f"a lock waits for clients that have given up: {error}")
    for lease in leases:
        await retry("Lease.LeaseRevoke", LeaseRevokeRequest(lease))
    for member in scene.cluster.members:
        await _wait_forgotten(scene, member)


class Quitter:
    """A client that soon stops waiting for each response."""

    def __init__(
        self, scene: Scene, prefix: bytes, lease: int, rng: random.Random, numbers: Iterator[int]
    ) -> None:
        """`numbers` makes all values different."""
        self.outcomes: Counter[str] = Counter()
        self._scene = scene
        self._prefix = prefix
        self._lease = lease
        self._random = rng
        self._numbers = numbers

    async def run(self) -> None:
        end = asyncio.get_running_loop().time() + SECONDS
        ways = (self._send_deadline, self._cancel, self._close, self._watch, self._use_v2)
        while asyncio.get_running_loop().time() < end:
            try:
                await self._random.choice(ways)()
                self.outcomes["answered"] += 1
            except V3Error, NoAnswer, TimeoutError:
                self.outcomes["not answered"] += 1

    def _patience(self) -> float:
        return self._random.uniform(LEAST_PATIENCE, MOST_PATIENCE)

    def _request(self) -> tuple[str, Message]:
        value, pair = b"%d" % next(self._numbers), b"%d" % self._random.randrange(PAIRS)
        halves = [
            RequestOp(request_put=PutRequest(self._prefix + name + pair, value, self._lease))
            for name in (b"left/", b"right/")
        ]
        requests: tuple[tuple[str, Message], ...] = (
            ("KV.Put", PutRequest(self._prefix + b"one", value, self._lease)),
            ("KV.Txn", TxnRequest(success=halves)),
            ("KV.Range", RangeRequest(b"a", b"z")),
            ("Lease.LeaseKeepAlive", LeaseKeepAliveRequest(self._lease)),
            ("Lock.Lock", LockRequest(self._prefix + b"lock", self._lease)),
        )
        return self._random.choice(requests)

    async def _send_deadline(self) -> None:
        await self._scene.v3.channels.choose().call(*self._request(), self._patience())

    async def _cancel(self) -> None:
        async with asyncio.timeout(self._patience()):
            await self._scene.v3.channels.choose().call(*self._request())

    async def _close(self) -> None:
        """Close the connection during a request."""
        channel = self._scene.v3.channels.choose().reconnect()
        asking = asyncio.create_task(channel.call(*self._request()))
        await asyncio.wait([asking], timeout=3 * self._patience())
        await channel.close()
        await asyncio.wait([asking])
        if asking.cancelled():
            raise TimeoutError
        await asking

    async def _watch(self) -> None:
        request = WatchCreateRequest(self._prefix, self._prefix + b"z")
        cancel = self._scene.v3.channels.choose().watch(request, do_nothing, do_nothing)
        await asyncio.sleep(self._patience())
        cancel()

    async def _use_v2(self) -> None:
        endpoint, key = self._scene.choose().endpoint, f"{self._scene.root}/quit"
        async with Http() as http:
            # Otherwise, the client would nearly always give up during the TLS handshake.
            await http.request(endpoint, "GET", "/version")
            if self._random.random() < 0.5:
                await http.request(endpoint, "GET", key_path(key, wait="true"), seconds=0.02)
            else:
                form = {"value": next(self._numbers)}
                await http.request(endpoint, "PUT", key_path(key), form, seconds=self._patience())


async def _check_pairs(scene: Scene, prefix: bytes) -> None:
    """Check that each transaction was applied as a whole or not at all."""
    sides = []
    for name in (b"left/", b"right/"):
        request = RangeRequest(prefix + name, prefix + name + b"z")
        answer = await scene.v3.channels.retry("KV.Range", request)
        sides.append({kv.key[len(prefix + name) :]: (kv.value, kv.version) for kv in answer.kvs})
    if sides[0] != sides[1]:
        scene.problems.append(f"a half of a transaction was applied: {sides}")


async def _wait_forgotten(scene: Scene, member: Member) -> None:
    """Wait until a member has ended the watches of the clients that are gone."""

    async def has_forgotten() -> bool:
        try:
            page = await scene.cluster.http.request(member.endpoint, "GET", "/metrics")
        except NoAnswer:
            return False
        text = page.body.decode()
        (watches,) = re.findall(r"^etcd_debugging_mvcc_watcher_total (\d+)", text, re.MULTILINE)
        return int(watches) < SPARE_WATCHES

    await scene.cluster.until(has_forgotten, f"{member.name} to end abandoned watches")


FAULTS: Final = (Fault("clients give up", give_up),)
