"""A distributed lock for programs that use the same cluster.

Each program creates a key in the lock's directory and keeps refreshing the key's TTL. The program
with the oldest key holds the lock, and every other program watches the key that was created just
before its own. If a program crashes, its key expires.

A paused process can lose the lock without noticing. Monitor `Lock.lost`, and pass `Lock.token` to
the protected resource as a fencing token, so that the resource can reject former holders.
"""

import asyncio
import uuid
from collections.abc import Coroutine
from typing import Any, Final, Self

from pyetcd.client.errors import ClientError, Unavailable
from pyetcd.client.v2.client import Client
from pyetcd.client.v2.watch import Watcher
from pyetcd.client.v2.wire import Node
from pyetcd.errors import EtcdError, EventIndexCleared, KeyExists, KeyNotFound

DEFAULT_TTL_SECONDS: Final = 30
# How many times the key is refreshed per TTL. With three, one refresh may fail or time out.
REFRESHES_PER_TTL: Final = 3
# The `Event.action` values that mean a key was removed.
REMOVALS: Final = frozenset({"delete", "expire", "compareAndDelete"})


class LockLost(Exception):
    """The lock's key disappeared before the program released the lock."""


class Lock:
    """A distributed lock, used as in `async with Lock(client, "reports"): ...`."""

    def __init__(
        self,
        client: Client,
        name: str,
        *,
        value: str = "",
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        prefix: str = "/_locks",
    ) -> None:
        """Create a handle for the lock identified by `name` and `prefix`, without acquiring it.

        `value` is stored in the key that this program creates to compete for the lock.
        """
        self.directory = f"{prefix}/{name}"
        # Set when this program loses the lock.
        self.lost = asyncio.Event()
        # The fencing token, which increases with each holder; 0 before the first `acquire`.
        self.token = 0
        self._client = client
        self._value = value
        self._ttl_seconds = ttl_seconds
        # The key is unique to this object, so after a lost response we can tell if we created it.
        self._key = f"{self.directory}/{uuid.uuid4().hex}"
        self._keeper: asyncio.Task[None] | None = None
        self._first = False

    @property
    def held(self) -> bool:
        """Whether this program's key is the oldest, and was refreshed within its TTL."""
        return self._first and not self.lost.is_set()

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.release()

    async def acquire(self) -> None:
        """Wait until the lock is acquired. If the wait is cancelled, remove this program's key.

        Raises LockLost if the key disappears during the wait.
        """
        assert self._keeper is None, f"{self._key}: acquired twice"
        try:
            self.lost.clear()
            began = asyncio.get_running_loop().time()
            self.token = await self._create()
            self._keeper = asyncio.create_task(self._keep(began))
            await self._wait_first()
            self._first = True
        except BaseException:
            await asyncio.shield(self._give_up())
            raise

    async def release(self) -> None:
        """Release the lock. If no endpoint responds, the key remains until its TTL expires."""
        await self._stop_keeper()
        self._first = False
        try:
            await self._client.delete(self._key)
        except KeyNotFound:
            pass  # The key has already expired or been deleted.

    async def _create(self) -> int:
        """Create the key and return its index, retrying once if the outcome is unknown."""
        try:
            node = await self._set()
        except Unavailable as error:
            if not error.maybe_done:
                raise
            node = await self._set()
        return node.created_index

    async def _set(self) -> Node:
        try:
            event = await self._client.set(
                self._key, self._value, ttl_seconds=self._ttl_seconds, prev_exist=False
            )
        except KeyExists:
            # No other program uses this key, so our own earlier attempt must have created it.
            event = await self._client.get(self._key, quorum=True)
        return event.node

    async def _wait_first(self) -> None:
        """Wait until this program's key is the oldest in the lock's directory.

        Each program watches only the key just before its own, so a release wakes only one waiter.
        """
        while True:
            try:
                listing = await self._client.get(self.directory, quorum=True)
            except KeyNotFound as error:
                raise LockLost(f"{self.directory} was removed") from error
            older = {
                node.created_index: node.key
                for node in listing.node.nodes
                if node.created_index <= self.token
            }
            # A key that was deleted and recreated has lost its place in the queue.
            if older.pop(self.token, "") != self._key or self.lost.is_set():
                raise LockLost(f"{self._key} was removed")
            if not older:
                return
            gone = wait_gone(self._client, older[max(older)], after_index=listing.etcd_index)
            await _first_of(gone, self.lost.wait())

    async def _keep(self, asked: float) -> None:
        """Refresh the key until it is deleted or may have expired, and then set `lost`.

        `asked` is the event-loop time just before the key was created.
        """
        loop = asyncio.get_running_loop()
        interval = self._ttl_seconds / REFRESHES_PER_TTL
        ends_at = asked + self._ttl_seconds
        while loop.time() < ends_at:
            # Count from the start of the last attempt, which may have taken a whole interval.
            await asyncio.sleep(min(asked + interval, ends_at) - loop.time())
            asked = loop.time()
            try:
                async with asyncio.timeout(min(interval, ends_at - asked)):
                    event = await self._client.refresh(self._key, self._ttl_seconds)
                if event.node.created_index != self.token:
                    break  # The key was deleted and recreated.
                ends_at = asked + self._ttl_seconds
            except KeyNotFound:
                break
            except (ClientError, EtcdError, TimeoutError):
                pass  # The next refresh may still succeed within the TTL.
        self.lost.set()

    async def _give_up(self) -> None:
        try:
            await self.release()
        except (ClientError, EtcdError):
            pass  # The key will expire anyway.

    async def _stop_keeper(self) -> None:
        if self._keeper is not None:
            self._keeper.cancel()
            await asyncio.wait([self._keeper])
            self._keeper = None


async def _first_of(*calls: Coroutine[Any, Any, object]) -> None:
    """Wait for the first of several calls to finish, and cancel the others."""
    tasks = [asyncio.create_task(call) for call in calls]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    for task in done:
        task.result()


async def wait_gone(client: Client, key: str, *, after_index: int) -> None:
    """Wait until a key is deleted or expires, or until the watch has missed events."""
    try:
        async for event in Watcher(client, key, after_index=after_index):
            if event.action in REMOVALS:
                return
    except EventIndexCleared:
        return
