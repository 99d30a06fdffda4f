"""The order of the candidates for a lock or an election."""

from bisect import bisect_left, insort
from weakref import WeakValueDictionary

from pyetcd.step_size import StepSize
from pyetcd.v3.store import Store
from pyetcd.v3.store.keys import is_between

# It takes longer to read more changes than all candidates.
_CHANGES: StepSize = 1000
# All queues together keep at most this many keys more than the store has. Only nested names, such
# as "a" and "a/b", can exceed that, because their queues contain the same keys.
_EXTRA_KEYS: StepSize = 10_000


class _Total:
    """The number of keys in all queues of a store."""

    keys = 0


class CandidateQueue:
    """The keys with one name, in the order of their creation.

    Thousands can wait for the same lock. So the queue stays in memory, and each look reads only
    what has changed since the last one.
    """

    def __init__(self, store: Store, name: bytes, total: _Total) -> None:
        self._store = store
        self._total = total
        # The number of keys that this queue has added to the total
        self._counted = 0
        # "0" follows "/".
        self._range = (name + b"/", name + b"0")
        # The revision at each creation, and the key
        self._order: list[tuple[int, bytes]] = []
        self._created: dict[bytes, int] = {}
        # `Store.installs` and the revision at the last look
        self._installs = -1
        self._revision = 0

    def newest_before(self, revision: int) -> bytes | None:
        """Return the last key that was created before a revision, and still exists."""
        self._update()
        position = bisect_left(self._order, (revision, b""))
        key = self._order[position - 1][1] if position else None
        self._limit_memory()
        return key

    def oldest(self) -> bytes | None:
        """Return the key that was created first; None if there is none."""
        self._update()
        key = self._order[0][1] if self._order else None
        self._limit_memory()
        return key

    def _limit_memory(self) -> None:
        """Forget the keys if all queues together have too many, and read them again next time."""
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
            self._created = {it.key: it.create_revision for it in store.keys.select(*self._range)}
            self._order = sorted((created, key) for key, created in self._created.items())
            return
        for change in changes:
            # Others neither create nor delete the key.
            if change.version <= 1 and is_between(change.key, *self._range):
                created = self._created.pop(change.key, None)
                if created is not None:
                    del self._order[bisect_left(self._order, (created, change.key))]
                if not change.is_deletion:
                    self._created[change.key] = change.create_revision
                    insort(self._order, (change.create_revision, change.key))


class CandidateQueues:
    """The queues that somebody waits in."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._queues: WeakValueDictionary[bytes, CandidateQueue] = WeakValueDictionary()
        self._total = _Total()

    def get(self, name: bytes) -> CandidateQueue:
        """Return the queue with a name. The caller keeps it."""
        queue = self._queues.get(name)
        if queue is None:
            queue = self._queues[name] = CandidateQueue(self._store, name, self._total)
        return queue
