"""Leases, which the program has to refresh itself."""

import operator
from collections.abc import Iterator

from pyetcd.client.etcd3 import etcdrpc
from pyetcd.client.etcd3.connection import Connection
from pyetcd.protocol.messages import lease, rpc


class Lease:
    """A lease with its `id`, and the `ttl` in seconds that the server granted."""

    def __init__(self, lease_id: int, ttl: int, etcd_client: LeaseMethods) -> None:
        self.id = lease_id
        self.ttl = ttl
        self.etcd_client = etcd_client

    def revoke(self) -> None:
        """Revoke the lease, which deletes its keys."""
        self.etcd_client.revoke_lease(self.id)

    def refresh(self) -> list[etcdrpc.LeaseKeepAliveResponse]:
        """Renew the lease. The only response has a `TTL` of 0 if the lease no longer exists."""
        return list(self.etcd_client.refresh_lease(self.id))

    @property
    def remaining_ttl(self) -> int:
        """The seconds until the lease expires, or -1 if it no longer exists."""
        return self.etcd_client.get_lease_info(self.id).TTL

    @property
    def granted_ttl(self) -> int:
        """The seconds that each renewal grants, or 0 if the lease no longer exists."""
        return self.etcd_client.get_lease_info(self.id).grantedTTL

    @property
    def keys(self) -> list[bytes]:
        """The keys that are attached to the lease."""
        return self.etcd_client.get_lease_info(self.id).keys


class LeaseMethods(Connection):
    def lease(self, ttl: int, lease_id: int | None = None) -> Lease:
        """Create a lease that expires after `ttl` seconds, unless it is refreshed."""
        request = lease.LeaseGrantRequest(operator.index(ttl), operator.index(lease_id or 0))
        # If the server chooses the ID, a repeated request only leaves an unused lease behind.
        granted = self._call(request, lease.LeaseGrantResponse, idempotent=not lease_id)
        return Lease(granted.ID, granted.TTL, self)

    def revoke_lease(self, lease_id: int) -> None:
        """Revoke a lease, which deletes its keys."""
        self._call(lease.LeaseRevokeRequest(operator.index(lease_id)), lease.LeaseRevokeResponse)

    def refresh_lease(self, lease_id: int) -> Iterator[etcdrpc.LeaseKeepAliveResponse]:
        """Renew a lease, and yield the response. Nothing is sent until the iteration starts."""
        request = rpc.LeaseKeepAliveRequest(operator.index(lease_id))
        response = self._call(request, rpc.LeaseKeepAliveResponse)
        yield etcdrpc.LeaseKeepAliveResponse(response)

    def get_lease_info(self, lease_id: int) -> etcdrpc.LeaseTimeToLiveResponse:
        """Return the remaining time of a lease, and its keys."""
        request = lease.LeaseTimeToLiveRequest(operator.index(lease_id), keys=True)
        response = self._call(request, lease.LeaseTimeToLiveResponse)
        return etcdrpc.LeaseTimeToLiveResponse(response)
