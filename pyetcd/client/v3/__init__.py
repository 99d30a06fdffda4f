"""Clients for the v3 API of pyetcd and of etcd 3.4 or later.

`AsyncClient` is for asyncio, and `Client` offers the same methods as blocking calls. Both use the
JSON gateway on the client port, so they need no gRPC library.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pyetcd.client.v3.admin import Member, Permission, Status
    from pyetcd.client.v3.blocking import Client
    from pyetcd.client.v3.client import AsyncClient
    from pyetcd.client.v3.lease import Lease, LeaseLost
    from pyetcd.client.v3.lock import Lock
    from pyetcd.client.v3.mapping import LiveMapping
    from pyetcd.client.v3.past import Change, Reverted
    from pyetcd.client.v3.watch import Compacted
    from pyetcd.client.v3.wire import Compare, Delete, Event, Get, KeyValue, Listing, Put, TxnResult

__all__ = [
    "Client",
    "AsyncClient",
    "KeyValue",
    "Listing",
    "Event",
    "Change",
    "Reverted",
    "Compare",
    "Get",
    "Put",
    "Delete",
    "TxnResult",
    "Lease",
    "Lock",
    "LiveMapping",
    "Member",
    "Status",
    "Permission",
    "LeaseLost",
    "Compacted",
]

# Name -> its module, which is imported on first use, because pyetcdctl starts faster without it.
_MODULES: Final = {
    **dict.fromkeys(("Member", "Permission", "Status"), "admin"),
    "Client": "blocking",
    "AsyncClient": "client",
    **dict.fromkeys(("Lease", "LeaseLost"), "lease"),
    "Lock": "lock",
    "LiveMapping": "mapping",
    **dict.fromkeys(("Change", "Reverted"), "past"),
    "Compacted": "watch",
    **dict.fromkeys(
        ("Compare", "Delete", "Event", "Get", "KeyValue", "Listing", "Put", "TxnResult"), "wire"
    ),
}


def __getattr__(name: str) -> object:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
