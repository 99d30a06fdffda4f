"""`Watcher` delivers all events for a key, even across failovers to another member.

It sends one long poll per event. It does not use streams (`stream=true`), because a stream whose
first event comes from the history is closed after that event.
"""

import asyncio
from contextlib import suppress
from typing import Self

from pyetcd.client.transport import CHECK_SECONDS
from pyetcd.client.v2.background import first_of
from pyetcd.client.v2.client import Client
from pyetcd.client.v2.prefetcher import Prefetcher
from pyetcd.client.v2.wire import Event
from pyetcd.protocol.v2_errors import EventIndexCleared, KeyNotFound


class Watcher:
    """Iterates over the events for a key, and for all keys below it if `recursive` is true.

        async for event in Watcher(client, "/jobs", recursive=True):
            ...

    Every event is delivered exactly once. A wait can be cancelled, for example by
    `asyncio.timeout`, without interrupting the watch, which stops when the watcher is garbage
    collected or the client is closed.
    """

    def __init__(
        self, client: Client, key: str, *, recursive: bool = False, after_index: int = 0
    ) -> None:
        """Create a watcher that starts after `after_index`, or by default with the next event."""
        self._events = Prefetcher(client, Cursor(client, key, recursive, after_index).next)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        """Wait for the next event.

        Raises Unavailable if no endpoint accepts the watch, in which case you can try again.

        Raises EventIndexCleared if the server no longer has that event, either because it only
        keeps the last 1000 or because the cluster was restored from a backup. To recover, read the
        key again and start a new watcher with the response's `etcd_index` as `after_index`.
        """
        return await anext(self._events)

    async def next(self) -> Event:
        """Wait for the next event. Equivalent to `await anext(watcher)`."""
        return await anext(self)


class Cursor:
    """A position in the events for a key, which it follows from member to member."""

    def __init__(self, client: Client, key: str, recursive: bool, after_index: int) -> None:
        self._client = client
        self._key = key
        self._recursive = recursive
        self._wait_index = after_index + 1 if after_index else 0
        # The highest store index seen in a response header
        self._reached = 0
        # The endpoint of the current long poll
        self._url = ""
        # The time of the next health check, and the check while it runs. Both outlast a long poll,
        # because a member that is far behind still delivers events.
        self._check_at = 0.0
        self._check: asyncio.Task[bool] | None = None

    async def next(self) -> Event:
        """Wait for the next event, and move past it. Raises the same errors as `Watcher`."""
        while True:
            poll = self._client._wait(
                self._key, self._wait_index, self._recursive, self._note_index, self._note_url
            )
            try:
                event = await first_of(poll, self._find_better_member())
            except _Behind:
                self._reached = await self._check_history()
                continue
            if event is not None:
                self._wait_index = event.node.modified_index + 1
                return event

    async def _find_better_member(self) -> None:
        """Return once the current member is unhealthy and the client prefers a healthy one.

        Until then, it is best to keep the long poll, because a new one fails if the history no
        longer reaches back to `_wait_index`.
        """
        loop = asyncio.get_running_loop()
        while True:
            if self._check is None or self._check.cancelled():
                self._check_at = self._check_at or loop.time() + CHECK_SECONDS
                await asyncio.sleep(self._check_at - loop.time())
                self._check = self._client._background.start(self._prefer_another(self._url))
            has_moved = await asyncio.shield(self._check)
            self._check, self._check_at = None, 0.0
            if has_moved:
                return

    async def _prefer_another(self, url: str) -> bool:
        health = self._client._background.health
        return not await health.responds(url) and await health.prefer_another(url)

    def _note_url(self, url: str) -> None:
        self._url = url

    def _note_index(self, etcd_index: int) -> None:
        """Record the index from a response header. Raises _Behind if the index has gone backwards.

        If `_wait_index` is not set yet, the watch starts after this index. Later headers must not
        advance `_wait_index`, because that could skip events that have not been delivered yet.
        """
        if etcd_index:
            if etcd_index < self._reached:
                raise _Behind
            self._reached = etcd_index
        if not self._wait_index and etcd_index:
            self._wait_index = etcd_index + 1

    async def _check_history(self) -> int:
        """Raise EventIndexCleared if the cluster has lost events that this watch has seen.

        Called when a member reports an index below `_reached`. If nothing was lost, that member is
        merely lagging, so return 0 as the new `_reached` to let the next wait accept its index.
        """
        try:
            index = (await self._client.get(self._key, quorum=True)).etcd_index
        except KeyNotFound as error:
            index = error.index
        if index < self._reached:
            raise EventIndexCleared(f"the history ends at index {index}", index)
        return 0


async def wait_for_change(
    client: Client, key: str, after_index: int, *, recursive: bool = False
) -> None:
    """Wait until a key may have changed: there is an event, or events were missed."""
    with suppress(EventIndexCleared):
        await Cursor(client, key, recursive, after_index).next()


class _Behind(Exception):
    """A member reported a lower index than the watch has already seen."""
