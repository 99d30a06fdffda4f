"""Queries on the key history: list changes, compare revisions, and compute reverts.

Each class works in steps, so that the member can serve other requests in between.
"""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.history import (
    ChangesRequest,
    CompareRequest,
    Difference,
    HistoryEvent,
    Outcome,
    Reverted,
    RevertResponse,
)
from pyetcd.protocol.messages.kv import EventType
from pyetcd.v3.machine.commands import Revert, Undo
from pyetcd.v3.machine.permissions import KeyRanges
from pyetcd.v3.machine.previews import PREVIEW_BYTES, preview_change
from pyetcd.v3.machine.revision_times import RevisionTimes
from pyetcd.v3.store import Store
from pyetcd.v3.store.keys import is_between
from pyetcd.v3.store.version import Version, without_value

# The number of changes or keys per step (about 1 ms of work)
STEP: Final[StepSize] = 2000
# The maximum number of items in a response, regardless of the requested limit
MAX_ITEMS: Final = 10_000
# The size in bytes beyond which a response is truncated
MAX_BYTES: Final = 2 << 20


def count_examined(store: Store, key: bytes, range_end: bytes, revision: int) -> int:
    """Return how many changes or keys `changed_keys` examines."""
    if not range_end:
        return 1
    in_range = store.keys.count(key, range_end) + store.keys.deleted_count
    return min(store.history.count_since(revision + 1), in_range)


def changed_keys(
    store: Store, key: bytes, range_end: bytes, revision: int
) -> Iterator[list[bytes]]:
    """Yield the keys in a range that changed after `revision`, possibly with duplicates."""
    if not range_end:
        yield [key]
        return
    keys, history = store.keys, store.history
    if history.count_since(revision + 1) == count_examined(store, key, range_end, revision):
        changes = history.between(revision + 1, store.revision)
        while page := [*islice(changes, STEP)]:
            yield [version.key for version in page if is_between(version.key, key, range_end)]
        return
    # Scan live and deleted keys together, as a key may be deleted or recreated between steps.
    while names := keys.first_names(key, range_end, STEP):
        versions = [keys.newest(name) for name in names]
        yield [
            version.key
            for version in versions
            if version is not None and version.mod_revision > revision
        ]
        key = names[-1] + b"\0"


def examine_changed(
    store: Store, key: bytes, range_end: bytes, revision: int, examine: Callable[[bytes], None]
) -> Iterator[None]:
    """Call `examine` on each key in a range that changed after `revision`, in key order."""
    found: set[bytes] = set()
    for page in changed_keys(store, key, range_end, revision):
        found.update(page)
        yield
    ordered = sorted(found)
    for start in range(0, len(ordered), STEP):
        for name in ordered[start : start + STEP]:
            examine(name)
        yield


class Changes:
    """Collects the changes to a key or range, newest first."""

    def __init__(self, store: Store, times: RevisionTimes, request: ChangesRequest) -> None:
        self._store = store
        self._times = times
        self._request = request
        self._limit = min(request.limit or MAX_ITEMS, MAX_ITEMS)
        self._first = max(request.min_revision, 1)
        self._last = min(request.max_revision or store.revision, store.revision)
        self._skipped = request.skip
        self._size = 0
        self.found: list[HistoryEvent] = []
        self.more = False

    def steps(self) -> Iterator[None]:
        # Stop at the compacted revision. An older change is known only if it was still the key's
        # current version at that revision.
        oldest = self._store.compact_revision
        if not self._request.range_end:
            version = self._store.keys.newest(self._request.key)
            while version is not None and self._add(version):
                if version.mod_revision <= oldest:
                    return
                version = version.previous
                yield
            return
        # A step covers a number of changes rather than of revisions, which can be of any size.
        history = self._store.history
        first, _ = history.positions_since(max(self._first, oldest))
        last, _ = history.positions_since(self._last + 1)
        for end in range(last, first, -STEP):
            for version in reversed([*history.at_positions(max(end - STEP, first), end)]):
                if is_between(version.key, self._request.key, self._request.range_end):
                    if not self._add(version):
                        return
            yield

    def _add(self, version: Version) -> bool:
        """Add a change if it is in the requested revisions, and return whether to continue."""
        if version.mod_revision > self._last:
            return True
        if version.mod_revision < self._first:
            return False
        if version.is_deletion and version.mod_revision <= self._store.compact_revision:
            return False
        if version.mod_revision == self._request.max_revision and self._skipped:
            self._skipped -= 1
            return True
        if len(self.found) == self._limit or self._size > MAX_BYTES:
            self.more = True
            return False
        event = describe(version, self._times, keys_only=self._request.keys_only)
        self._size += version.size - len(version.value) + len(event.kv.value)
        if self._request.previews:
            event.before, event.after = preview_change(version, self._store.compact_revision)
            self._size += 2 * PREVIEW_BYTES
        self.found.append(event)
        return True


def describe(version: Version, times: RevisionTimes, *, keys_only: bool = False) -> HistoryEvent:
    """Return the history event for a version, including its timestamp and author."""
    time, user = times.origin_of(version.mod_revision)
    kv = without_value(version) if keys_only else version
    kind = EventType.DELETE if version.is_deletion else EventType.PUT
    return HistoryEvent(kind, kv, time, user or "", user is None)


class Comparison:
    """The keys of a range that differ between two revisions."""

    def __init__(self, store: Store, times: RevisionTimes, request: CompareRequest) -> None:
        """Prepare the comparison. Raises V3Error if a revision is compacted or in the future."""
        self._store = store
        self._times = times
        self._request = request
        self._limit = min(request.limit or MAX_ITEMS, MAX_ITEMS)
        self._from = request.from_revision or store.revision
        self._to = request.to_revision or store.revision
        store.check_revision(self._from)
        store.check_revision(self._to)
        self._size = 0
        self.found: list[Difference] = []
        self.count = 0

    def steps(self) -> Iterator[None]:
        key, range_end = self._request.key, self._request.range_end
        first = min(self._from, self._to)
        return examine_changed(self._store, key, range_end, first, self._compare)

    def _compare(self, key: bytes) -> None:
        keys = self._store.keys
        before, after = keys.get_at(key, self._from), keys.get_at(key, self._to)
        if are_equal(before, after):
            return
        self.count += 1
        if self.count > self._limit or self._size > MAX_BYTES:
            return
        last = keys.newest(key)
        while last is not None and last.mod_revision > max(self._from, self._to):
            last = last.previous
        change = None if last is None else describe(last, self._times, keys_only=True)
        self.found.append(Difference(before, after, change))
        self._size += sum([version.size for version in (before, after) if version is not None])


def are_equal(one: Version | None, other: Version | None) -> bool:
    """Return whether two versions have the same value and lease."""
    if one is None or other is None:
        return one is other
    return one is other or (one.value == other.value and one.lease == other.lease)


class Reversion:
    """The changes that a `Revert` or an `Undo` makes."""

    def __init__(self, store: Store, command: Revert | Undo, writable: KeyRanges) -> None:
        """Prepare to compute the changes.

        A key is reattached to its lease only if all keys on that lease are `writable`. Raises
        V3Error if the revision is compacted or in the future.
        """
        self._store = store
        self._command = command
        self._writable = writable
        self._undone = frozenset(command.revisions if isinstance(command, Undo) else ())
        self._revision = command.revision
        store.check_revision(self._revision)
        store.check_revision(max(self._undone, default=self._revision))
        # The versions to restore, each with the lease to attach
        self._puts: list[tuple[Version, int]] = []
        self._deleted: list[bytes] = []
        self._left_out: list[Reverted] = []
        # The net increase in the size of the store, in bytes
        self.growth = 0

    @property
    def size(self) -> int:
        """The number of keys that change."""
        return len(self._puts) + len(self._deleted)

    def steps(self) -> Iterator[None]:
        key, range_end = self._command[:2]
        return examine_changed(self._store, key, range_end, self._revision, self._examine)

    def _examine(self, key: bytes) -> None:
        newest = self._store.keys.newest(key)
        if newest is None:
            return
        now = None if newest.is_deletion else newest
        old = self._before_undone(newest) if self._undone else newest.at(self._revision)
        if are_equal(now, old):
            return
        if self._undone and newest.mod_revision not in self._undone:
            self._left_out.append(Reverted(key, Outcome.CHANGED_SINCE))
            return
        if now is not None and now.lease and (old is None or now.lease != old.lease):
            # Leave the key on its current lease, which a program is probably using. An undo does
            # this only for lock keys, as nobody has written the key since the undone revision.
            if not self._undone or key.endswith(b"/%x" % now.lease):
                self._left_out.append(Reverted(key, Outcome.IN_USE))
                return
        self.growth += (old.size if old else 0) - (now.size if now else 0)
        if old is None:
            self._deleted.append(key)
            return
        lease = self._store.leases.get(old.lease) if old.lease else None
        lease_id = old.lease
        if lease_id and key.endswith(b"/%x" % lease_id):
            self._left_out.append(Reverted(key, Outcome.IN_USE if now else Outcome.LOCK))
        elif lease_id and lease is None and not self._command.without_lease:
            self._left_out.append(Reverted(key, Outcome.LEASE_ENDED))
        elif lease is not None and not lease.is_within(self._writable):
            self._left_out.append(Reverted(key, Outcome.NOT_PERMITTED))
        else:
            self._puts.append((old, lease_id if lease else 0))

    def _before_undone(self, newest: Version) -> Version | None:
        """Return the version of a key from before its latest run of consecutive undone changes."""
        first = 0
        version: Version | None = newest
        while version is not None and version.mod_revision > self._revision:
            if version.mod_revision in self._undone:
                first = version.mod_revision
            elif first:
                break
            version = version.previous
        return newest.at(first - 1 if first else newest.mod_revision)

    def apply(self) -> None:
        self._store.restore_keys(self._puts, self._deleted)

    def response(self) -> RevertResponse:
        """Return a response with the totals and up to `MAX_ITEMS` of the affected keys."""
        changed = [Reverted(past.key, Outcome.PUT) for past, _ in self._puts[:MAX_ITEMS]]
        changed += [Reverted(key, Outcome.DELETE) for key in self._deleted[:MAX_ITEMS]]
        changed.sort(key=lambda difference: difference.key)
        return RevertResponse(
            None,
            len(self._puts),
            len(self._deleted),
            len(self._left_out),
            [*self._left_out, *changed][:MAX_ITEMS],
        )
