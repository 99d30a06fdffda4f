"""Gets the first settings of a process, and then keeps them up to date."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeAlias

from pyetcd.client.errors import ClientError, Closed
from pyetcd.client.v3.callbacks import Helper
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.settings.last_good import LastGood
from pyetcd.client.v3.settings.report import Report, Version
from pyetcd.client.v3.settings.reporter import Reporter
from pyetcd.client.v3.settings.snapshot import Snapshot
from pyetcd.client.v3.settings.source import Source
from pyetcd.client.v3.startup import START_SECONDS, denies_access
from pyetcd.client.v3.tenure import first_of

# Run a step on the client's event loop, and a blocking step outside it
OnLoop: TypeAlias = Callable[[Coroutine[Any, Any, Any]], Awaitable[Any]]
OffLoop: TypeAlias = Callable[[Callable[[], Any]], Awaitable[Any]]

_SAVE_RETRY_SECONDS: Final = 5.0


class Follower:
    """The background work for one settings object in one process."""

    def __init__(self, gateway: GatewayClient, prefix: bytes, good: LastGood[Any]) -> None:
        self.source = Source(gateway, prefix, self._notify)
        self.task: asyncio.Task[None] | None = None
        self.reporter: Reporter | None = None
        # Set once the process has its first value, or will get none
        self.settled = threading.Event()
        self._endpoints = gateway._endpoints
        self._good = good
        self._changed = asyncio.Event()
        # The last version of the source that has been parsed and saved
        self._version = 0
        # The keys that were last reported as in use
        self._used: Version | None = None
        self._is_stopped = False

    def launch(self) -> asyncio.Task[None]:
        """Start the task. Unless the process has inherited a value, call `start` next."""
        self.task = asyncio.create_task(self._run(is_inherited=self._good.snapshot is not None))
        self.task.add_done_callback(self._on_done)
        return self.task

    async def start(self, on_loop: OnLoop, off_loop: OffLoop) -> None:
        """Get the first value from the cluster or else from the cache, or raise ClientError."""
        good, endpoints = self._good, self._endpoints

        async def ask_cluster(seconds: float | None) -> ClientError | None:
            outcome: Snapshot | ClientError = await on_loop(self._first_outcome(seconds))
            if isinstance(outcome, Snapshot):
                await off_loop(partial(good.offer, outcome))
                return good.rejection
            if denies_access(outcome) and good.snapshot is None:
                raise outcome
            return outcome

        saved = await off_loop(good.load)
        if (error := await ask_cluster(START_SECONDS)) is not None:
            await off_loop(partial(good.fall_back, saved, error))
        if good.snapshot is None:
            # There is no alternative, so allow for a failover, as any other request does.
            seconds = endpoints.timeout_seconds and endpoints.timeout_seconds * len(endpoints.urls)
            if (error := await ask_cluster(seconds or None)) is not None:
                lack = f"{good.cache.path} has none" if good.cache else "there is no cache_file"
                error.add_note(f"cannot start without valid settings for {good.prefix!r}: {lack}")
                raise error
        await on_loop(self._settle())

    async def reach(self, revision: int) -> None:
        """Wait until the writes up to a revision, or up to now, have been parsed. Raises Closed."""

        async def catch_up() -> None:
            await self.source.mirror.reach(revision)
            version = self.source.version
            await self._until(lambda: self._version >= version)

        await first_of(catch_up(), self._until(lambda: False))

    async def wait_for_change(self, seen: object) -> None:
        """Wait until the value is not `seen`, or another one is accepted. Raises Closed."""
        good, accepted = self._good, self._good.accepted
        await self._until(lambda: good.value is not seen or good.accepted > accepted)

    async def _first_outcome(self, seconds: float | None) -> Snapshot | ClientError | None:
        source = self.source
        await self._until(lambda: source.version or source.last_failure, seconds)
        return source.snapshot() if source.version else source.error

    async def _settle(self) -> None:
        self.settled.set()
        self._notify()

    async def _run(self, *, is_inherited: bool) -> None:
        await first_of(self.source.run(), self._apply_changes(is_inherited))

    async def _apply_changes(self, is_inherited: bool) -> None:
        good, source, helper = self._good, self.source, Helper()
        if is_inherited:
            await self.start(lambda step: step, helper.run)
        await self._until(self.settled.is_set)
        while True:
            seconds = _SAVE_RETRY_SECONDS if good.cache and good.cache.is_behind else None
            await self._until(lambda: source.version > self._version, seconds)
            if (version := source.version) > self._version:
                offered = source.identify()
                await helper.run(good.offer, source.snapshot())
                self._report(offered)
                self._version = version
                self._notify()
            else:
                await helper.run(good.save)

    def _report(self, offered: Version) -> None:
        snapshot, rejection = self._good.snapshot, self._good.rejection
        if self.reporter is None or snapshot is None:
            return
        if rejection is None:
            self._used = offered
        used = self._used or Version(snapshot.revision, len(snapshot.values))
        rejected = None if rejection is None else (offered, rejection._reason)
        self.reporter.update(Report(used, rejected))

    def _on_done(self, _: object) -> None:
        if self.reporter is not None:
            self.reporter.task.cancel()
        self._is_stopped = True
        self.settled.set()
        self._notify()

    def _notify(self) -> None:
        self._changed.set()
        self._changed.clear()

    async def _until(self, condition: Callable[[], object], seconds: float | None = None) -> None:
        """Wait until `condition` is true or the time is up. Raises Closed."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not condition():
                    if self._is_stopped:
                        raise Closed("the settings or their client are closed")
                    await self._changed.wait()
