"""Locks, read locks, semaphores and leaderships, which are all places in a queue of keys."""

import asyncio
import os
import socket
from collections.abc import AsyncIterator
from contextlib import nullcontext
from dataclasses import dataclass, field

from pyetcd.client.endpoints import check_wait
from pyetcd.client.errors import Closed, Unavailable
from pyetcd.client.lock_names import check_name
from pyetcd.client.v3.admission import Admission
from pyetcd.client.v3.block import async_block
from pyetcd.client.v3.candidate import Candidate, created_at
from pyetcd.client.v3.deadline import Deadline
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.lease import Lease, adopt, create, kept_alive
from pyetcd.client.v3.tenure import LeaseLost, Tenure, running
from pyetcd.client.v3.wire import Compare, id_of


@dataclass(frozen=True, slots=True)
class Lock:
    """A lock or a slot of a semaphore that this program holds, or an election that it has won.

    Attributes:
        key: The key that represents this holder. Deleting it releases the lock.
        token: A fencing token, which increases with every new holder. Pass it to the protected
            resource, so that the resource can reject writes from a previous holder.
        lease: The lease that the key is attached to.
    """

    key: str
    token: int
    lease: Lease
    _tenure: Tenure = field(default_factory=Tenure, kw_only=True, repr=False, compare=False)

    @property
    def is_held(self) -> bool:
        """Whether the client still holds the lock, as far as it knows.

        This does not contact the server. To make a write depend on the lock, use `condition`.
        """
        return self.lease.is_held and not self._tenure.is_over

    @property
    def condition(self) -> Compare:
        """A `Compare` that makes a transaction succeed only while the lock is still held."""
        return created_at(self.key, self.token)


@async_block
async def acquire(
    gateway: GatewayClient,
    name: str,
    admission: Admission,
    value: str | bytes | None,
    ttl_seconds: int,
    wait_seconds: float | None = None,
    lease: Lease | int | None = None,
) -> AsyncIterator[Lock]:
    """Hold a lock for the duration of an `async with` block, as `AsyncClient.lock` describes."""
    check_name(name)
    deadline = Deadline(
        check_wait(wait_seconds), admission.noun, name, gateway.background.leader_probe
    )
    if value is None:
        value = f"{socket.gethostname()}:{os.getpid()}"
    async with deadline.responding():
        try:
            used = await _lease_for(gateway, lease, ttl_seconds)
        except Unavailable:
            if not deadline.has_met_slow_member:
                raise
            # A balancer's single address fails over only with the next request.
            used = await _lease_for(gateway, lease, ttl_seconds)
    candidate = Candidate(
        gateway,
        name,
        admission,
        used,
        owns_lease=lease is None,
        reads_owner=wait_seconds is not None,
    )
    with nullcontext() if used is lease else kept_alive(used), used._explaining_loss():
        tenure = candidate.tenure
        try:
            with used._tenure.on_end(tenure.end), tenure.interrupting(used.id):
                async with deadline.responding():
                    await candidate.join(value, retries=not deadline.is_single_try)
                if not candidate.is_admitted:
                    async with deadline.waiting(lambda: candidate.owner):
                        await candidate.wait()
                with running(candidate.guard()):
                    yield Lock(candidate.key, candidate.token, used, _tenure=tenure)
        except LeaseLost:
            if gateway.background.is_closing and not candidate.is_admitted:
                raise Closed from None
            raise
        finally:
            was_held = await candidate.leave(waits=not deadline.has_given_up)
        if not was_held:
            raise LeaseLost(used.id)


async def _lease_for(gateway: GatewayClient, lease: Lease | int | None, ttl_seconds: int) -> Lease:
    """Return the lease for a lock. Unless that is `lease` itself, the lock must keep it alive."""
    if isinstance(lease, Lease) and lease._gateway.background is gateway.background:
        lease._renewal.origin.check()
        if not lease.is_held:
            with lease._explaining_loss():
                raise LeaseLost(lease.id)
        return lease
    request = asyncio.create_task(
        create(gateway, ttl_seconds) if lease is None else adopt(gateway, id_of(lease))
    )
    try:
        await asyncio.wait([request])
        return request.result()
    except asyncio.CancelledError:
        # Let the request fail over, or a caller with a short deadline would stay on a hung member.
        gateway.background.cleanups.start(lambda _: request, 0)
        raise


async def wait_lost(gateway: GatewayClient, held: Lock | Lease, wait_seconds: float | None) -> bool:
    """Wait until a lock or lease is no longer held, and return False after `wait_seconds`."""
    if not isinstance(held, Lock | Lease):
        raise TypeError(f"expected a Lock or a Lease, not {held!r}")
    lease = held if isinstance(held, Lease) else held.lease
    if lease._gateway.background is not gateway.background:
        raise ValueError(f"{held!r} belongs to another client; call wait_lost on that client")
    wait_seconds = check_wait(wait_seconds)
    if held.is_held:
        with running(held._tenure.wait()) as waiting:
            await asyncio.wait([waiting], timeout=wait_seconds)
    return not held.is_held
