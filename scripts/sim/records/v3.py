"""All revisions of the v3 store, and the checks that need them.

Changes are taken from whichever member reports them first. Every other member must make the same
changes in the same revisions, even after a restart or a snapshot.

The simulation records each revision before any client can see it. The fault tests rely on watches,
so a response may report a revision that is not yet recorded; `when` then defers the check.
"""

from collections.abc import Callable, Iterable
from itertools import groupby
from typing import Final

from pyetcd.protocol.messages.kv import Event, EventType, KeyValue
from pyetcd.v3.store import KeyChanges, RangeWatcher, Store
from raft.sim import SECOND, Unsafe, World
from scripts.sim.records.v3_rights import PRIVATE, V3Rights

ALL: Final = b"\0"
# The prefix of keys that are written only once
ONCE: Final = b"once/"
# How late a lease may expire. This allows for the leader's polling, four times a second, and for an
# unacknowledged renewal, which can take effect at any point until the request times out.
_MOST_LATE_US: Final = 10 * SECOND


class V3Lease:
    """What the clients know about a lease. Times are in microseconds."""

    def __init__(self, ttl: int, asked_at: int) -> None:
        # The TTL, in seconds rather than microseconds
        self.ttl = ttl
        # When the latest grant or renewal was sent
        self.asked = asked_at
        # Until when the responses have promised the lease. While this is None, it might not exist.
        self.promised: int | None = None
        self.is_revoked = False

    def acknowledge(self, asked_at: int, ttl: int) -> None:
        """Record a successful grant or renewal, whose `ttl` may differ from the requested TTL."""
        self.ttl = max(self.ttl, ttl)
        self.promised = max(self.promised or 0, asked_at + ttl * SECOND)

    def left(self, now: int) -> int:
        """Return how many more microseconds the lease must live, or 0 or less if it may be gone."""
        if self.promised is None or self.is_revoked:
            return 0
        return self.promised - now


class V3History:
    """The committed revisions of the v3 store.

    For each revision r from `first_revision` to `revision`, `changes[r]` holds its events and
    `contents[r]` the key-value pairs that exist after it.
    """

    def __init__(
        self,
        world: World,
        revision: int = 1,
        contents: Iterable[KeyValue] = (),
        *,
        retained_revisions: int = 0,
    ) -> None:
        """Start the history at `revision`, at which the store holds exactly `contents`.

        If `retained_revisions` is not 0, the members compact automatically, and keep this many.
        """
        self.retained_revisions = retained_revisions
        self.first_revision = revision
        self.revision = revision
        # The key and the encoded event of each change, by revision
        self.changes: dict[int, list[tuple[bytes, bytes]]] = {revision: []}
        self.contents = {revision: {kv.key: kv for kv in contents}}
        # The highest revision in any linearizable response so far. Later requests must observe it.
        self.answered_revision = revision
        # The highest revision that a client has asked to compact, or that the members may compact
        self.compact_revision = 0
        # The same, without the compactions that members decide on
        self.requested_compact_revision = 0
        # The revisions of some explicit compactions, each with the store's revision afterwards
        self.explicit_compactions: list[tuple[int, int]] = []
        self.leases: dict[int, V3Lease] = {}
        self.rights = V3Rights()
        # The (key, value) pairs of the puts that were rejected, and of those that were applied
        self._refused: set[tuple[bytes, bytes]] = set()
        self._written: set[tuple[bytes, bytes]] = set()
        # Deferred checks, keyed by the revision that they are waiting for
        self._waiting: dict[int, list[Callable[[], None]]] = {}
        self._world = world

    def announce_compaction(self, revision: int, *, is_automatic: bool = False) -> None:
        self.compact_revision = max(self.compact_revision, revision)
        if not is_automatic:
            self.requested_compact_revision = max(self.requested_compact_revision, revision)

    def observe(self, store: Store) -> None:
        """Watch a member's store, passing both its retained and its future changes to `take`."""

        def take(revision: int, changes: KeyChanges) -> None:
            self.take([change.event(with_prev_kv=False) for change in changes])

        def observe_again() -> None:
            self.observe(store)

        start = max(1, store.compact_revision)
        watcher = RangeWatcher(ALL, ALL, start, take, observe_again)
        while not store.watch(watcher, 1000):
            pass

    def take(self, events: list[Event]) -> None:
        """Record the new revisions in `events`, and compare known revisions with the history."""
        for revision, group in groupby(events, key=lambda event: kv_of(event).mod_revision):
            changes = list(group)
            encoded = [(kv_of(event).key, encode(event)) for event in changes]
            if revision <= self.revision:
                if encoded != self.changes[revision]:
                    raise Unsafe(f"revision {revision} has other changes than on another member")
            elif revision == self.revision + 1:
                self._append(revision, changes)
                self.changes[revision] = encoded
                self.revision = revision
                if self.retained_revisions:
                    self.compact_revision = max(0, revision - self.retained_revisions)
                for check in self._waiting.pop(revision, ()):
                    check()
            else:
                raise Unsafe(f"revision {revision} follows {self.revision}")

    def _append(self, revision: int, changes: list[Event]) -> None:
        """Check the changes of a new revision, and record the resulting contents of the store."""
        contents = self.contents[revision] = dict(self.contents[self.revision])
        ended = set()
        for event in changes:
            kv = kv_of(event)
            if event.type == EventType.PUT:
                self._check_value(kv)
                contents[kv.key] = kv
            elif kv.key in contents:
                ended.add(contents.pop(kv.key).lease)
            else:
                raise Unsafe(f"revision {revision} deletes {kv.key!r}, which does not exist")
        for lease_id in sorted(ended & self.leases.keys()):
            self._check_end(lease_id, contents)

    def _check_value(self, kv: KeyValue) -> None:
        """Check that a put was authorized, was not reported as rejected, and is not a duplicate."""
        if kv.key.startswith(PRIVATE[0]):
            # Look back to just before the put, because permissions may have changed since then.
            first = self.rights.change_before(kv.mod_revision)
            self.rights.require(first, write=True, permitted=True)
        if (kv.key, kv.value) in self._refused:
            raise Unsafe(f"the put of {kv.value!r} was refused and applied")
        if kv.key.startswith(ONCE) and kv.version != 1:
            raise Unsafe(f"{kv.key!r} was written once, but has version {kv.version}")
        # Check that no put is applied twice. Empty values are exempt, because a lock writes the
        # same key and empty value each time it is acquired with the same lease.
        if kv.value and (kv.key, kv.value) in self._written:
            raise Unsafe(f"the put of {kv.value!r} was applied twice")
        self._written.add((kv.key, kv.value))

    def _check_end(self, lease_id: int, contents: dict[bytes, KeyValue]) -> None:
        """Check that a lease did not expire early, and that all its keys were deleted together."""
        self.require_expired(lease_id)
        self._world.count("v3 leases ended")
        left = [kv.key for kv in contents.values() if kv.lease == lease_id]
        if left:
            raise Unsafe(f"lease {lease_id} has ended, but its keys {left} exist")

    # ------------------------------------------------------------------------------------ checks

    def when(self, revision: int, check: Callable[[], None]) -> None:
        """Run `check` as soon as the history has reached `revision`.

        A lagging member may report a revision that predates the history; `check` is then skipped.
        """
        if revision > self.revision:
            self._waiting.setdefault(revision, []).append(check)
        elif revision >= self.first_revision:
            check()

    def refuse(self, key: bytes, value: bytes) -> None:
        """Record a rejected put, which must never be applied. Raises Unsafe if it already was."""
        if (key, value) in self._written:
            raise Unsafe(f"the put of {value!r} was applied and refused")
        self._refused.add((key, value))

    def require_complete(self) -> None:
        """Raise Unsafe if a response reported a revision that never appeared in the history."""
        if self._waiting:
            raise Unsafe(f"revision {min(self._waiting)} was answered, but is on no member")

    def require_expired(self, lease_id: int) -> None:
        """Raise Unsafe if the lease must still be alive, given its TTL and last renewal."""
        left = self.leases[lease_id].left(self._world.clock.now)
        if left > 0:
            raise Unsafe(f"lease {lease_id} expires {left / SECOND:.3f} s early")

    def find_overdue(self, lease_ids: Iterable[int]) -> str:
        """Describe the first of `lease_ids` that should have expired by now, or return ""."""
        for lease_id in lease_ids:
            lease = self.leases.get(lease_id)
            if lease is not None:
                if lease.asked + lease.ttl * SECOND + _MOST_LATE_US < self._world.clock.now:
                    return f"lease {lease_id}"
        return ""

    def require_contents(self, kvs: Iterable[KeyValue], revision: int) -> None:
        """Raise Unsafe unless `kvs` is exactly the store's contents at `revision`."""
        found = [kv.encode() for kv in kvs]
        if found != [kv.encode() for _, kv in sorted(self.contents[revision].items())]:
            raise Unsafe(f"a read of revision {revision} returned other keys")

    def require_events(
        self,
        events: list[Event],
        key_range: tuple[bytes, bytes],
        first: int,
        last: int,
        *,
        has_prev_kv: bool = True,
    ) -> None:
        """Raise Unsafe unless `events` are exactly the events that a watch should have received.

        The watch covers `key_range`, from revision `first` to revision `last`, inclusive.
        """
        expected = [
            change
            for revision in range(first, last + 1)
            for change in self.changes[revision]
            if selects(*key_range, change[0])
        ]
        received = [(kv_of(event).key, encode(event)) for event in events]
        if first < self.compact_revision and events and kv_of(events[-1]).mod_revision == first:
            # A revision that is rebuilt after a compaction comes in key order.
            received.sort()
            expected.sort()
        if received != expected:
            raise Unsafe(
                f"a watch of {key_range} received {received} for revisions {first} to {last}, "
                f"not {expected}"
            )
        for event in events if has_prev_kv else ():
            self._check_prev_kv(event)

    def _check_prev_kv(self, event: Event) -> None:
        """Check an event's `prev_kv`, which may be missing if the previous value was compacted."""
        kv = kv_of(event)
        previous = self.contents[kv.mod_revision - 1].get(kv.key)
        if event.prev_kv is None:
            is_right = previous is None or kv.mod_revision <= self.compact_revision
        else:
            is_right = previous is not None and event.prev_kv.encode() == previous.encode()
        if not is_right:
            raise Unsafe(f"the event {event} follows {previous}")

    def verify(self, store: Store) -> None:
        """Check that a member's store is consistent and has reached the final revision."""
        store.check()
        if store.revision != self.revision:
            raise Unsafe(f"the store is at revision {store.revision}, not {self.revision}")


def kv_of(event: Event) -> KeyValue:
    assert event.kv is not None, "an event without a key"
    return event.kv


def encode(event: Event) -> bytes:
    """Return the binary form of an event without its `prev_kv`."""
    return Event(event.type, event.kv).encode()


def selects(key: bytes, range_end: bytes, changed: bytes) -> bool:
    if not range_end:
        return changed == key
    return key <= changed and (range_end == ALL or changed < range_end)
