"""Self-renewing leases. If the program crashes, its leases expire and their keys are deleted."""

import asyncio
import logging
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

from pyetcd.base.system import real_time as time
from pyetcd.client.cleanup import MIN_WAIT_SECONDS, Cleanup
from pyetcd.client.errors import ClientError, LeaseNotFound, Refused
from pyetcd.client.renewal import DENIED, Renewal
from pyetcd.client.v3.block import async_block
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.startup import denies_access
from pyetcd.client.v3.tenure import LeaseLost as LeaseLost
from pyetcd.client.v3.tenure import Tenure, running
from pyetcd.client.v3.wire import counted
from pyetcd.protocol.messages.lease import (
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
)
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, LeaseKeepAliveResponse
from pyetcd.protocol.v3_errors import LEASE_EXISTS

log = logging.getLogger(__name__)

DEFAULT_TTL_SECONDS: Final = 10

# The first bits of an ID say whether the client is going to keep the lease alive, which a test's
# server must know before the first renewal.
_KEPT: Final = 2
_RANDOM_BITS: Final = 61

# The leases that this process is keeping alive, and their event loops
_kept: Final[dict[Lease, asyncio.AbstractEventLoop]] = {}


class Lease:
    """A lease that the client keeps alive. Pass it to `put` to attach a key to it.

    The client calls `grant`, `renew` and `revoke` itself. To end a lease, leave its block.

    Attributes:
        id: The lease ID.
        ttl_seconds: The TTL that the server granted, which may exceed the requested one.
    """

    def __init__(self, gateway: GatewayClient, ttl_seconds: int, *, is_kept: bool = False) -> None:
        # The client chooses the ID so that the grant can be retried. With `random` instead of
        # `secrets`, programs with the same seed would pick the same IDs and so share their locks.
        self.id = secrets.randbits(_RANDOM_BITS) + (_KEPT << _RANDOM_BITS if is_kept else 1)
        # The requested TTL. `grant` may increase it, because the server enforces a minimum.
        self.ttl_seconds = counted("ttl_seconds", ttl_seconds)
        # True if a cleanup did not finish while its caller waited, so that keys may linger
        self.is_left = False
        self._gateway = gateway
        self._renewal = Renewal()
        self._tenure = Tenure()
        # Whether the lease had certainly ended before the client revoked it
        self._was_missing = False
        # How long a cleanup is worth waiting for after the lease is lost
        self._grace_seconds = MIN_WAIT_SECONDS
        # Why a renewal has been denied since the last one that succeeded, or ""
        self._denial = ""
        # See `hold`.
        self._on_overdue: Callable[[], None] | None = None

    def __repr__(self) -> str:
        return f"<Lease {self.id:x} of {self.ttl_seconds} s, {'' if self.is_held else 'not '}held>"

    @property
    def is_held(self) -> bool:
        """Whether the lease was renewed within its TTL. This does not contact the server."""
        return self._renewal.seconds_left > 0

    async def grant(self) -> None:
        """Create the lease on the server."""
        asked_at = time.monotonic()
        request = LeaseGrantRequest(self.ttl_seconds, self.id)
        try:
            granted = await self._gateway.call(request, LeaseGrantResponse, idempotent=True)
        except Refused as error:
            # If the lease exists, an earlier attempt has created it, but its response was lost.
            if error.message != LEASE_EXISTS[1]:
                raise
        else:
            # A slow grant reports only the time that is left.
            self.ttl_seconds = max(self.ttl_seconds, granted.TTL)
        self._renewal.start(asked_at, self.ttl_seconds)

    async def renew(self) -> None:
        """Keep the lease alive, and return once it is lost."""
        renewals, renew = self._gateway.background.renewals, self._renew_once
        try:
            while True:
                await self._renewal.run(renewals, renew, partial(renew, is_background=True))
                if self._on_overdue is None or self._renewal.is_gone or self._tenure.is_over:
                    break
                if not self._denial:  # That has been logged, and is not an outage.
                    self._on_overdue()
                await self._renewal.revive(renewals, renew)
        except Exception:
            self._end()
            raise
        self._end()

    async def revoke(self) -> bool:
        """Revoke the lease, which deletes its keys. Return False if it was already lost.

        If no member responds, this returns anyway, and the client keeps trying until it is closed.
        """
        return await self._clean_up(self._send_revocation, ends_lease=True)

    async def _make_fresh(self) -> None:
        await self._renewal.make_fresh(self._gateway.background.renewals, self._renew_once)

    async def _renew_once(self, url: str, seconds: float, *, is_background: bool = False) -> int:
        try:
            ttl_seconds = await keep_alive(
                self._gateway, self.id, url, seconds, is_background=is_background
            )
        except ClientError as error:
            if denies_access(error):
                if not self._denial:
                    log.warning(DENIED, f"lease {self.id:x}", error)
                self._denial = str(error)
            raise
        if ttl_seconds:
            self._denial = ""
        return ttl_seconds

    @contextmanager
    def _explaining_loss(self) -> Iterator[None]:
        """Add any denial of the renewals to a LeaseLost that the block raises for this lease."""
        try:
            yield
        except LeaseLost as error:
            if error.lease_id == self.id:
                error._denial = self._denial
            raise

    def _end(self) -> None:
        self._renewal.stop()
        self._tenure.end()

    async def _clean_up(
        self,
        work: Callable[[Cleanup], Awaitable[object]],
        *,
        ends_lease: bool,
        is_urgent: bool = False,
        waits: bool = True,
    ) -> bool:
        """Start a cleanup of the lease or of one of its keys, and wait for it within reason.

        If `is_urgent` is true, the wait is brief. Returns False if the lease has been lost.
        """
        if self._renewal.origin.is_inherited:
            return False
        was_held = self.is_held
        # There is no point in waiting longer than the lease would take to expire.
        wait_seconds = max(self._renewal.seconds_left, self._grace_seconds)
        if ends_lease:
            self._end()

        def report(error: Exception) -> None:
            self.is_left = was_held
            if was_held and ends_lease:
                text = "lease %x was not revoked, so its keys and locks stay for up to %d s: %s"
                log.warning(text, self.id, self.ttl_seconds, error)
            elif was_held:
                log.warning("a lock on lease %x has not been released: %s", self.id, error)

        cleanup = self._gateway.background.cleanups.start(work, wait_seconds, report)
        if waits:
            await (cleanup.wait_briefly() if is_urgent else cleanup.wait())
        return was_held and not self._was_missing

    async def _send_revocation(self, cleanup: Cleanup) -> None:
        async def request(is_retry: bool) -> None:
            try:
                await self._gateway.call(
                    LeaseRevokeRequest(self.id), LeaseRevokeResponse, idempotent=is_retry
                )
            except LeaseNotFound:
                self._was_missing = not is_retry

        await cleanup.send(request)


async def keep_alive(
    gateway: GatewayClient,
    lease_id: int,
    endpoint: str = "",
    timeout_seconds: float = 0,
    *,
    is_background: bool = False,
) -> int:
    """Renew a lease once. Return its TTL in seconds, or 0 if the lease no longer exists."""
    response = await gateway.call(
        LeaseKeepAliveRequest(lease_id),
        LeaseKeepAliveResponse,
        endpoint=endpoint,
        timeout_seconds=timeout_seconds,
        is_background=is_background,
    )
    return response.TTL


def is_id_of_kept_lease(lease_id: int) -> bool:
    """Return whether a client asks for this ID for a lease that it renews in the background."""
    return lease_id >> _RANDOM_BITS == _KEPT


async def create(gateway: GatewayClient, ttl_seconds: int) -> Lease:
    """Grant a lease, and return it with at least half of its TTL left if the cluster allows."""
    lease = await _grant_fresh(gateway, ttl_seconds)
    if not lease.is_held:  # It has expired while the response to its grant was delayed.
        lease = await _grant_fresh(gateway, ttl_seconds)
    if not lease.is_held:
        raise LeaseLost(lease.id)
    return lease


async def _grant_fresh(gateway: GatewayClient, ttl_seconds: int) -> Lease:
    lease = Lease(gateway, ttl_seconds, is_kept=True)
    await lease.grant()
    await lease._make_fresh()
    return lease


async def adopt(gateway: GatewayClient, lease_id: int) -> Lease:
    """Renew an existing lease, and return a `Lease` for it. Raises LeaseLost if it is gone."""
    asked_at = time.monotonic()
    lease = Lease(gateway, await keep_alive(gateway, lease_id))
    lease.id = lease_id
    lease._renewal.start(asked_at, lease.ttl_seconds)
    await lease._make_fresh()
    if not lease.is_held:
        error = LeaseLost(lease_id)
        error.add_note(f"no lease has the ID {lease_id}; to set a TTL, pass ttl_seconds instead")
        raise error
    return lease


@contextmanager
def kept_alive(lease: Lease) -> Iterator[None]:
    """Renew a lease in the background during the block. Afterwards, it is no longer held."""
    _kept[lease] = asyncio.get_running_loop()
    try:
        with running(lease.renew()):
            yield
    finally:
        del _kept[lease]
        lease._end()


@async_block
async def hold(
    gateway: GatewayClient, ttl_seconds: int, *, on_overdue: Callable[[], None] | None = None
) -> AsyncIterator[Lease]:
    """Grant a lease and keep it alive for the duration of an `async with` block.

    If the lease is lost, the block is cancelled and LeaseLost is raised. A lease that is not
    renewed within its TTL counts as lost, although the cluster may have kept it. With `on_overdue`,
    that function is called instead, and the renewals continue until a member says that it is gone.
    """
    lease = await create(gateway, ttl_seconds)
    lease._on_overdue = on_overdue
    with kept_alive(lease), lease._explaining_loss():
        try:
            with lease._tenure.interrupting(lease.id):
                yield lease
        finally:
            was_held = await lease.revoke()
        if not was_held:
            raise LeaseLost(lease.id)


def give_up_all(gateway: GatewayClient) -> None:
    """Treat a client's leases as lost, which interrupts their blocks and releases their locks."""
    for lease in [*_kept]:
        if lease._gateway.background is gateway.background and lease.is_held:
            lease._end()


def report_expired(lease_ids: Collection[int]) -> None:
    """Tell this process's clients that leases have expired. Any thread can call this.

    The test fixtures use it when they advance the server's clock, which a client that is cut off
    cannot notice. Since that client cannot clean up either, it does not wait for its cleanups.
    """
    for lease, loop in _kept.copy().items():
        if lease.id in lease_ids:
            lease._grace_seconds = 0
            lease._renewal.stop()
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(lease._tenure.end)
