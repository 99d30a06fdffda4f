"""Checks key expiration against the simulation's true time.

No key may expire sooner than one TTL after its request was sent, whatever happens to members and
their clocks. If there is a leader, the key must expire soon after that.
"""

from typing import Final

from pyetcd.sim.requests import KeyRequest
from pyetcd.v2.store import Event
from raft.sim import SECOND, Unsafe, World

# How late a key may expire: the leader checks four times a second, and must commit the removal.
_MOST_LATE_US: Final = 1 * SECOND


class TtlChecker:
    """Tracks the earliest allowed expiration of each key, by the index of its last write."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._until: dict[int, int] = {}
        # The expiry times, by index, of keys that expired before their last refresh got a response
        self._ends: dict[int, int] = {}

    def asked(self, request: KeyRequest) -> None:
        request.asked_at = self._world.clock.now

    def began(self, request: KeyRequest, etcd_index: int) -> None:
        """Record that `request` took effect at `etcd_index`."""
        ttl = request.fields.get("ttl")
        if ttl is None or etcd_index in self._until:
            return
        until = self._until[etcd_index] = request.asked_at + int(ttl) * SECOND
        end = self._ends.pop(etcd_index, None)
        if end is not None:
            self._check_end(request.key, until, end)

    def is_overdue(self, etcd_index: int) -> bool:
        """Return whether the key that was written at this index should have expired."""
        until = self._until.get(etcd_index)
        return until is not None and until + _MOST_LATE_US < self._world.clock.now

    def check(self, event: Event) -> None:
        """Check an expiration event. Raises Unsafe."""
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
