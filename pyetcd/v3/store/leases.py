"""Leases, ordered by the cluster time at which they expire."""

from collections.abc import Iterator
from typing import Final, Protocol

from pyetcd.server.expiration_queue import ExpirationQueue

NANOSECONDS: Final = 1_000_000_000
# The maximum TTL in seconds, as in etcd. The limit keeps expirations within 64 bits in a snapshot.
MAX_TTL: Final = 9_000_000_000
# The memory used by a lease, excluding its keys
LEASE_BYTES: Final = 600

# The number of permission checks cached per lease. This is enough because each user needs one
# entry, and few leases are shared by more users than this.
MAX_CHECKED: Final = 16


class KeySet(Protocol):
    """A set of keys, such as those that a user may write."""

    def contain(self, key: bytes) -> bool: ...

    def first_outside(self, keys: set[bytes]) -> bytes | None: ...


class Lease:
    """A lease and the keys that are deleted with it."""

    __slots__ = ("_checked", "expiration", "id", "keys", "ttl")

    def __init__(self, id: int, ttl: int, expiration: int) -> None:
        self.id = id
        # The granted TTL, in seconds
        self.ttl = ttl
        # The cluster time at which the lease expires, in nanoseconds
        self.expiration = expiration
        self.keys: set[bytes] = set()
        # Cached results of `is_within`, so that a put need not examine every attached key. Each
        # entry pairs a key set with an attached key outside that set, or None if there is none.
        self._checked: list[tuple[KeySet, bytes | None]] = []

    def is_within(self, keys: KeySet) -> bool:
        """Return whether all of the lease's keys are in a set."""
        if not self.keys:
            return True
        for checked, outside in self._checked:
            # Key sets are immutable, so comparing by identity is enough.
            if checked is keys and (outside is None or outside in self.keys):
                return outside is None
        outside = keys.first_outside(self.keys)
        others = [record for record in self._checked if record[0] is not keys]
        self._checked = [*others[1 - MAX_CHECKED :], (keys, outside)]
        return outside is None

    def attach(self, key: bytes) -> None:
        self.keys.add(key)
        if self._checked:
            self._checked = [
                (keys, key if outside is None and not keys.contain(key) else outside)
                for keys, outside in self._checked
            ]


class Leases:
    """All leases.

    Invariants:
      1. `_order` holds the current expiration of every lease.
    """

    def __init__(self) -> None:
        self._leases: dict[int, Lease] = {}
        self._order: ExpirationQueue[int] = ExpirationQueue()

    def __len__(self) -> int:
        return len(self._leases)

    def __iter__(self) -> Iterator[Lease]:
        """Iterate over the leases in order of expiration."""
        return (self._leases[id] for id in self._order)

    def are_within(self, keys: KeySet) -> bool:
        return all(lease.is_within(keys) for lease in self._leases.values())

    def by_id(self) -> dict[int, Lease]:
        return self._leases.copy()

    def expirations(self) -> dict[int, int]:
        """Return the cluster time at which each lease expires, by ID."""
        return self._order.expirations()

    def get(self, id: int) -> Lease | None:
        return self._leases.get(id)

    def first(self) -> Lease | None:
        """Return the lease that expires first."""
        found = self._order.first()
        return None if found is None else self._leases[found[1]]

    def add(self, lease: Lease) -> None:
        self._leases[lease.id] = lease
        self._order.put(lease.id, lease.expiration)

    def remove(self, lease: Lease) -> None:
        del self._leases[lease.id]
        self._order.put(lease.id, None)

    def renew(self, lease: Lease, now: int) -> None:
        """Reset the lease to expire one TTL after `now`."""
        lease.expiration = now + lease.ttl * NANOSECONDS
        self._order.put(lease.id, lease.expiration)

    def attach(self, key: bytes, id: int) -> None:
        self._leases[id].attach(key)

    def detach(self, key: bytes, id: int) -> None:
        """Detach a key from a lease. ID 0 means no lease."""
        if id:
            keys = self._leases[id].keys
            keys.discard(key)
            if not keys:
                keys.clear()  # A set would otherwise keep the memory of its largest size.

    def check(self) -> None:
        expected = sorted((lease.expiration, lease.id) for lease in self._leases.values())
        assert list(self._order) == [id for _, id in expected], "the order of the leases is wrong"
        self._order.check()
