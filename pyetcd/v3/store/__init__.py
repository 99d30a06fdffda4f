"""etcd 3's key-value store: all revisions of the keys, transactions, leases and watches.

    store.py                `Store`, with one method for each operation
    reading.py              its base class, which serves range requests
    keys.py, version.py     the keys and their versions since the compacted revision
    bulk_deletion.py        stands in for the tombstones of a large deletion
    sorted_keys.py          the sorted key index
    history.py              all changes, in revision order
    ranges.py               range request options
    large_range.py          reads a large range in steps
    branch.py, compare.py   transaction comparisons
    leases.py               leases, ordered by expiration
    watch.py, watchers.py   watchers, and the changes that they receive
    resumption.py           proves that a watcher has missed no compacted change
    deletions.py            the compacted deletions, summarized for that proof
    prefixes.py             finds the watchers of a key
    frozen.py, snapshot.py  a point-in-time view of the store, and its encoding
    pins.py, kept.py        compacted versions that readers still need

Nothing here reads a clock or does I/O. Requests and responses are etcd's messages. Start with
`store.py`.
"""

from pyetcd.v3.store.frozen import FrozenStore
from pyetcd.v3.store.snapshot import CorruptSnapshot
from pyetcd.v3.store.store import Store
from pyetcd.v3.store.watch import KeyChange, KeyChanges, RangeWatcher

__all__ = ["Store", "KeyChange", "KeyChanges", "RangeWatcher", "FrozenStore", "CorruptSnapshot"]
