"""The clients of one round. Each kind sends requests, and checks the responses at the end.

Each client is a task with one request at a time, to a random member. Each round has its own keys
below `/soak/ROUND`, because the check of a long history would take too long.
"""

import asyncio
import itertools
import json
import random
import re
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, Protocol

from aiohttp import ClientError

from raft.sim.linearizability import NEVER, PUT, READ, SWAP, Operation
from scripts.harness.processes import key_path
from scripts.soak import checks
from scripts.soak.checks import SECOND_NS, Hold, Job, Lease, Segment
from scripts.soak.endpoints import Endpoint
from scripts.soak.http import Answer, Http, NoAnswer, NotSent, etcd_index

REGISTERS: Final = 4
CLIENTS_PER_REGISTER: Final = 3
WRITERS: Final = 4
WATCHERS: Final = 3
LOCK_TTL_SECONDS: Final = 4
KEY_TTL_SECONDS: Final = 2
# The time in which watches must receive the last event, and keys must expire.
SETTLE_SECONDS: Final = 15.0
KEY_NOT_FOUND: Final = 100
COMPARE_FAILED: Final = 101
EVENT_INDEX_CLEARED: Final = 401


class Workload(Protocol):
    """One kind of client."""

    name: str

    def clients(self) -> list[Any]:
        """Return the coroutines of the clients, which end after `Client.stopping` is set."""

    async def check(self, client: Client) -> list[str]:
        """Return the problems, when the round is over and the cluster is healthy."""


class Client:
    """Sends one request at a time to a random endpoint."""

    def __init__(
        self, http: Http, endpoints: list[Endpoint], rng: random.Random, stopping: asyncio.Event
    ) -> None:
        self.random = rng
        self.stopping = stopping
        self._http = http
        self._endpoints = endpoints

    async def ask(
        self,
        method: str,
        path: str,
        form: dict[str, object] | None = None,
        *,
        seconds: float = 3.0,
    ) -> Answer:
        """Send a request. Raises NoAnswer, also for responses with an unknown outcome."""
        endpoint = self.random.choice(self._endpoints)
        try:
            answer = await self._http.request(endpoint, method, path, form, seconds=seconds)
        except NotSent:
            await self.pause(0.05)
            raise
        if answer.status >= 500 or answer.status in (401, 403):
            raise NoAnswer(f"{method} {path}: {answer.status} {answer.body[:200]!r}")
        return answer

    def stream(self, path: str) -> Any:
        """Return a response without an end, in an `async with` block."""
        return self._http.open(self.random.choice(self._endpoints), "GET", path)

    async def retry(self, method: str, path: str, form: dict[str, object] | None = None) -> Answer:
        """Retry a request until there is a response. It may be applied twice."""
        while True:
            try:
                return await self.ask(method, path, form)
            except NoAnswer:
                await asyncio.sleep(0.1)

    async def pause(self, seconds: float) -> None:
        """Wait for about this time."""
        await asyncio.sleep(seconds * self.random.uniform(0.5, 1.5))

    def turns(self) -> Iterator[int]:
        """Count until the round is over."""
        return itertools.takewhile(lambda _: not self.stopping.is_set(), itertools.count())


@dataclass(slots=True)
class Keys:
    """A workload. Its keys are below `path`, or begin with it."""

    path: str
    make_client: Callable[[], Client]


@dataclass(slots=True)
class Registers(Keys):
    """Quorum reads, writes and compare-and-swaps of a few keys."""

    name = "registers"
    histories: dict[str, list[Operation]] = field(default_factory=dict)
    values: Iterator[int] = field(default_factory=partial(itertools.count, 1))

    async def prepare(self, client: Client) -> None:
        """Set every register to 0."""
        for number in range(REGISTERS):
            key = f"{self.path}{number}"
            await client.retry("PUT", key_path(key), {"value": "0"})
            self.histories[key] = []

    def clients(self) -> list[Any]:
        return [self._run(key) for key in self.histories for _ in range(CLIENTS_PER_REGISTER)]

    async def check(self, _: Client) -> list[str]:
        return checks.registers(self.histories)

    async def _run(self, key: str) -> None:
        client, seen, index = self.make_client(), 0, 0
        for _ in client.turns():
            kind = client.random.choice((READ, READ, PUT, SWAP))
            operation = Operation(kind, time.monotonic_ns(), value=next(self.values))
            if kind == SWAP:
                operation.expected = seen
            self.histories[key].append(operation)
            try:
                answer = await self._ask(client, key, operation, index)
            except NotSent:
                self.histories[key].remove(operation)
            except NoAnswer:
                pass
            else:
                operation.answered = time.monotonic_ns()
                seen, index = _found(answer, operation)
            await client.pause(0.02)

    async def _ask(self, client: Client, key: str, operation: Operation, index: int) -> Answer:
        """Send a request. `index` is that of the expected value, or 0."""
        if operation.kind == READ:
            return await client.ask("GET", key_path(key, quorum="true"))
        form: dict[str, object] = {"value": operation.value}
        if operation.kind == SWAP:
            form["prevValue"] = operation.expected
            if index and client.random.random() < 0.5:
                form["prevIndex"] = index
        return await client.ask("PUT", key_path(key), form)


def _found(answer: Answer, operation: Operation) -> tuple[int, int]:
    """Store the found value in the operation; return the value after it, and its index."""
    fields = answer.json()
    if fields.get("errorCode") == COMPARE_FAILED:
        # The cause shows both values first: "[expected != found]".
        operation.found = int(re.findall(r"\d+", fields["cause"])[1])
        return operation.found, 0
    node = fields["node"]
    before = node if operation.kind == READ else fields["prevNode"]
    operation.found = int(before["value"])
    return int(node["value"]), node["modifiedIndex"]


@dataclass(slots=True)
class Writers(Keys):
    """Writes to different keys, and watches of them."""

    name = "writes and watches"
    acknowledged: dict[str, str] = field(default_factory=dict)
    by_index: dict[int, tuple[str, str]] = field(default_factory=dict)
    segments: list[Segment] = field(default_factory=list)
    # The number of watches that have received the last write.
    caught_up: int = 0

    def clients(self) -> list[Any]:
        return [
            *(self._write(number) for number in range(WRITERS)),
            *(self._poll() for _ in range(WATCHERS)),
            *(self._stream() for _ in range(WATCHERS)),
        ]

    async def check(self, client: Client) -> list[str]:
        answer = await client.retry("GET", key_path(self.path, recursive="true", quorum="true"))
        nodes = answer.json().get("node", {}).get("nodes", [])
        found = {node["key"]: node["value"] for node in nodes}
        problems = checks.lost_writes(self.acknowledged, found)
        problems += checks.watches(self.segments, self.by_index)
        if self.caught_up < WATCHERS:
            problems.append(
                f"{WATCHERS - self.caught_up} watchers have not received the last write"
            )
        return problems

    async def _write(self, number: int) -> None:
        client = self.make_client()
        for turn in client.turns():
            key, value = f"{self.path}/{number}-{turn}", f"{turn}"
            try:
                answer = await client.ask("PUT", key_path(key), {"value": value})
            except NoAnswer:
                continue
            if answer.status == 201:
                self.acknowledged[key] = value
                index = answer.json()["node"]["modifiedIndex"]
                self.by_index[index] = (key, value)
            await client.pause(0.02)

    async def _poll(self) -> None:
        """Receive one event for each request, and continue after it."""
        client = self.make_client()
        segment = Segment((await client.retry("GET", "/v2/keys/")).etcd_index)
        self.segments.append(segment)
        until = float("inf")
        while True:
            if client.stopping.is_set():
                if segment.last >= max(self.by_index, default=0):
                    self.caught_up += 1
                    break
                until = min(until, time.monotonic() + SETTLE_SECONDS)
                if time.monotonic() > until:
                    break
            path = key_path(self.path, wait="true", recursive="true", waitIndex=segment.last + 1)
            try:
                answer = await client.ask("GET", path, seconds=1.0)
                fields = answer.json()
            except NoAnswer, json.JSONDecodeError:
                continue
            if fields.get("errorCode") == EVENT_INDEX_CLEARED:
                segment = Segment(answer.etcd_index)
                self.segments.append(segment)
            else:
                segment.events.append(_event(fields))

    async def _stream(self) -> None:
        """Receive events until the round is over."""
        client = self.make_client()
        receiving = asyncio.create_task(self._receive(client))
        await client.stopping.wait()
        receiving.cancel()
        with suppress(asyncio.CancelledError):
            await receiving

    async def _receive(self, client: Client) -> None:
        """Receive events until the connection ends, and start again."""
        path = key_path(self.path, wait="true", recursive="true", stream="true")
        while True:
            try:
                async with client.stream(path) as response:
                    if response.status == 200:
                        segment = Segment(etcd_index(response))
                        self.segments.append(segment)
                        async for line in response.content:
                            segment.events.append(_event(json.loads(line)))
            except NoAnswer, ClientError, OSError:
                pass
            await client.pause(0.05)


def _event(fields: dict[str, Any]) -> tuple[int, str, str | None]:
    node = fields["node"]
    return node["modifiedIndex"], node["key"], node.get("value")


@dataclass(slots=True)
class Queues(Keys):
    """Jobs in an in-order directory."""

    name = "queue"
    jobs: list[Job] = field(default_factory=list)

    def clients(self) -> list[Any]:
        return [self._run(number) for number in range(2)]

    async def check(self, client: Client) -> list[str]:
        path = key_path(self.path, recursive="true", sorted="true", quorum="true")
        nodes = (await client.retry("GET", path)).json().get("node", {}).get("nodes", [])
        return checks.queue(self.jobs, [(node["key"], node["value"]) for node in nodes])

    async def _run(self, number: int) -> None:
        client = self.make_client()
        for turn in client.turns():
            job = Job(f"{number}-{turn}", time.monotonic_ns())
            self.jobs.append(job)
            try:
                answer = await client.ask("POST", key_path(self.path), {"value": job.value})
                job.answered = time.monotonic_ns()
                job.key = answer.json()["node"]["key"]
            except NoAnswer:
                pass
            await client.pause(0.05)


@dataclass(slots=True)
class Locks(Keys):
    """A lock: a key with a TTL that only one client can create."""

    name = "lock"
    holds: list[Hold] = field(default_factory=list)

    def clients(self) -> list[Any]:
        return [self._run(f"holder{number}") for number in range(3)]

    async def check(self, _: Client) -> list[str]:
        return checks.locks(self.holds)

    async def _run(self, name: str) -> None:
        client = self.make_client()
        for turn in client.turns():
            await client.pause(0.05)
            owner = f"{name}-{turn}"
            form: dict[str, object] = {
                "value": owner,
                "ttl": LOCK_TTL_SECONDS,
                "prevExist": "false",
            }
            asked = time.monotonic_ns()
            try:
                answer = await client.ask("PUT", key_path(self.path), form)
            except NoAnswer:
                continue  # the key may exist, and then it expires
            if answer.status != 201:
                continue
            hold = Hold(owner, time.monotonic_ns(), asked + LOCK_TTL_SECONDS * SECOND_NS)
            self.holds.append(hold)
            await client.pause(0.1)
            hold.ended = min(hold.ended, time.monotonic_ns())
            try:
                await client.ask("DELETE", key_path(self.path, prevValue=owner))
            except NoAnswer:
                pass


@dataclass(slots=True)
class Leases(Keys):
    """Keys with a TTL, which clients refresh for some time."""

    name = "leases"
    leases: list[Lease] = field(default_factory=list)

    def clients(self) -> list[Any]:
        return [self._run(number) for number in range(4)]

    async def check(self, client: Client) -> list[str]:
        problems = checks.leases(self.leases)
        deadline = time.monotonic() + KEY_TTL_SECONDS + SETTLE_SECONDS
        while True:
            answer = await client.retry("GET", key_path(self.path, quorum="true"))
            left = answer.json().get("node", {}).get("nodes", [])
            if not left or time.monotonic() > deadline:
                break
            await asyncio.sleep(0.2)
        return problems + [f"{node['key']} does not expire" for node in left]

    async def _run(self, number: int) -> None:
        client = self.make_client()
        for turn in client.turns():
            lease = Lease(f"{self.path}/{number}-{turn}", KEY_TTL_SECONDS * SECOND_NS, 0)
            form: dict[str, object] = {"value": "1", "ttl": KEY_TTL_SECONDS}
            if await self._refresh(client, lease, form):
                self.leases.append(lease)
                form = {"ttl": KEY_TTL_SECONDS, "refresh": "true", "prevExist": "true"}
                for _ in range(client.random.randrange(3)):
                    await client.pause(KEY_TTL_SECONDS / 2)
                    await self._refresh(client, lease, form)
                await self._wait_gone(client, lease)
            await client.pause(0.1)

    async def _refresh(self, client: Client, lease: Lease, form: dict[str, object]) -> bool:
        """Refresh a key, and record the result."""
        asked = time.monotonic_ns()
        try:
            answer = await client.ask("PUT", key_path(lease.key), form)
        except NoAnswer:
            lease.not_answered(asked)
            return False
        if answer.status in (200, 201):
            lease.answered(asked)
        elif answer.json()["errorCode"] == KEY_NOT_FOUND:
            lease.gone = min(lease.gone, time.monotonic_ns())
        return answer.status in (200, 201)

    async def _wait_gone(self, client: Client, lease: Lease) -> None:
        while lease.gone == NEVER and not client.stopping.is_set():
            try:
                answer = await client.ask("GET", key_path(lease.key, quorum="true"))
            except NoAnswer:
                continue
            if answer.status == 404:
                lease.gone = time.monotonic_ns()
            await client.pause(0.1)
