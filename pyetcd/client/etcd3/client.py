"""`Etcd3Client`, and the other names that programs import from `etcd3.client`."""

from collections.abc import Iterable

from pyetcd.client.etcd3.connection import File, url_of
from pyetcd.client.etcd3.endpoint import Endpoint, SecureCredentials
from pyetcd.client.etcd3.keys import KVMetadata
from pyetcd.client.etcd3.locks import LockMethods
from pyetcd.client.etcd3.members import Alarm, ClusterMethods, Status
from pyetcd.client.etcd3.transactions import Transactions

__all__ = [
    "Etcd3Client",
    "client",
    "MultiEndpointEtcd3Client",
    "Endpoint",
    "KVMetadata",
    "Status",
    "Alarm",
    "Transactions",
]


class Etcd3Client(LockMethods, ClusterMethods):
    """A blocking, thread-safe client with the methods of python-etcd3. `client` is an alias."""

    @staticmethod
    def get_secure_creds(
        ca_cert: File, cert_key: File = None, cert_cert: File = None
    ) -> SecureCredentials:
        """Return the `creds` of an `Endpoint`."""
        return SecureCredentials(ca_cert, cert_key, cert_cert)


class MultiEndpointEtcd3Client(Etcd3Client):
    """A client of several `Endpoint` objects. It always fails over, whatever `failover` says."""

    def __init__(
        self,
        endpoints: Iterable[Endpoint],
        timeout: float | None = None,
        user: str | None = None,
        password: str | None = None,
        failover: bool = False,
        *,
        reconnect_seconds: float | None = None,
    ) -> None:
        self.endpoints = {endpoint.netloc: endpoint for endpoint in endpoints}
        self.failover = failover
        members = self.endpoints.values()
        credentials = {member.credentials for member in members if member.secure}
        if len(credentials) > 1:
            raise ValueError("the endpoints have different creds; pass the same files for all")
        files = next(iter(credentials), None) or SecureCredentials(None)
        super().__init__(
            [url_of(member.protocol, member.host, member.port) for member in members],
            **files._asdict(),
            timeout=timeout,
            user=user,
            password=password,
            reconnect_seconds=reconnect_seconds,
        )


client = Etcd3Client
