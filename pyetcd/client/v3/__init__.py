"""Clients for the v3 API of pyetcd and of etcd 3.4 or later.

`AsyncClient` is for asyncio, and `Client` offers the same methods as blocking calls. Both speak
gRPC through `pyetcd.client.grpc`, and fall back to the JSON gateway.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pyetcd.client.v3.admin import Alarm, Member, Permission, Status
    from pyetcd.client.v3.blocking import Client
    from pyetcd.client.v3.client import AsyncClient
    from pyetcd.client.v3.leader_job import AsyncLeaderJob, LeaderJob
    from pyetcd.client.v3.lease import Lease, LeaseLost
    from pyetcd.client.v3.lease_calls import LeaseStatus
    from pyetcd.client.v3.lock import Lock
    from pyetcd.client.v3.mapping import AsyncMapping, BlockingMapping, LiveMapping
    from pyetcd.client.v3.past import Change, Reverted
    from pyetcd.client.v3.settings.last_good import InvalidSettings
    from pyetcd.client.v3.settings.live import AsyncSettings, BlockingSettings, LiveSettings
    from pyetcd.client.v3.stm import AsyncStm, ConditionFailed, Stm
    from pyetcd.client.v3.watch import AsyncWatch, Batch, Compacted, Watch
    from pyetcd.client.v3.wire import (
        Compare,
        Delete,
        Event,
        Get,
        KeyValue,
        Listing,
        Put,
        RangeOptions,
        Txn,
        TxnResult,
    )

__all__ = [
    "Client",
    "AsyncClient",
    "KeyValue",
    "Listing",
    "RangeOptions",
    "Watch",
    "AsyncWatch",
    "Event",
    "Batch",
    "Change",
    "Reverted",
    "Compare",
    "Get",
    "Put",
    "Delete",
    "Txn",
    "TxnResult",
    "Stm",
    "AsyncStm",
    "Lease",
    "LeaseStatus",
    "Lock",
    "LeaderJob",
    "AsyncLeaderJob",
    "LiveMapping",
    "BlockingMapping",
    "AsyncMapping",
    "LiveSettings",
    "BlockingSettings",
    "AsyncSettings",
    "Member",
    "Status",
    "Alarm",
    "Permission",
    "LeaseLost",
    "Compacted",
    "ConditionFailed",
    "InvalidSettings",
]

# Maps each name to its module, which is imported on first use so that pyetcdctl starts faster.
_MODULES: Final = {
    **dict.fromkeys(("Alarm", "Member", "Permission", "Status"), "admin"),
    "Client": "blocking",
    "AsyncClient": "client",
    **dict.fromkeys(("Lease", "LeaseLost"), "lease"),
    "LeaseStatus": "lease_calls",
    "Lock": "lock",
    **dict.fromkeys(("AsyncLeaderJob", "LeaderJob"), "leader_job"),
    **dict.fromkeys(("AsyncMapping", "BlockingMapping", "LiveMapping"), "mapping"),
    **dict.fromkeys(("AsyncSettings", "BlockingSettings", "LiveSettings"), "settings.live"),
    "InvalidSettings": "settings.last_good",
    **dict.fromkeys(("Change", "Reverted"), "past"),
    **dict.fromkeys(("AsyncStm", "ConditionFailed", "Stm"), "stm"),
    **dict.fromkeys(("AsyncWatch", "Batch", "Compacted", "Watch"), "watch"),
    **dict.fromkeys(("Event", "KeyValue", "Listing", "RangeOptions"), "wire"),
    **dict.fromkeys(("Compare", "Delete", "Get", "Put", "Txn", "TxnResult"), "wire"),
}


def __getattr__(name: str) -> object:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
