"""The parts of a program that follow keys with `watch_prefix`, `observe` and `mapping`."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from pyetcd.client import AsyncClient, Compacted, Event, KeyValue, Unavailable
from raft.sim import Unsafe
from scripts.sim.coordination.admin import SETTINGS
from scripts.sim.coordination.checks import Checks
from scripts.sim.coordination.exclusion import NAMES
from scripts.sim.coordination.machine import ClientMachine
from scripts.sim.coordination.views import View

_WAITS: Final = (0, 0.01, 0.1, 1, 30)
# The pause after a poll that found nothing
_POLL_SECONDS: Final = 0.1


class Followers:
    """Polls each iterator with one kind of timeout, which stays the same for the whole run."""

    def __init__(self, machine: ClientMachine, client: AsyncClient, checks: Checks) -> None:
        self._machine = machine
        self._client = client
        self._record = checks.record
        self._views = checks.views

    def start(self) -> None:
        machine, random = self._machine, self._machine.random
        machine.start("mapping", self._repeat(self._map))
        for duty, follow in (("watching", self._watch), ("observing", self._observe)):
            poller = _Poller(random.choice(_WAITS), uses_wait_for=random.random() < 0.3)
            machine.start(duty, self._repeat(partial(follow, poller)))

    async def _repeat(self, follow: Callable[[], Awaitable[None]]) -> None:
        while not self._machine.is_stopping:
            with suppress(Unavailable):
                await follow()
            await self._machine.rest(0.3)

    async def _watch(self, poller: _Poller) -> None:
        # The revision of the last event, or the one before the watch's first
        seen = self._record.revision
        watch = self._client.watch_prefix(
            SETTINGS, start_revision=seen + 1, wait_seconds=poller.wait_seconds
        )
        view = View(
            self._machine, f"a watch {poller}", lambda: self._settings(seen), self._settings
        )
        try:
            async with watch as events:
                with self._views.current(view):
                    async for event in poller.poll(events, partial(self._goes_on, view)):
                        self._check_event(event, seen)
                        seen = event.kv.mod_revision
        except Compacted as error:
            self._machine.world.count("watches compacted")
            if not seen < error.revision <= self._record.compact_revision:
                raise Unsafe(f"a watch that has seen revision {seen} fails: {error}") from None

    def _check_event(self, event: Event, seen: int) -> None:
        """Check that an event is the first change to the settings after revision `seen`."""
        self._machine.trace(f"receives revision {event.kv.mod_revision}")
        self._machine.world.count("events received")
        before = self._settings(seen)
        later = range(seen + 1, self._record.revision + 1)
        expected = next((revision for revision in later if self._settings(revision) != before), 0)
        value = None if event.is_deletion else event.kv.value
        if event.kv.mod_revision != expected or self._settings(expected).get(event.kv.key) != value:
            raise Unsafe(f"a watch expects revision {expected}, but receives {event}")

    async def _observe(self, poller: _Poller) -> None:
        name = self._machine.random.choice(NAMES)
        leader: KeyValue | None = None

        def read() -> tuple[bytes, int] | None:
            return None if leader is None else (leader.key.encode(), leader.create_revision)

        def truth_at(revision: int) -> tuple[bytes, int] | None:
            queue = self._record.queue(name.encode(), revision)
            return (queue[0].key, queue[0].create_revision) if queue else None

        view = View(self._machine, f"an observer {poller}", read, truth_at)
        async with self._client.observe(name, wait_seconds=poller.wait_seconds) as leaders:
            with self._views.current(view):
                async for leader in poller.poll(leaders, partial(self._goes_on, view)):
                    self._machine.trace(f"observes {leader and leader.key}")
                    self._machine.world.count("leaders observed")
                    self._views.is_behind(view)

    async def _map(self) -> None:
        def on_change(_: Event) -> None:
            self._machine.world.count("changes mapped")
            self._views.is_behind(view)

        with await self._client.mapping(SETTINGS, on_change=on_change) as mapping:
            view = View(self._machine, "a mapping", lambda: dict(mapping), self._settings)
            with self._views.current(view):
                while self._goes_on(view):  # noqa: ASYNC110
                    await asyncio.sleep(1)

    def _goes_on(self, view: View) -> bool:
        return not self._machine.is_stopping or self._views.is_behind(view)

    def _settings(self, revision: int) -> dict[str, bytes]:
        kvs = self._record.contents[revision].values()
        return {kv.key.decode(): kv.value for kv in kvs if kv.key.startswith(SETTINGS.encode())}


class _Poller:
    """Limits each wait for an item with either `wait_seconds` or `asyncio.wait_for`."""

    def __init__(self, seconds: float, *, uses_wait_for: bool) -> None:
        # With a timeout of 0, `wait_for` would never start the call.
        self._outer_seconds = seconds if uses_wait_for and seconds else None
        self.wait_seconds = None if self._outer_seconds else seconds

    def __str__(self) -> str:
        if self._outer_seconds:
            return f"under wait_for({self._outer_seconds})"
        return f"with wait_seconds={self.wait_seconds}"

    async def poll[T](
        self, items: AsyncIterator[T], goes_on: Callable[[], bool]
    ) -> AsyncIterator[T]:
        while goes_on():
            try:
                item = await asyncio.wait_for(anext(items), self._outer_seconds)
            except TimeoutError:
                await asyncio.sleep(_POLL_SECONDS)
            else:
                yield item
