"""One place in the queue of a lock: joining, waiting, holding and leaving.

The keys are those of etcd's Go package `concurrency`: NAME/LEASE_ID, matched by prefix, so a
candidate for the lock `a` also waits for candidates for `a/b`. A candidate whose key is deleted or
recreated loses its place, even if it already held the lock.

Every candidate has a key of its own, so a delayed request of one can never affect another.
"""

import asyncio
import logging
import secrets
from contextlib import nullcontext, suppress
from typing import Final

from pyetcd.client.cleanup import Cleanup
from pyetcd.client.errors import ClientError, LeaseNotFound, Refused, Unavailable
from pyetcd.client.renewal import RENEWALS_PER_TTL
from pyetcd.client.v3.admission import Admission, explain_foreign_key
from pyetcd.client.v3.deletion import watch_for_deletion
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.kv import execute
from pyetcd.client.v3.lease import Lease
from pyetcd.client.v3.queue_view import WATCH_RETRY_SECONDS, wait_for_slot
from pyetcd.client.v3.tenure import LeaseLost, Tenure, first_of, running
from pyetcd.client.v3.wire import Compare, Delete, Get, KeyValue, Put, Txn, TxnResult
from pyetcd.protocol.messages.lease import LeaseTimeToLiveRequest, LeaseTimeToLiveResponse

log = logging.getLogger(__name__)

# How long a candidate waits behind a key before it checks whether that is a candidate at all
_PATIENCE_SECONDS: Final = 1.0
# How long a lock is held before its holder starts to watch the key. Most are released sooner.
_UNWATCHED_SECONDS: Final = 0.25
# The first interval at which the client looks for a key that has reappeared after its cleanup
_SWEEP_SECONDS: Final = 0.25


class Candidate:
    """A program's key in the queue of one lock."""

    def __init__(
        self,
        gateway: GatewayClient,
        name: str,
        admission: Admission,
        lease: Lease,
        *,
        owns_lease: bool,
        reads_owner: bool = False,
    ) -> None:
        """Prepare a candidate. If `owns_lease` is true, `leave` also revokes the lease."""
        self._gateway = gateway
        self._name = name
        self._admission = admission
        self._lease = lease
        self._owns_lease = owns_lease
        suffix = "" if owns_lease else f"-{secrets.randbits(64):x}"
        self.key = f"{name}/{admission.tag}{lease.id:x}{suffix}"
        # The create revision of the key, or 0 until it is known
        self.token = 0
        self.tenure = Tenure()
        self.is_admitted = False
        # With `reads_owner`, the oldest key at the last read of the queue
        self.owner: KeyValue | None = None
        self._reads_owner = reads_owner
        self._creation: asyncio.Task[None] | None = None
        # The keys that were in the way at the last read of the queue, and that read's revision
        self._blockers: list[KeyValue] = []
        self._revision = 0
        self._was_lost = False
        # The keys in the way whose lease has been looked up
        self._inspected: set[str] = set()
        # Whether a request that creates the key may still be on its way
        self._is_in_doubt = False

    async def join(self, value: str | bytes, *, retries: bool) -> None:
        """Create the key, and read the queue. Raises LeaseLost if the lease no longer exists.

        If `retries` is true, the read is repeated until a member responds.
        """
        # Cancelling the caller must not abandon the request, or the cleanup could overtake it.
        self._creation = asyncio.create_task(self._create(value))
        await asyncio.wait([self._creation])
        self._creation.result()
        await (self._gateway.until_answered(self._read_queue) if retries else self._read_queue())

    async def _create(self, value: str | bytes) -> None:
        txn = Txn([created_at(self.key, 0)], [Put(self.key, value, self._lease)], [Get(self.key)])
        try:
            try:
                result = await execute(self._gateway, txn)
            except Unavailable as error:
                if not error.maybe_done:
                    raise
                self._is_in_doubt = True
                result = await execute(self._gateway, txn, idempotent=True)
        except LeaseNotFound:
            raise LeaseLost(self._lease.id) from None
        # The key already exists if the response to an earlier attempt was lost.
        existing = next(iter(result.found), None)
        self.token = result.revision if existing is None else existing.create_revision

    async def wait(self) -> None:
        """Wait until the candidate is admitted. Raises LeaseLost if it loses its place."""
        while not self.is_admitted:
            with running(self._warn_of_foreign_keys()):
                await self._wait_for_blockers()
            await self._gateway.until_answered(self._read_queue)

    async def _wait_for_blockers(self) -> None:
        if (limit := len(self._blockers)) == 1:
            # Watching only the nearest key in the way makes a release wake only one waiter.
            await self._wait_for_deletion(self._blockers[0], self._revision)
        else:
            own = KeyValue(self.key, create_revision=self.token)
            await wait_for_slot(self._gateway, self._name, limit, own, self._check_seconds)

    async def _warn_of_foreign_keys(self) -> None:
        for key in [kv.key for kv in self._blockers if explain_foreign_key(self._name, kv)]:
            while key not in self._inspected:
                await asyncio.sleep(_PATIENCE_SECONDS)
                # The queue is read without values, and etcd 3.7 then omits the leases too.
                with suppress(ClientError):
                    kv = (await execute(self._gateway, Txn([], [Get(key)]))).found[0]
                    self._inspected.add(key)
                    if kv is not None and (reason := explain_foreign_key(self._name, kv)):
                        noun = self._admission.noun
                        log.warning("waiting for the %s %s: %s", noun, self._name, reason)

    async def guard(self) -> None:
        """End the tenure when the key is deleted."""
        own = KeyValue(self.key, create_revision=self.token)
        while True:
            await asyncio.sleep(_UNWATCHED_SECONDS)
            try:
                result = await self._check()
                if not result.succeeded:
                    self.tenure.end()
                    return
                await self._wait_for_deletion(own, result.revision)
            except ClientError:
                # The user may no longer read the key, or a proxy does not allow watches.
                await asyncio.sleep(self._check_seconds)

    async def leave(self, *, waits: bool = True) -> bool:
        """Give up the place or the lock. Return False if it had been lost.

        Without `waits`, the key is removed only in the background.
        """
        self._was_lost = self.tenure.is_over
        # End the tenure first, because the next holder may start before our response arrives.
        self.tenure.end()
        had_lease = await self._lease._clean_up(
            self._remove, ends_lease=self._owns_lease, is_urgent=not self.is_admitted, waits=waits
        )
        return had_lease and not self._was_lost

    @property
    def _check_seconds(self) -> float:
        return self._lease.ttl_seconds / RENEWALS_PER_TTL

    async def _read_queue(self) -> None:
        # Read the others in the transaction that checks our key, because our place in the queue is
        # only valid while the key exists.
        reads = self._admission.reads(self._name, self.token)
        if self._reads_owner:
            reads.append(Get(f"{self._name}/", prefix=True, limit=1, sort_by="create_revision"))
        result = await execute(self._gateway, Txn([created_at(self.key, self.token)], reads))
        if not result.succeeded or not self._lease.is_held:
            raise LeaseLost(self._lease.id)
        listings = [*result.listings]
        if self._reads_owner:
            self.owner = listings.pop().kvs[0]
        self._blockers, self._revision = self._admission.blockers(listings), result.revision
        self.is_admitted = not self._blockers

    async def _check(self, *conditions: Compare) -> TxnResult:
        """Test whether our key exists and `conditions` hold. Retries through outages."""
        txn = Txn([created_at(self.key, self.token), *conditions], [])
        return await self._gateway.until_answered(lambda: execute(self._gateway, txn))

    async def _wait_for_deletion(self, kv: KeyValue, revision: int) -> None:
        """Return when our key or `kv` may have been deleted after `revision`."""
        if self.is_admitted and self._gateway.is_multiplexed:
            await self._watch(kv.key, revision)
            return

        async def watch() -> None:
            # Through the gateway, each watch takes a connection, so only some holders get one.
            async with (
                self._gateway.background.holder_watches if self.is_admitted else nullcontext()
            ):
                await self._watch(kv.key, revision)

        # This stands in for a holder's missing watch, and notices the deletion of a waiter's key.
        async def poll() -> None:
            while True:
                await asyncio.sleep(self._check_seconds)
                if not (await self._check(created_at(kv.key, kv.create_revision))).succeeded:
                    return

        await first_of(watch(), poll())

    async def _watch(self, key: str, revision: int) -> None:
        try:
            is_deleted = await watch_for_deletion(
                self._gateway, key, revision, is_own=self.is_admitted
            )
            if is_deleted and key == self.key:
                self.tenure.end()
        except Unavailable:
            await asyncio.sleep(WATCH_RETRY_SECONDS)

    async def _remove(self, cleanup: Cleanup) -> None:
        """Delete the key and, if it is ours, the lease."""
        if self._creation is not None:
            if self._owns_lease:
                self._creation.cancel()  # Once the lease is revoked, the request can only fail.
            await asyncio.gather(self._creation, return_exceptions=True)
        if not self._owns_lease:
            # The blocking client leaves as soon as a lock is lost, while its program may still put.
            if self._is_in_doubt or self._was_lost:
                self._gateway.background.cleanups.start(self._sweep, 0)
            await cleanup.send(self._delete)
            return
        # Revoking is not enough for a holder, whose `put` may have detached the key from the lease.
        if self.is_admitted:
            with suppress(Refused):
                await cleanup.send(self._delete)
        await self._lease._send_revocation(cleanup)

    async def _delete(self, is_retry: bool) -> None:
        # Delete the key even if it was recreated, as by a leader's `put` just after a loss.
        is_ours = [created_at(self.key, self.token)] if self.token else []
        txn = Txn(is_ours, [Delete(self.key)], [Delete(self.key)])
        result = await execute(self._gateway, txn, idempotent=is_retry)
        if not result.succeeded and not is_retry:
            self._was_lost = True

    async def _sweep(self, cleanup: Cleanup) -> None:
        """Delete the key whenever it reappears, for as long as the lease exists.

        A paused member can execute a delayed request at any time, but that gets ever less likely.
        """
        gateway, seconds = self._gateway, _SWEEP_SECONDS
        removal = Txn([], [Delete(self.key)])
        lookup = Txn([created_at(self.key, 0)], [])
        lease = LeaseTimeToLiveRequest(self._lease.id)
        while True:
            await asyncio.sleep(seconds)
            seconds *= 1.2
            if not (await cleanup.send(lambda _: execute(gateway, lookup))).succeeded:
                await cleanup.send(lambda _: execute(gateway, removal, idempotent=True))
            if (await gateway.read(lease, LeaseTimeToLiveResponse)).TTL < 0:
                return


def created_at(key: str, revision: int) -> Compare:
    """Return a comparison of a key's create revision. 0 matches a key that does not exist."""
    return Compare(key, "create_revision", "==", revision)
