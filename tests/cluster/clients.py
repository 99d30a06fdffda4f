"""Clients of both APIs that use a cluster while its members restart."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count

from pyetcd.client import AsyncClient, LeaseLost, Unavailable, v2
from scripts.harness.processes import START_SECONDS, Member, wait_for

# A watcher of the v2 API can miss 1,000 events while its member restarts.
PAUSE_SECONDS = 0.1
TTL_SECONDS = 20
LAST = "load/last"
COUNTER = "counter"
HELD = "held"


class Clients:
    """For each API and member, a writer and a watcher that use no other member.

    Two more clients keep a key with a lease, and one with a TTL. One holds a lock throughout, for
    which another waits in vain, and two others take turns by a lock to increase a counter. A writer
    may get errors while its member is down. Any other error ends the task group.
    """

    def __init__(self, members: Sequence[Member], group: asyncio.TaskGroup, password: str) -> None:
        """`members` are those of a new cluster, and `password` is root's if the v2 API needs it."""
        tls, login = members[0].tls, {"username": "root", "password": password} if password else {}
        self._v2 = partial(v2.Client, tls=tls, timeout_seconds=START_SECONDS, **login)
        self._v3 = partial(AsyncClient, tls=tls, timeout_seconds=START_SECONDS)
        # The acknowledged writes of each API.
        self.written: dict[str, set[str]] = {"v2": set(), "v3": set()}
        # The keys in the events of each watcher.
        self.events: dict[str, list[list[str]]] = {"v2": [], "v3": []}
        # How often the counter was increased, and how often that is unknown.
        self.counted = self.uncertain = 0
        # The APIs whose kept key has been acknowledged.
        self._kept: set[str] = set()
        self._down: Member | None = None
        self._is_ended = False
        self._urls = [member.client_url for member in members]
        start = group.create_task
        self._keepers = [start(self._keep_v2()), start(self._keep_v3())]
        self._writers = [start(self._count()) for _ in range(2)]
        self._watchers = []
        for member in members:
            self._writers += [start(self._write_v2(member)), start(self._write_v3(member))]
            for api, watch in (("v2", self._watch_v2), ("v3", self._watch_v3)):
                events: list[str] = []
                self.events[api].append(events)
                self._watchers.append(start(watch(member, events)))

    def wait_for_events(self) -> None:
        """Wait until each watcher has received more events, and the kept keys are written.

        Those keys are written once, so their member must not stop before it has responded. An event
        does not prove that, because another member can deliver it earlier.
        """
        watchers = [*self.events["v2"], *self.events["v3"]]
        before = list(map(len, watchers))

        def has_more() -> bool:
            return self._kept == {"v2", "v3"} and all(
                len(events) > at for events, at in zip(watchers, before, strict=True)
            )

        wait_for(has_more, START_SECONDS, "events for each watcher")

    @contextmanager
    def without(self, member: Member) -> Iterator[None]:
        """Accept errors of this member's writers."""
        self._down = member
        yield
        self._down = None

    async def end(self) -> None:
        """Stop writing, and check that the cluster and each watcher have all writes."""
        self._is_ended = True
        await asyncio.wait(self._writers)
        async with self._v2(self._urls) as client:
            await client.set(LAST, "")
        async with self._v3(self._urls) as client:
            await client.put(LAST, "")
        async with asyncio.timeout(START_SECONDS):
            await asyncio.wait(self._watchers)
        self._check_events()
        await self._check_keys()
        for task in self._keepers:
            task.cancel()

    async def _check_keys(self) -> None:
        """Check that the cluster has all acknowledged writes, and that no increment was lost."""
        async with self._v2(self._urls) as client:
            listing = await client.get("load", recursive=True, quorum=True)
        keys = {node.key for directory in listing.node.nodes for node in directory.nodes}
        assert self.written["v2"] <= {key.removeprefix("/") for key in keys}
        async with self._v3(self._urls) as client:
            assert self.written["v3"] <= {kv.key for kv in (await client.get_prefix("load/")).kvs}
            counter = await client.get(COUNTER)
        assert counter is not None
        assert 0 < self.counted <= int(counter.value) <= self.counted + self.uncertain

    def _check_events(self) -> None:
        """Check that all watchers have received each write once, in the same order."""
        for api, written in self.written.items():
            assert written
            events, *others = self.events[api]
            assert len(set(events)) == len(events)
            assert written < set(events)
            assert others == [events, events]

    async def _write_v2(self, member: Member) -> None:
        async with self._v2(member.client_url) as client:
            await self._write("v2", member, lambda key: client.set(key, ""))

    async def _write_v3(self, member: Member) -> None:
        async with self._v3(member.client_url) as client:
            await self._write("v3", member, lambda key: client.put(key, ""))

    async def _write(
        self, api: str, member: Member, put: Callable[[str], Awaitable[object]]
    ) -> None:
        numbers = count()
        while not self._is_ended:
            key = f"load/{member.name}/{next(numbers)}"
            was_down = self._down is member
            try:
                await put(key)
                self.written[api].add(key)
            except Unavailable:
                if not was_down and self._down is not member:
                    raise
            await asyncio.sleep(PAUSE_SECONDS)

    async def _watch_v2(self, member: Member, events: list[str]) -> None:
        async with self._v2(member.client_url) as client:
            watcher = v2.Watcher(client, "load", recursive=True, after_index=1)
            while LAST not in events[-1:]:
                try:
                    event = await anext(watcher)
                except Unavailable:
                    await asyncio.sleep(PAUSE_SECONDS)
                else:
                    assert event.action == "set", event
                    events.append(event.node.key.removeprefix("/"))

    async def _watch_v3(self, member: Member, events: list[str]) -> None:
        async with (
            self._v3(member.client_url) as client,
            client.watch_prefix("load/", start_revision=1) as received,
        ):
            async for event in received:
                assert not event.is_deletion, event
                events.append(event.kv.key)
                if event.kv.key == LAST:
                    break

    async def _count(self) -> None:
        async with self._v3(self._urls) as client:
            while not self._is_ended:
                try:
                    async with client.lock("lock", ttl_seconds=TTL_SECONDS):
                        found = await client.get(COUNTER)
                        await client.put(COUNTER, str(int(found.value if found else 0) + 1))
                        self.counted += 1
                except Unavailable, LeaseLost:
                    self.uncertain += 1
                await asyncio.sleep(PAUSE_SECONDS)

    async def _keep_v2(self) -> None:
        async with self._v2(self._urls) as client:
            await client.set("load/ttl", "", ttl_seconds=TTL_SECONDS)
            self._kept.add("v2")
            while True:
                try:
                    await client.refresh("load/ttl", TTL_SECONDS)
                except Unavailable:
                    pass  # the next attempt is early enough
                await asyncio.sleep(TTL_SECONDS / 4)

    async def _keep_v3(self) -> None:
        async with (
            self._v3(self._urls) as client,
            self._v3(self._urls) as rival,
            client.lease(TTL_SECONDS) as lease,
            client.lock(HELD, lease=lease),
        ):
            await client.put("load/lease", "", lease=lease)
            self._kept.add("v3")
            while True:
                with suppress(Unavailable):
                    async with rival.lock(HELD, ttl_seconds=TTL_SECONDS):
                        raise AssertionError("the lock has a second holder")
