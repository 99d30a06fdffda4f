"""Keeps the candidates for each lock or election in creation order."""

from bisect import bisect_left, insort
from weakref import WeakValueDictionary

from pyetcd.base.step_size import StepSize
from pyetcd.v3.store import Store
from pyetcd.v3.store.keys import is_between

# The base limit on how many changes a queue replays to catch up. Each cached key raises the limit
# by one. A queue with more changes to replay is reloaded from the store instead.
_CHANGES: StepSize = 1000
# How far the total number of cached keys may exceed the store's key count. The limit is reached
# only with nested lock names such as "a" and "a/b", whose queues cache the same keys.
_EXTRA_KEYS: StepSize = 10_000


class _Total:
    """A shared count of the keys cached by all of a store's queues."""

    keys = 0


class CandidateQueue:
    """The keys of one lock or election, in creation order.

    Thousands of clients can wait for the same lock, so the queue is cached in memory and each
    lookup reads only the changes since the previous one.
    """

    def __init__(self, store: Store, name: bytes, total: _Total) -> None:
        self._store = store
        self._total = total
        # The number of keys that this queue has added to the total
        self._counted = 0
        # "0" is the character after "/", so this range covers all keys that start with "NAME/".
        self._range = (name + b"/", name + b"0")
        # Sorted (create revision, key) pairs
        self._order: list[tuple[int, bytes]] = []
        self._created: dict[bytes, int] = {}
        # `Store.installs` and the store's revision at the last update
        self._installs = -1
        self._revision = 0

    def newest_before(self, revision: int) -> bytes | None:
        """Return the newest existing key that was created before `revision`."""
        self._update()
        position = bisect_left(self._order, (revision, b""))
        key = self._order[position - 1][1] if position else None
        self._limit_memory()
        return key

    def oldest(self) -> bytes | None:
        self._update()
        key = self._order[0][1] if self._order else None
        self._limit_memory()
        return key

    def _limit_memory(self) -> None:
        """If the queues cache too many keys in total, drop this cache until the next lookup."""
        others = self._total.keys - self._counted
        if others + len(self._order) > self._store.key_count + _EXTRA_KEYS:
            self._order, self._created, self._installs = [], {}, -1
        self._counted = len(self._order)
        self._total.keys = others + self._counted

    def __del__(self) -> None:
        self._total.keys -= self._counted

    def _update(self) -> None:
        store = self._store
        limit = _CHANGES + len(self._order)
        store.check_not_dropped()
        is_same = self._installs == store.installs
        changes = store.changes_since(self._revision, limit) if is_same else None
        self._installs, self._revision = store.installs, store.revision
        if changes is None:
            self._created = {
                version.key: version.create_revision for version in store.keys.select(*self._range)
            }
            self._order = sorted((created, key) for key, created in self._created.items())
            return
        for change in changes:
            # Only creations and deletions affect the order, and both have a version of at most 1.
            if change.version <= 1 and is_between(change.key, *self._range):
                created = self._created.pop(change.key, None)
                if created is not None:
                    del self._order[bisect_left(self._order, (created, change.key))]
                if not change.is_deletion:
                    self._created[change.key] = change.create_revision
                    insort(self._order, (change.create_revision, change.key))


class CandidateQueues:
    """A registry of the queues that are currently in use."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._queues: WeakValueDictionary[bytes, CandidateQueue] = WeakValueDictionary()
        self._total = _Total()

    def get(self, name: bytes) -> CandidateQueue:
        """Return the named queue, which stays cached only while some caller references it."""
        queue = self._queues.get(name)
        if queue is None:
            queue = self._queues[name] = CandidateQueue(self._store, name, self._total)
        return queue
