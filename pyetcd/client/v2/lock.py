"""A distributed lock for programs that use the same cluster.

Each program creates a key in the lock's directory and keeps refreshing the key's TTL. The program
with the oldest key holds the lock, and every other program watches the key that was created just
before its own. If a program crashes, its key expires.

A paused process can lose the lock without noticing. Monitor `Lock.lost`, and pass `Lock.token` to
the protected resource as a fencing token, so that the resource can reject former holders.
"""

import asyncio
import logging
import math
import secrets
from contextlib import suppress
from posixpath import basename
from typing import Final, Self

from pyetcd.base.system import real_time as time
from pyetcd.client.cleanup import Cleanup
from pyetcd.client.errors import ClientError, Unavailable
from pyetcd.client.forks import Origin
from pyetcd.client.lock_names import check_name
from pyetcd.client.renewal import DENIED, Renewal
from pyetcd.client.v2.background import first_of
from pyetcd.client.v2.client import Client
from pyetcd.client.v2.watch import wait_for_change
from pyetcd.client.v2.wire import Node
from pyetcd.protocol.v2_errors import EtcdError, KeyExists, KeyNotFound, Unauthorized

log = logging.getLogger(__name__)

DEFAULT_TTL_SECONDS: Final = 30
# The delay before a program watches its own key, which spares briefly held locks the requests
_WATCH_DELAY_SECONDS: Final = 0.25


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
        check_name(name)
        self.directory = f"{prefix}/{name}"
        # The fencing token, which increases with each holder; 0 before the first `acquire`.
        self.token = 0
        self._client = client
        self._value = value
        self._ttl_seconds = ttl_seconds
        # The latest acquisition
        self._candidate: _Candidate | None = None
        self._lost = asyncio.Event()

    @property
    def lost(self) -> asyncio.Event:
        """Set when this program loses the lock. A forked child has lost its parent's lock."""
        self._forget_inherited()
        return self._lost

    def _forget_inherited(self) -> None:
        if self._candidate is not None and self._candidate.origin.is_inherited:
            self._lost = asyncio.Event()
            if not self._candidate.is_withdrawn:
                self._lost.set()
            self._candidate = None

    @property
    def held(self) -> bool:
        """Whether this program's key is the oldest, and was refreshed within its TTL."""
        return self._candidate is not None and self._candidate.holds and not self.lost.is_set()

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.release()

    async def acquire(self) -> None:
        """Wait until the lock is acquired. If the wait is cancelled, remove this program's key.

        Raises LockLost if the key disappears during the wait.
        """
        self._forget_inherited()
        previous = self._candidate
        assert previous is None or previous.is_withdrawn, f"{self.directory}: acquired twice"
        self.lost.clear()
        candidate = self._candidate = _Candidate(
            self._client, self.directory, self._value, self._ttl_seconds, self.lost
        )
        try:
            token = await candidate.enqueue()
            # After a `release`, another call may have acquired the lock in the meantime.
            if candidate is self._candidate:
                self.token = token
            await candidate.wait_first()
        except BaseException:
            await candidate.withdraw().wait_briefly()
            raise

    async def release(self) -> None:
        """Release the lock. The client deletes the key even if this call is cancelled.

        Raises Unavailable if no endpoint responds. The client then keeps trying until it is closed.
        """
        self._forget_inherited()
        if (candidate := self._candidate) is not None:
            await candidate.withdraw().wait()
            if candidate.failure is not None:
                raise candidate.failure


class _Candidate:
    """One acquisition of a lock, from the creation of its key to the deletion."""

    def __init__(
        self, client: Client, directory: str, value: str, ttl_seconds: int, lost: asyncio.Event
    ) -> None:
        """Start creating the key. `lost` is set if it is lost before `withdraw` is called."""
        # The key is never reused, so after a lost response we can tell if we created it, and a late
        # deletion cannot affect the next acquisition.
        self.key = f"{directory}/{secrets.token_hex(16)}"
        # Why the latest attempt to withdraw has not succeeded yet
        self.failure: Exception | None = None
        self.origin = Origin()
        self._client = client
        self._directory = directory
        self._ttl_seconds = ttl_seconds
        self._lost = lost
        self._token = 0
        self._is_first = False
        self._may_exist = True
        # Whether a refresh has been denied since the last one that succeeded
        self._is_denied = False
        self._renewal = Renewal()
        self._renewal.start(time.monotonic(), ttl_seconds)
        self._keeper: asyncio.Task[None] | None = None
        self._cleanup: Cleanup | None = None
        # Set once the key is lost or withdrawn
        self._stopped = asyncio.Event()
        # This is never cancelled, because the deletion could then overtake its request.
        self._creation = asyncio.create_task(self._create(value))

    @property
    def holds(self) -> bool:
        return self._is_first and self._renewal.seconds_left > 0

    @property
    def is_withdrawn(self) -> bool:
        return self._cleanup is not None

    async def enqueue(self) -> int:
        """Wait for the key, start keeping it alive, and return its index."""
        await asyncio.wait([self._creation])
        self._token = self._creation.result().created_index
        await self._renewal.make_fresh(self._client._background.renewals, self._refresh)
        self._keeper = self._client._background.start(self._keep())
        self._keeper.add_done_callback(self._on_lost)
        return self._token

    async def wait_first(self) -> None:
        """Wait until the key is the oldest in the lock's directory.

        A waiter ignores all other keys except the one just before its own, so a release wakes only
        one waiter.
        """
        reported = ""
        while not self._stopped.is_set():
            try:
                listing = await self._client.get(self._directory, quorum=True)
            except KeyNotFound as error:
                raise LockLost(f"{self._directory} was removed") from error
            older = {
                node.created_index: node.key
                for node in listing.node.nodes
                if node.created_index <= self._token
            }
            # A key that was deleted and recreated has lost its place in the queue.
            # Compare only the last component, because the server normalizes slashes.
            is_queued = basename(older.pop(self._token, "")) == basename(self.key)
            if not is_queued or not self._renewal.seconds_left:
                break
            if not older:
                self._is_first = True
                return
            nearest = max(older)
            ahead = next(node for node in listing.node.nodes if node.created_index == nearest)
            if not ahead.expiration and ahead.key != reported:
                reported = ahead.key
                log.warning(
                    "the key %r has no TTL, so it holds the lock until it is deleted", ahead.key
                )
            changed = wait_for_change(self._client, ahead.key, listing.etcd_index)
            await first_of(changed, self._stopped.wait())
        raise LockLost(f"{self.key} was removed")

    def withdraw(self) -> Cleanup:
        """Stop holding or waiting at once, and delete the key in the background."""
        self.origin.check()
        self._stop()
        if self._cleanup is not None:
            if self.failure is None:
                return self._cleanup
            self._cleanup.task.cancel()  # Start over, so that the caller learns the new outcome.
            self.failure = None
        # The client's timeout already limits each request.
        cleanups = self._client._background.cleanups
        self._cleanup = cleanups.start(self._delete, math.inf, self._note_failure)
        return self._cleanup

    async def _create(self, value: str) -> Node:
        """Create the key, retrying once if the outcome is unknown."""
        try:
            return await self._set(value)
        except Unavailable as error:
            self._may_exist = error.maybe_done
            if not error.maybe_done or self.is_withdrawn:
                raise
        return await self._set(value)

    async def _set(self, value: str) -> Node:
        try:
            event = await self._client.set(
                self.key, value, ttl_seconds=self._ttl_seconds, prev_exist=False
            )
        except KeyExists:
            # No other program uses this key, so our own earlier attempt must have created it.
            event = await self._client.get(self.key, quorum=True)
        return event.node

    async def _keep(self) -> None:
        """Refresh the key, and return once it has been deleted or may have expired."""
        renewals = self._client._background.renewals
        await first_of(self._renewal.run(renewals, self._refresh), self._wait_deleted())

    async def _refresh(self, url: str, timeout_seconds: float) -> float:
        """Refresh the key and return its TTL, or 0 if it was deleted or recreated."""
        try:
            event = await self._client._refresh_at(
                url, self.key, self._ttl_seconds, timeout_seconds
            )
        except KeyNotFound:
            return 0
        except Unauthorized as error:
            if not self._is_denied:
                log.warning(DENIED, f"the lock {self.key}", error)
            self._is_denied = True
            raise
        self._is_denied = False
        return self._ttl_seconds if event.node.created_index == self._token else 0

    async def _wait_deleted(self) -> None:
        """Return once the key has been deleted or recreated."""
        while True:
            await asyncio.sleep(_WATCH_DELAY_SECONDS)
            try:
                async with self._client._background.key_watches:
                    event = await self._client.get(self.key, quorum=True)
                    if event.node.created_index != self._token:
                        return
                    await wait_for_change(self._client, self.key, event.etcd_index)
            except KeyNotFound:
                return
            except ClientError, EtcdError:
                pass  # Only the refreshes decide whether the lock survives an outage.

    def _on_lost(self, _keeper: asyncio.Task[None]) -> None:
        if not self.is_withdrawn:
            self._stop()
            self._lost.set()
            # A holder may still be in its critical section, so its key stays until it is released.
            if not self._is_first:
                self.withdraw()

    def _stop(self) -> None:
        self._renewal.stop()
        self._stopped.set()
        if self._keeper is not None:
            self._keeper.cancel()

    async def _delete(self, cleanup: Cleanup) -> None:
        await asyncio.gather(asyncio.shield(self._creation), return_exceptions=True)
        if self._may_exist:
            with suppress(KeyNotFound):  # The key has already expired or been deleted.
                await cleanup.send(lambda _: self._client.delete(self.key))

    def _note_failure(self, error: Exception) -> None:
        self.failure = error
