"""etcd 3's key-value store: all revisions of the keys, transactions, leases and watches.

    store.py                `Store`, with one method for each operation
    reading.py              the half of it that answers range requests
    keys.py, version.py     the keys and their versions since the compacted revision
    sorted_keys.py          the order of the keys
    history.py              all changes in their order
    ranges.py               the options of range requests
    branch.py, compare.py   the comparisons of transactions
    leases.py               leases in the order in which they expire
    watch.py, watchers.py   watchers, and the changes that they receive
    prefixes.py             finds the watchers of a key
    frozen.py, snapshot.py  the store at one moment, and its encoded form
    readers.py              counts who still needs the whole history
    pins.py, kept.py        the compacted versions that large responses still show

Nothing here reads a clock or does I/O. Requests and responses are the messages of etcd. Begin with
`store.py`.
"""

from pyetcd.v3.store.frozen import FrozenStore
from pyetcd.v3.store.snapshot import CorruptSnapshot
from pyetcd.v3.store.store import Store
from pyetcd.v3.store.watch import KeyChange, RangeWatcher

__all__ = ["Store", "KeyChange", "RangeWatcher", "FrozenStore", "CorruptSnapshot"]
