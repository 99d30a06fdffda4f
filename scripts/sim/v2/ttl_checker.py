"""Checks key expiration against the simulation's true time.

A key must live for its full TTL, counted from when the write was sent, whatever happens to members
and their clocks. If there is a leader, the key must expire soon after the TTL has elapsed.
"""

from typing import Final

from pyetcd.v2.store import Event
from raft.sim import SECOND, Unsafe, World
from scripts.sim.v2.requests import KeyRequest

# How late a key may expire. The leader looks for expired keys four times a second, and then has to
# commit their removal.
_MOST_LATE_US: Final = 1 * SECOND


class TtlChecker:
    """Tracks the earliest allowed expiration of each key, by the index of its last write."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._until: dict[int, int] = {}
        # Expiration times that can't be checked yet, by the index of the key's last write. A key
        # may expire before the response to its refresh arrives and reveals the refresh's index.
        self._ends: dict[int, int] = {}

    def asked(self, request: KeyRequest) -> None:
        request.asked_at = self._world.clock.now

    def began(self, request: KeyRequest, etcd_index: int) -> None:
        """Record the earliest allowed expiry for `request`, which took effect at `etcd_index`."""
        ttl = request.fields.get("ttl")
        if ttl is None or etcd_index in self._until:
            return
        until = self._until[etcd_index] = request.asked_at + int(ttl) * SECOND
        end = self._ends.pop(etcd_index, None)
        if end is not None:
            self._check_end(request.key, until, end)

    def is_overdue(self, etcd_index: int) -> bool:
        """Return whether the key written at `etcd_index` should have expired by now."""
        until = self._until.get(etcd_index)
        return until is not None and until + _MOST_LATE_US < self._world.clock.now

    def check(self, event: Event) -> None:
        """Raise Unsafe if the key in this "expire" event expired too early."""
        assert event.prev_node is not None, "nothing expires"
        index, now = event.prev_node.modified_index, self._world.clock.now
        until = self._until.get(index)
        if until is None:
            self._ends[index] = now
        else:
            self._check_end(event.key, until, now)

    def _check_end(self, key: str, until: int, end: int) -> None:
        self._world.count("keys expired")
        if end < until:
            raise Unsafe(f"{key} expires {(until - end) / SECOND:.3f} s early")
