"""Locks and elections, using the same keys as etcd's Go package `concurrency`.

Each candidate creates the key NAME/LEASE_ID. The candidate with the oldest key holds the lock or
the leadership, and every other candidate waits for the next older key to be deleted. As in Go, keys
are matched by prefix, so a candidate for the lock `a` also waits for candidates for `a/b`.

A candidate whose key is deleted or recreated loses its place, even if it already held the lock.
"""

import asyncio
import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace

from pyetcd.client.endpoints import check_wait, warn
from pyetcd.client.errors import ClientError, Unavailable
from pyetcd.client.v3.gateway import GatewayClient, until_answered
from pyetcd.client.v3.kv import execute
from pyetcd.client.v3.lease import RENEWALS_PER_TTL, Lease, LeaseLost
from pyetcd.client.v3.mirror import Mirror
from pyetcd.client.v3.watch import Compacted, EventStream
from pyetcd.client.v3.wire import Compare, Delete, Get, KeyValue, Put, Txn, encoded


@dataclass(frozen=True, slots=True)
class Lock:
    """A lock that this program holds, or an election that it has won.

    Attributes:
        key: The key that represents this holder. Deleting it releases the lock.
        token: A fencing token, which increases with every new holder. Pass it to the protected
            resource, so that the resource can reject writes from a previous holder.
        lease: The lease that the key is attached to.
    """

    key: str
    token: int
    lease: Lease

    @property
    def is_held(self) -> bool:
        """Whether the lease was renewed within its TTL. To ask the server, use `condition`."""
        return self.lease.is_held

    @property
    def condition(self) -> Compare:
        """A `Compare` that makes a transaction succeed only while the lock is still held."""
        return Compare(self.key, "create_revision", "==", self.token)


def check_name(name: object) -> None:
    """Reject None as the name of a lock or election, and warn if the name is bytes."""
    if name is None:
        raise TypeError("the name of a lock or election must be a str, not None")
    if isinstance(name, bytes):
        warn(f'the name {name!r} is bytes, so its keys start with "{name!r}/"; pass a str')


def oldest_candidate(name: str) -> Get:
    """Return the `Get` that finds the holder of a lock or the leader of an election."""
    return Get(f"{name}/", prefix=True, limit=1, sort_by="create_revision")


async def acquire(
    gateway: GatewayClient,
    name: str,
    value: str | bytes | None,
    lease: Lease,
    *,
    can_wait: bool = True,
) -> Lock:
    """Wait for a lock. Raises LeaseLost if this program's key is deleted in the meantime.

    If `can_wait` is false, raises TimeoutError when another program holds the lock. If this call
    fails or is cancelled, the key remains until `lease` is revoked or expires. `value` defaults to
    `HOST:PID`.
    """
    if value is None:
        value = f"{socket.gethostname()}:{os.getpid()}"
    key = f"{name}/{lease.id:x}"
    is_missing = Compare(key, "create_revision", "==", 0)
    txn = Txn([is_missing], [Put(key, value, lease)], [Get(key)])
    result = await execute(gateway, txn, idempotent=True)
    # The key already exists if the response to an earlier attempt was lost.
    existing = next(iter(result.found), None)
    lock = Lock(key, result.revision if existing is None else existing.create_revision, lease)
    lease.condition = lock.condition
    # Look up our predecessor in the same transaction that checks our key, because our place in the
    # queue is only valid while the key exists.
    older = replace(oldest_candidate(name), descending=True, max_create_revision=lock.token - 1)
    while True:
        result = await until_answered(lambda: execute(gateway, Txn([lock.condition], [older])))
        if not result.succeeded:
            raise LeaseLost(lease.id)
        next_older = next(iter(result.listings[0].kvs), None)
        if next_older is None:
            return lock
        if not can_wait:
            raise TimeoutError
        await _wait_deleted(gateway, next_older.key, result.revision)


@asynccontextmanager
async def owned(gateway: GatewayClient, lock: Lock) -> AsyncIterator[Lock]:
    """Release a lock when the block exits. Raises LeaseLost if the lock was no longer held."""
    was_owner = False
    try:
        yield lock
    finally:
        was_owner = await release(gateway, lock)
    if not was_owner:
        raise LeaseLost(lock.lease.id)


async def release(gateway: GatewayClient, lock: Lock) -> bool:
    """Delete a lock's key. Return False if this program no longer held the lock.

    Revoking the lease is not enough, because a later `put` may have detached the key from it.
    """
    if not lock.is_held:
        return False
    lock.lease.condition = None
    txn = Txn([lock.condition], [Delete(lock.key)])
    seconds = lock.lease.ttl_seconds / RENEWALS_PER_TTL
    try:
        return (await execute(gateway, txn, timeout_seconds=seconds)).succeeded
    except ClientError:
        return True  # The key will be deleted along with the lease.


class Leaders(AsyncIterator[KeyValue | None]):
    """Yields an election's current leader, then each new one. Short-lived leaders may be missed."""

    def __init__(self, candidates: Mirror, wait_seconds: float | None) -> None:
        self._candidates = candidates
        self._wait_seconds = check_wait(wait_seconds)
        self._is_first = True
        self._last: KeyValue | None = None

    async def __anext__(self) -> KeyValue | None:
        try:
            async with asyncio.timeout(self._wait_seconds):
                while (leader := self._leader()) == self._last and not self._is_first:
                    await self._candidates.changes()
        except TimeoutError:
            raise TimeoutError(f"no change of the leader within {self._wait_seconds} s") from None
        self._is_first, self._last = False, leader
        return leader

    def _leader(self) -> KeyValue | None:
        kvs = self._candidates.kvs.values()
        return min(kvs, key=lambda kv: (kv.create_revision, kv.key), default=None)


async def _wait_deleted(gateway: GatewayClient, key: str, revision: int) -> None:
    """Wait until `key` is deleted after `revision`, or until the watch fails."""
    try:
        async with EventStream(gateway, {"key": encoded(key)}, after=revision) as events:
            async for event in events:
                if event.is_deletion:
                    return
    except (Compacted, Unavailable):
        return  # The caller will reread the keys, retrying until the cluster is available.
