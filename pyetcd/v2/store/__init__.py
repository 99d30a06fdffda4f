"""etcd 2's key store: a deterministic tree of keys with history, watchers and snapshots.

    store.py                     `Store`, with one method for each operation
    tree.py, node.py             the nodes and their expiration order
    event.py, listing.py         operation results and their JSON encoding
    watch.py, history.py         watchers and the last 1000 events
    pins.py                      limits the old nodes that slow clients keep in memory
    snapshot.py                  encodes and restores the store

Nothing here reads a clock or does I/O. Begin with `store.py`.
"""

from pyetcd.v2.store.event import Event
from pyetcd.v2.store.listing import Listing
from pyetcd.v2.store.node import Expiration
from pyetcd.v2.store.snapshot import Capture, CorruptSnapshot
from pyetcd.v2.store.store import Store
from pyetcd.v2.store.watch import PathWatcher

__all__ = [
    "Store",
    "Event",
    "Expiration",
    "Listing",
    "PathWatcher",
    "Capture",
    "CorruptSnapshot",
]
