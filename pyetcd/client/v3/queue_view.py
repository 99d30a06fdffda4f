"""Wakes the waiters of a semaphore, from one view of its queue per client.

Any holder's release can admit a waiter, so watching a single key is not enough. If each waiter
watched the whole queue, the client's work would grow with the square of their number.

The view only tells a waiter when to look. The waiter's own read decides whether it is admitted.
"""

import asyncio
from collections.abc import Iterable
from contextlib import closing, suppress
from dataclasses import replace
from itertools import islice
from typing import Final

from pyetcd.client.errors import Unavailable
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.kv import read
from pyetcd.client.v3.namespace import Namespace
from pyetcd.client.v3.watch_connection import Compacted, Update, WatchConnection
from pyetcd.client.v3.wire import Get, KeyValue, Listing, range_of

# The pause after a watch could not be opened, for example because a proxy lets only calls through
WATCH_RETRY_SECONDS: Final = 0.5

# The views that have waiters, by client, namespace, name and limit
_views: Final[dict[tuple[object, bytes, str, int], _QueueView]] = {}


async def wait_for_slot(
    gateway: GatewayClient, name: str, limit: int, own: KeyValue, check_seconds: float
) -> None:
    """Return when the key `own` may be among the `limit` oldest, or may have been deleted.

    In case the watch hangs, the oldest keys are also read every `check_seconds`. Raises Refused if
    the user may not read or watch the queue.
    """
    identity = gateway.background, _prefix_of(gateway), name, limit
    if identity not in _views:
        _views[identity] = _QueueView(gateway, name, limit, check_seconds)
    view = _views[identity]
    try:
        await view.wait(own)
    finally:
        del view.waiters[own.key]
        if not view.waiters:
            del _views[identity]
            view.close()


def _prefix_of(gateway: GatewayClient) -> bytes:
    return _prefix_of(gateway._outer) + gateway._prefix if isinstance(gateway, Namespace) else b""


class _QueueView:
    """The keys in the queue of one semaphore, which it follows until it is closed."""

    def __init__(self, gateway: GatewayClient, name: str, limit: int, check_seconds: float) -> None:
        # The create revision of each waiter's key, and the future that wakes the waiter
        self.waiters: dict[str, tuple[int, asyncio.Future[None]]] = {}
        self._gateway = gateway
        self._limit = limit
        self._all_keys = Get(f"{name}/", prefix=True, keys_only=True, sort_by="create_revision")
        # The create revision of each key at `_revision`, oldest first
        self._keys: dict[str, int] = {}
        self._revision = 0
        self._error: BaseException | None = None
        self._tasks = [*map(asyncio.create_task, (self._follow(), self._poll(check_seconds)))]
        for task in self._tasks:
            task.add_done_callback(self._on_done)

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def wait(self, own: KeyValue) -> None:
        """Add a waiter, which the caller must remove, and return once it is woken."""
        woken = asyncio.get_running_loop().create_future()
        self.waiters[own.key] = own.create_revision, woken
        # The view may be ahead of the read after which the waiter has decided to wait.
        if own.create_revision <= self._revision and self._is_missing(own.key):
            return
        self._wake(islice(self._keys, self._limit))
        if self._error is None:
            await woken
        if self._error is not None:
            raise self._error

    async def _follow(self) -> None:
        key_range = range_of(self._all_keys.key, True)
        while True:
            listing = await self._read(self._all_keys)
            self._keys = {kv.key: kv.create_revision for kv in listing.kvs}
            self._revision = listing.revision
            self._wake([*filter(self._is_missing, self.waiters), *islice(self._keys, self._limit)])
            connection = WatchConnection(self._gateway, key_range, after=listing.revision)
            try:
                with closing(connection), suppress(Compacted):
                    await connection.open()
                    while True:
                        self._apply(await connection.next())
            except Unavailable:
                await asyncio.sleep(WATCH_RETRY_SECONDS)

    def _apply(self, update: Update) -> None:
        for event in update.events:
            if event.is_deletion:
                self._keys.pop(event.kv.key, None)
                self._wake([event.kv.key])
            else:
                self._keys[event.kv.key] = event.kv.create_revision
        self._revision = update.revision
        self._wake(islice(self._keys, self._limit))

    async def _poll(self, seconds: float) -> None:
        while True:
            await asyncio.sleep(seconds)
            oldest = await self._read(replace(self._all_keys, limit=self._limit))
            self._wake(kv.key for kv in oldest.kvs)

    async def _read(self, get: Get) -> Listing:
        return await self._gateway.until_answered(lambda: read(self._gateway, get))

    def _is_missing(self, key: str) -> bool:
        return self._keys.get(key) != self.waiters[key][0]

    def _wake(self, keys: Iterable[str]) -> None:
        for key in keys:
            if key in self.waiters and not (woken := self.waiters[key][1]).done():
                woken.set_result(None)

    def _on_done(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            self._error = task.exception()
            self._wake(self.waiters)
