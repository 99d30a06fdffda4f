"""Locks that exclude those of python-etcd3, but not those of `Client.lock` or `etcdctl lock`.

The holder creates the key `/locks/NAME`, with a value of its own and a lease. There is no queue.
"""

import logging
import uuid
from contextlib import suppress
from typing import Self

from pyetcd.base.system import real_time as time
from pyetcd.client.etcd3 import etcdrpc
from pyetcd.client.etcd3.exceptions import (
    ConnectionFailedError,
    Etcd3Exception,
    RevisionCompactedError,
    RpcError,
    WatchTimedOut,
)
from pyetcd.client.etcd3.keys import KeyMethods
from pyetcd.client.etcd3.leases import Lease, LeaseMethods
from pyetcd.client.etcd3.transactions import Create, Delete, Get, Put, Value
from pyetcd.client.etcd3.utils import Text, to_bytes
from pyetcd.client.etcd3.watch import WatchMethods
from pyetcd.client.v3.watch_connection import CannotResume

log = logging.getLogger(__name__)


class Lock:
    """A distributed lock, which expires after `ttl` seconds unless it is refreshed.

    A `with` statement waits for the lock for as long as it takes, and releases it afterwards.
    """

    lock_prefix = "/locks/"

    def __init__(self, name: Text, ttl: int = 60, etcd_client: LockMethods | None = None) -> None:
        self.name = name
        self.ttl = ttl
        if etcd_client is not None:
            self.etcd_client = etcd_client
        prefix = self.lock_prefix
        self.key: Text = prefix + name if isinstance(name, str) else to_bytes(prefix) + name
        self.uuid = uuid.uuid4().bytes
        self.lease: Lease | None = None
        self._has_warned = False

    def __enter__(self) -> Self:
        self.acquire(timeout=None)
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def acquire(self, timeout: float | None = 10) -> bool:
        """Return whether the lock was acquired within `timeout` seconds. None means no limit."""
        started = time.monotonic()
        while taken_at := self._try():
            left = None if timeout is None else started + timeout - time.monotonic()
            if left is not None and left <= 0:
                return False
            try:
                self.etcd_client.watch_once(self.key, left, start_revision=taken_at + 1)
            except WatchTimedOut, RevisionCompactedError:
                pass
            except ConnectionFailedError as error:
                if not isinstance(error.__cause__, CannotResume):
                    raise
        return True

    def _try(self) -> int:
        """Acquire the lock and return 0, or return a revision at which it was taken."""
        lease = self.etcd_client.lease(self.ttl)
        try:
            is_acquired, results = self.etcd_client.transaction(
                [Create(self.key) == 0], [Put(self.key, self.uuid, lease)], [Get(self.key)]
            )
            if is_acquired:
                self.lease = lease
                return 0
        finally:
            # This also frees the lock if the transaction has succeeded without a response.
            if self.lease is not lease:
                with suppress(Etcd3Exception, RpcError):
                    lease.revoke()
        ((_, holder),) = results[0]
        if not holder.lease_id and not self._has_warned:
            self._has_warned = True
            log.warning(
                "the key %r has no lease, so its lock is taken until it is deleted", self.key
            )
        return int(holder.response_header.revision)

    def release(self) -> bool:
        """Release the lock, and return whether it was still held."""
        return self.etcd_client.transaction([Value(self.key) == self.uuid], [Delete(self.key)])[0]

    def refresh(self) -> list[etcdrpc.LeaseKeepAliveResponse]:
        """Renew the lock's lease, like `Lease.refresh`."""
        if self.lease is None:
            raise ValueError(f"the lock {self.name!r} has no lease; acquire it first")
        return self.lease.refresh()

    def is_acquired(self) -> bool:
        """Ask the cluster whether this object holds the lock."""
        return self.etcd_client.get(self.key)[0] == self.uuid


class LockMethods(KeyMethods, LeaseMethods, WatchMethods):
    def lock(self, name: Text, ttl: int = 60) -> Lock:
        """Return a lock, without acquiring it."""
        return Lock(name, ttl, self)
