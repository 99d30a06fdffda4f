"""The client's methods for leases whose lifetime the program manages itself."""

from dataclasses import dataclass

from pyetcd.client.errors import LeaseNotFound
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.lease import Lease, LeaseLost, keep_alive
from pyetcd.client.v3.wire import counted, decoded, id_of
from pyetcd.protocol.messages import lease as leases
from pyetcd.protocol.messages.rpc import LeaseLeasesResponse


@dataclass(frozen=True, slots=True)
class LeaseStatus:
    """The state of a lease on the server.

    Attributes:
        id: The lease ID.
        ttl_seconds: The TTL that the server granted, and that each renewal restores.
        remaining_seconds: The time until the lease expires, rounded down.
        keys: The attached keys in ascending order, if they were requested.
    """

    id: int
    ttl_seconds: int
    remaining_seconds: int
    keys: tuple[str, ...] = ()


class LeaseCalls:
    """The methods of `AsyncClient` that grant, renew, revoke and inspect leases."""

    def __init__(self, gateway: GatewayClient) -> None:
        self._gateway = gateway

    async def lease_grant(self, ttl_seconds: int) -> int:
        """Create a lease that expires unless renewed with `lease_renew`, and return its ID."""
        # Reject a TTL of 0, which callers might expect to mean "never expires".
        lease = Lease(self._gateway, counted("ttl_seconds", ttl_seconds, 1))
        await lease.grant()
        return lease.id

    async def lease_renew(self, lease: Lease | int) -> int:
        """Renew a lease and return its TTL in seconds. Raises LeaseLost if it no longer exists."""
        seconds = await keep_alive(self._gateway, id_of(lease))
        if seconds <= 0:
            raise LeaseLost(id_of(lease))
        return seconds

    async def lease_revoke(self, lease: Lease | int) -> bool:
        """Revoke a lease, which deletes its keys, and return whether it existed."""
        try:
            await self._gateway.call(
                leases.LeaseRevokeRequest(id_of(lease)), leases.LeaseRevokeResponse
            )
        except LeaseNotFound:
            return False
        return True

    async def lease_time_to_live(
        self, lease: Lease | int, *, with_keys: bool = False
    ) -> LeaseStatus | None:
        """Return the remaining time of a lease, or None if it has expired or was revoked."""
        request = leases.LeaseTimeToLiveRequest(id_of(lease), bool(with_keys))
        status = await self._gateway.call(request, leases.LeaseTimeToLiveResponse)
        if status.TTL < 0:
            return None
        keys = tuple(sorted(map(decoded, status.keys)))
        return LeaseStatus(request.ID, status.grantedTTL, status.TTL, keys)

    async def lease_list(self) -> tuple[int, ...]:
        """Return the IDs of all leases in the cluster."""
        request = leases.LeaseLeasesRequest()
        response = await self._gateway.call(request, LeaseLeasesResponse)
        return tuple(lease.ID for lease in response.leases)
