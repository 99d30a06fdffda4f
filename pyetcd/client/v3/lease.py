"""Self-renewing leases. If the program crashes, its leases expire and their keys are deleted."""

import asyncio
import logging
import secrets
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any, Final

from pyetcd.client.errors import ClientError, NotEtcd, Refused, Unavailable
from pyetcd.client.v3.block import async_block
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.kv import execute
from pyetcd.client.v3.wire import Compare, Txn, counted, integer_of, put_request
from pyetcd.system import real_time as time

log = logging.getLogger(__name__)

DEFAULT_TTL_SECONDS: Final = 10
# How long `stay_registered` waits before it recreates a lost key
_RETRY_SECONDS: Final = 1.0
# How many times a lease is renewed per TTL. The renewal interval is also the timeout per endpoint,
# so a value of four leaves time to skip two unresponsive endpoints before the lease expires.
RENEWALS_PER_TTL: Final = 4
_EXISTS: Final = "etcdserver: lease already exists"
NOT_FOUND: Final = "etcdserver: requested lease not found"


class LeaseLost(ClientError):
    """A lease expired or was revoked while in use, or a lock's key was deleted."""

    def __init__(self, lease_id: int) -> None:
        super().__init__(lease_id)
        self.lease_id = lease_id

    def __str__(self) -> str:
        return f"lease {self.lease_id:x} or its key was deleted, or no member renewed it in time"


class Lease:
    """A lease that the client keeps alive. Pass it to `put` to attach a key to it.

    Attributes:
        id: The lease ID.
        ttl_seconds: The TTL that the server granted, which may exceed the requested one.
    """

    def __init__(self, gateway: GatewayClient, ttl_seconds: int) -> None:
        # The client chooses the ID so that the grant can be retried. With `random` instead of
        # `secrets`, programs with the same seed would pick the same IDs and so share their locks.
        self.id = secrets.randbits(62) + 1
        # The requested TTL. `grant` may increase it, because the server enforces a minimum.
        self.ttl_seconds = int(counted("ttl_seconds", ttl_seconds))
        # An optional comparison that each renewal checks, for example that a lock's key still
        # exists. If the comparison fails, the lease counts as lost.
        self.condition: Compare | None = None
        # True if `revoke` failed, in which case the keys may linger until the lease expires
        self.is_left = False
        self._gateway = gateway
        # The expiry time on the monotonic clock
        self._ends_at = 0.0

    def __repr__(self) -> str:
        return f"<Lease {self.id:x} of {self.ttl_seconds} s, {'' if self.is_held else 'not '}held>"

    @property
    def is_held(self) -> bool:
        """Whether the lease was renewed within its TTL. This does not contact the server."""
        return time.monotonic() < self._ends_at

    async def grant(self) -> None:
        """Create the lease on the server."""
        asked_at = time.monotonic()
        fields = {"ID": str(self.id), "TTL": str(self.ttl_seconds)}
        try:
            answer = await self._gateway.call("lease/grant", fields, idempotent=True)
        except Refused as error:
            # _EXISTS means that an earlier attempt created the lease, but its response was lost.
            if error.message != _EXISTS:
                raise
        else:
            self.ttl_seconds = integer_of(answer, "TTL")
        self._ends_at = asked_at + self.ttl_seconds

    async def renew(self) -> None:
        """Keep the lease alive, and return once it is lost."""
        while (seconds_left := self._ends_at - time.monotonic()) > 0:
            await asyncio.sleep(min(self.ttl_seconds / RENEWALS_PER_TTL, seconds_left))
            asked_at = time.monotonic()
            try:
                async with asyncio.timeout(self._ends_at - asked_at):
                    seconds = await self._renew_once()
            except (ClientError, TimeoutError):
                continue  # The next renewal may still succeed before the lease expires.
            self._ends_at = asked_at + seconds

    async def _renew_once(self) -> int:
        """Renew the lease and return its TTL, or 0 if the lease is gone or `condition` fails."""
        limit = self.ttl_seconds / RENEWALS_PER_TTL
        if self.condition is not None:
            with suppress(Refused):  # Skip the check if the user is not allowed to read the key.
                txn = Txn([self.condition], [])
                result = await execute(self._gateway, txn, timeout_seconds=limit)
                # Ignore a failure if releasing the lock has cleared `condition` in the meantime.
                if not result.succeeded and self.condition is not None:
                    return 0
        return await keep_alive(self._gateway, self.id, limit)

    async def revoke(self) -> bool:
        """Revoke the lease, which deletes its keys. Return False if it was already lost.

        If no member responds, the lease expires after its TTL.
        """
        seconds_left = self._ends_at - time.monotonic()
        self._ends_at = 0.0
        fields = {"ID": str(self.id)}
        try:
            async with asyncio.timeout(seconds_left):
                try:
                    await self._gateway.call("lease/revoke", fields)
                except Refused as error:
                    if error.message == NOT_FOUND:
                        return False
                    raise
                except Unavailable:
                    # Retry. "Not found" is now harmless: the first attempt may have succeeded.
                    await self._gateway.call("lease/revoke", fields, idempotent=True)
        except (ClientError, TimeoutError) as error:
            self.is_left = seconds_left > 0 and str(error) != NOT_FOUND
            if self.is_left:
                text = "lease %x was not revoked, so its keys and locks stay for up to %d s: %s"
                log.warning(text, self.id, self.ttl_seconds, str(error) or "no response")
        return seconds_left > 0


async def keep_alive(gateway: GatewayClient, lease_id: int, timeout_seconds: float = 0) -> int:
    """Renew a lease once. Return its TTL in seconds, or 0 if the lease no longer exists."""
    answer = await gateway.call(
        "lease/keepalive", {"ID": str(lease_id)}, idempotent=True, timeout_seconds=timeout_seconds
    )
    result = answer.get("result")
    if not isinstance(result, dict):
        raise NotEtcd
    return integer_of(result, "TTL")


@async_block
async def hold(gateway: GatewayClient, ttl_seconds: int) -> AsyncIterator[Lease]:
    """Grant a lease and keep it alive for the duration of an `async with` block.

    If the lease is lost, the block is cancelled and LeaseLost is raised.
    """
    lease = Lease(gateway, ttl_seconds)
    await lease.grant()
    user = asyncio.current_task()
    assert user is not None, "no task"
    cancellations = user.cancelling()
    renewal = asyncio.create_task(_renew(lease, user))
    try:
        yield lease
    except BaseException as error:
        is_canceled = isinstance(error, asyncio.CancelledError)
        # Raise LeaseLost only if the renewal task alone cancelled this task, so that other
        # cancellations still propagate. `asyncio.timeout` makes the same check.
        if renewal.done() and user.uncancel() <= cancellations and is_canceled:
            raise LeaseLost(lease.id) from None
        raise
    finally:
        renewal.cancel()
        was_held = await lease.revoke()
    if not was_held:
        raise LeaseLost(lease.id)


async def _renew(lease: Lease, user: asyncio.Task[Any]) -> None:
    await lease.renew()
    user.cancel()


async def stay_registered(
    gateway: GatewayClient,
    key: str,
    value: str | bytes,
    ttl_seconds: int,
    registered: asyncio.Future[None],
) -> None:
    """Put a key with a lease, and recreate the key whenever it is lost. Runs until cancelled.

    `registered` receives the outcome of the first attempt, which is not retried if it fails.
    """
    while True:
        try:
            async with hold(gateway, ttl_seconds) as lease:
                await gateway.call("kv/put", put_request(key, value, lease), idempotent=True)
                lease.condition = Compare(key, "version", ">", 0)
                if not registered.done():
                    registered.set_result(None)
                await asyncio.Event().wait()
        except Exception as error:
            # Forward any error from the first attempt, even a TypeError, or `register` would hang.
            if not registered.done():
                registered.set_exception(error)
                return
            log.warning("%s is no longer registered; registering it again: %s", key, error)
            await asyncio.sleep(_RETRY_SECONDS)
