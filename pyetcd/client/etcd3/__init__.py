"""The API of python-etcd3 0.12 and its master branch, on top of `pyetcd.client.Client`.

Replace `import etcd3` with `from pyetcd.client import etcd3`. Names and modules follow
python-etcd3's, since programs use them, as in `etcd3.events.PutEvent`. `Etcd3Client` inherits its
methods from `keys`, `watch`, `leases`, `locks` and `members`, which all build on `connection`.
"""

from pyetcd.client.etcd3 import (
    etcdrpc,
    events,
    exceptions,
    leases,
    locks,
    members,
    transactions,
    utils,
    watch,
)
from pyetcd.client.etcd3.client import Endpoint, Etcd3Client, MultiEndpointEtcd3Client, client
from pyetcd.client.etcd3.exceptions import Etcd3Exception
from pyetcd.client.etcd3.leases import Lease
from pyetcd.client.etcd3.locks import Lock
from pyetcd.client.etcd3.members import Member
from pyetcd.client.etcd3.transactions import Transactions

__version__ = "0.12.0"
__all__ = [
    "client",
    "Etcd3Client",
    "MultiEndpointEtcd3Client",
    "Endpoint",
    "Transactions",
    "Lease",
    "Lock",
    "Member",
    "Etcd3Exception",
    "etcdrpc",
    "events",
    "exceptions",
    "leases",
    "locks",
    "members",
    "transactions",
    "utils",
    "watch",
]
