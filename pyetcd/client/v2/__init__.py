"""An asyncio client for etcd's v2 API.

`Client` reads and writes keys, and manages members and users. `Watcher`, `Lock` and `Election` are
built on top of it.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Final

from pyetcd.client.errors import (
    Attempt,
    BadSetting,
    ClientError,
    Closed,
    NoEndpoints,
    NotEtcd,
    Refused,
    Unavailable,
)
from pyetcd.client.v2.client import DEFAULT_ENDPOINTS, Client
from pyetcd.client.v2.wire import Event, Member, Node, Role, User

if TYPE_CHECKING:
    from pyetcd.client.tls import tls_context
    from pyetcd.client.v2.election import Election
    from pyetcd.client.v2.lock import Lock, LockLost
    from pyetcd.client.v2.srv import discover
    from pyetcd.client.v2.watch import Watcher

__all__ = [
    "Client",
    "Watcher",
    "Lock",
    "Election",
    "Event",
    "Node",
    "Member",
    "User",
    "Role",
    "ClientError",
    "Unavailable",
    "Attempt",
    "Refused",
    "Closed",
    "NotEtcd",
    "NoEndpoints",
    "BadSetting",
    "LockLost",
    "DEFAULT_ENDPOINTS",
    "discover",
    "tls_context",
]

# Maps each name to its module, which is imported on first use so that pyetcdctl starts faster.
_MODULES: Final = {
    "tls_context": "pyetcd.client.tls",
    "Election": "pyetcd.client.v2.election",
    **dict.fromkeys(("Lock", "LockLost"), "pyetcd.client.v2.lock"),
    "discover": "pyetcd.client.v2.srv",
    "Watcher": "pyetcd.client.v2.watch",
}


def __getattr__(name: str) -> object:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_MODULES[name]), name)
