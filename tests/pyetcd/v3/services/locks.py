"""Calls the Lock service of a simulated cluster."""

from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.lock import LockRequest
from pyetcd.protocol.messages.rpc import RangeRequest
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client, RecordedCall


def start(servers: int = 1, **options: int) -> tuple[SimulatedCluster, Client]:
    """Start a cluster with the leases 1 to 4."""
    cluster = SimulatedCluster(servers, **options)
    client = Client(cluster, cluster.leader)
    for lease_id in range(1, 5):
        client.ask("Lease.LeaseGrant", LeaseGrantRequest(1000, lease_id))
    return cluster, client


def lock(cluster: SimulatedCluster, client: Client, lease_id: int) -> RecordedCall:
    call = client.begin("Lock.Lock", LockRequest(b"l", lease_id))
    cluster.run(0.1)
    return call


def keys(client: Client) -> list[bytes]:
    """Return the keys of the lock."""
    return [kv.key for kv in client.ask("KV.Range", RangeRequest(b"l/", b"l0")).kvs]
