"""etcd's key-value store with revisions, transactions, leases and watches.

A write request creates one revision, however many keys it changes. A rejected request changes
nothing, because all validation happens before the first change.
"""

import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from pyetcd.base.scheduler import Steps, finish
from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from pyetcd.protocol.v3_errors import (
    COMPACTED,
    FUTURE_REVISION,
    KEY_NOT_FOUND,
    LEASE_EXISTS,
    LEASE_NOT_FOUND,
    RESTORING,
    V3Error,
)
from pyetcd.server.memory.readers import Pin
from pyetcd.v3.store.branch import Branch
from pyetcd.v3.store.deletions import Deletions
from pyetcd.v3.store.frozen import FrozenStore
from pyetcd.v3.store.history import History
from pyetcd.v3.store.keys import PAGE_KEYS, Keys
from pyetcd.v3.store.leases import NANOSECONDS, Lease, Leases
from pyetcd.v3.store.reading import ReadableStore
from pyetcd.v3.store.resumption import skip_compacted
from pyetcd.v3.store.snapshot import CorruptSnapshot, Decoder, encode
from pyetcd.v3.store.version import OVERHEAD_BYTES, Version
from pyetcd.v3.store.watch import KeyChange, RangeWatcher
from pyetcd.v3.store.watchers import Watchers
from raft import Durations

# The number of leases or keys that `create_in_steps` processes per step
_ADDED_AT_ONCE: Final[StepSize] = 1000
# How many overdue watchers (those that missed a revision) are told to catch up in each step
_DISMISSED_AT_ONCE: Final[StepSize] = 200
# Histogram buckets for lease TTLs, from a second to three months, as in etcd's metric
_TTL_BOUNDS: Final = tuple(float(2**step) for step in range(24))


class Store(ReadableStore):
    """Holds a member's keys, leases and watchers.

    Response headers contain only the revision; the caller fills in the other fields. Key-value
    pairs in responses belong to the store and must not be modified.

    Invariants:
    1. `history_size` is the size of all versions that were replaced or are deletions.
    2. `deleted_size` is the size of all deletions and the versions that they replaced.
    """

    def __init__(self, run_later: Callable[[Steps[None]], object] = finish) -> None:
        super().__init__()
        self.leases = Leases()
        self.deletions = Deletions(self.revision)
        self._watchers = Watchers()
        # Watchers that are still catching up on past changes. None of them is in `_watchers`.
        self._behind: set[RangeWatcher] = set()
        # Watchers that are waiting for `install`, because the history was dropped
        self._awaiting_install: dict[RangeWatcher, None] = {}
        # Schedules long-running work in steps. By default, the work runs to completion immediately.
        self.run_later = run_later
        # Whether overdue watchers are being told to catch up, and a pin on the changes they missed
        self._is_dismissing = False
        self._missed: Pin | None = None
        # The most recent notification that was small enough to cache for reuse
        self._notified: list[KeyChange] = []
        # The following counters start at zero whenever the member starts.
        self.change_count = 0
        self.deletion_count = 0
        # Events delivered to watches
        self.event_count = 0
        self.discarded_count = 0
        self.discarded_bytes = 0
        self.granted_leases = 0
        self.granted_ttls = Durations(_TTL_BOUNDS)
        self.renewed_leases = 0
        self.revoked_leases = 0
        self.expired_leases = 0

    # -------------------------------------------------------------------------------------- keys

    def put(self, request: PutRequest) -> PutResponse:
        """Set a key. Raises V3Error if the request relies on a missing lease or key."""
        self._check_put(request)
        response = self._put(request)
        self._commit()
        return response

    def delete_range(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        response = self._delete_range(request)
        self._commit()
        return response

    def txn(self, request: TxnRequest) -> TxnResponse:
        """Execute a transaction. Raises V3Error if an operation in the chosen branch is invalid."""
        branch = self.choose(request)
        responses = self._run(branch)
        self._commit()
        return TxnResponse(self.header(), branch.succeeded, responses)

    def restore_keys(self, versions: list[tuple[Version, int]], deleted: list[bytes]) -> None:
        """Restore the (version, lease) pairs and delete the `deleted` keys, in one revision.

        The keys in `deleted` must exist and be sorted.
        """
        revision = self.revision + 1
        for past, lease in versions:
            key, newest = past.key, self._keys.newest(past.key)
            created, count = revision, 1
            if newest is not None and not newest.is_deletion:
                created, count = newest.create_revision, newest.version + 1
            self._add(Version(key, created, revision, count, past.value, lease, newest))
        self._delete(deleted)
        self._commit()

    def choose(self, request: TxnRequest) -> Branch:
        """Select the branch that a transaction will run. Raises V3Error if it cannot be run."""
        if self.is_dropped:
            raise V3Error(*RESTORING)
        branch = Branch(request, self._keys)
        self._check_branch(branch)
        return branch

    def _check_put(self, request: PutRequest) -> None:
        if request.lease and self.leases.get(request.lease) is None:
            raise V3Error(*LEASE_NOT_FOUND)
        if (request.ignore_value or request.ignore_lease) and self._keys.get(request.key) is None:
            raise V3Error(*KEY_NOT_FOUND)

    def _check_branch(self, branch: Branch) -> None:
        for operation, nested in branch.operations:
            if nested is not None:
                self._check_branch(nested)
            elif operation.request_range is not None:
                self.check_revision(operation.request_range.revision)
            elif operation.request_put is not None:
                self._check_put(operation.request_put)

    def _run(self, branch: Branch) -> list[ResponseOp]:
        return [self._execute(operation, nested) for operation, nested in branch.operations]

    def _execute(self, operation: RequestOp, nested: Branch | None) -> ResponseOp:
        if nested is not None:
            # As in etcd, the header of a nested transaction is empty.
            response = TxnResponse(ResponseHeader(), nested.succeeded, self._run(nested))
            return ResponseOp(response_txn=response)
        if operation.request_range is not None:
            return ResponseOp(response_range=self._range(operation.request_range))
        if operation.request_put is not None:
            return ResponseOp(None, self._put(operation.request_put))
        assert operation.request_delete_range is not None, "an operation without a request"
        deleted = self._delete_range(operation.request_delete_range)
        return ResponseOp(response_delete_range=deleted)

    def _put(self, request: PutRequest) -> PutResponse:
        key, value, lease = request.key, request.value, request.lease
        newest = self._keys.newest(key)
        present = None if newest is None or newest.is_deletion else newest
        revision = self._next_revision()
        if present is None:
            self._add(Version(key, revision, revision, 1, value, lease, newest))
        else:
            if request.ignore_value:
                value = present.value
            if request.ignore_lease:
                lease = present.lease
            created, version = present.create_revision, present.version + 1
            # All versions share one copy of the key.
            self._add(Version(present.key, created, revision, version, value, lease, present))
        return PutResponse(self.header(), present if request.prev_kv else None)

    def _delete_range(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        if request.range_end:
            keys = [*self._keys.names(request.key, request.range_end)]
        else:
            version = self._keys.get(request.key)
            keys = [] if version is None else [version.key]
        prev_kvs = self._keys.contents(keys) if request.prev_kv else []
        self._delete(keys)
        return DeleteRangeResponse(self.header(), len(keys), prev_kvs)

    def _delete(self, keys: list[bytes], *, have_leases: bool = True) -> None:
        """Delete keys, which must exist and be sorted. Must be fast even for 100,000 keys."""
        if not keys:
            return
        self.revision = self._next_revision()
        self.deletion_count += len(keys)
        if have_leases and len(self.leases):
            for kv in self._keys.contents(keys):
                if kv.lease:
                    self.leases.detach(kv.key, kv.lease)
        size = self.size
        deletions = self._keys.delete(keys, self.revision)
        # The history grows by the tombstones and by the versions that they replaced.
        names = sum(map(len, keys))
        added = size - self.size + OVERHEAD_BYTES * len(keys) + names
        self.history_size += added
        self.deleted_size += added
        self._changes += deletions

    # ----------------------------------------------------------------------------------- changes

    def _next_revision(self) -> int:
        """Return the revision for the next change. All changes in a request share one revision."""
        return self.revision if self._changes else self.revision + 1

    def _add(self, version: Version) -> None:
        """Add a new version of a key, and keep the one that it replaces as history."""
        previous = version.previous
        if previous is not None and not previous.is_deletion:
            self.history_size += previous.size
            if previous.lease:
                self.leases.detach(version.key, previous.lease)
        if version.lease:
            self.leases.attach(version.key, version.lease)
        self._keys.add(version)
        self.revision = version.mod_revision
        self._changes.append(version)

    def _commit(self) -> None:
        """Finish a request by recording its changes and notifying watchers."""
        versions = self._changes
        if not versions:
            return
        self._changes = []
        self.change_count += self._history.add(versions)
        if not self._watchers.are_none:
            self._watchers.notify(self.revision, versions, self._changes_of)
            if self._watchers.overdue and not self._is_dismissing:
                dismissing = self._dismiss_overdue()
                for _ in dismissing:
                    # There are too many overdue watchers for one step, so finish in the background.
                    self.run_later(dismissing)
                    return

    def _dismiss_overdue(self) -> Steps[None]:
        self._is_dismissing, self._missed = True, self.pin_missed_changes()
        self._watchers.dismiss_overdue(_DISMISSED_AT_ONCE)
        while self._watchers.overdue:
            yield
            self._watchers.dismiss_overdue(_DISMISSED_AT_ONCE)
        if self._missed is not None:
            self._missed.release()
        self._is_dismissing, self._missed = False, None

    def pin_missed_changes(self) -> Pin | None:
        """Return a pin on the changes that a watcher needs after falling behind.

        Returns None while the store is discarding an earlier compaction's changes, because new pins
        could delay that work forever.
        """
        if self._missed is not None:
            return self.pins.pin_history(self._missed.position)
        return None if self.is_discarding else self.pin_history()

    def _changes_of(self, versions: list[Version]) -> list[KeyChange]:
        """Build the notification for these versions, reusing the previous one if it is the same."""
        notified = self._notified
        if len(versions) == len(notified) and all(
            version is change.kv for version, change in zip(versions, notified, strict=True)
        ):
            return notified
        changes = [KeyChange(version, version.at(version.mod_revision - 1)) for version in versions]
        if len(changes) <= PAGE_KEYS:
            self._notified = changes
        return changes

    def last_replaced_value(self) -> bytes:
        """Return the value that the last change replaced, or empty bytes if there was none."""
        last = self._history.last
        # Members differ in whether they still have a compacted value, but their digests must not.
        if last is None or last.mod_revision <= self.compact_revision:
            return b""
        replaced = last.at(last.mod_revision - 1)
        return b"" if replaced is None else replaced.value

    # -------------------------------------------------------------------------------- compaction

    def compact(self, revision: int, *, is_automatic: bool = False) -> None:
        """Make all revisions before `revision` unreadable.

        After an automatic compaction, a watch can still start there if it has missed nothing. The
        caller frees the memory afterwards by calling `discard` repeatedly. Raises V3Error if
        `revision` is in the future or has already been compacted.
        """
        if revision <= self.compact_revision:
            raise V3Error(*COMPACTED)
        if revision > self.revision:
            raise V3Error(*FUTURE_REVISION)
        self.compact_revision = revision
        if not is_automatic:
            self.deletions.forget_before(revision)

    @property
    def is_discarding(self) -> bool:
        """Whether `discard` still has versions to free."""
        return self._history.has_before(self.compact_revision)

    @property
    def can_discard(self) -> bool:
        """Whether `discard` has versions to free that no snapshot or scan still needs."""
        if self.pins.orphans:
            return True
        return self._history.has_before(self.pins.oldest_needed(self.compact_revision))

    def discard(self, limit: int) -> None:
        """Free up to `limit` compacted versions, plus up to `limit` held by released pins."""
        has_pins = bool(self.pins.ranges or self.pins.orphans)
        discarded: list[tuple[Version, int]] = []
        needed = self.pins.oldest_needed(self.compact_revision)
        for version in self._history.take_before(needed, limit):
            previous = self.deletions.discard(version)
            if previous is not None:
                size = previous.size
                self.discarded_count += 1
                self.discarded_bytes += size
                self.history_size -= size
                if version.is_deletion or previous.is_deletion:
                    self.deleted_size -= size
                if has_pins:
                    end = previous.mod_revision if previous.is_deletion else version.mod_revision
                    discarded.append((previous, end))
            if version.is_deletion and self._keys.forget(version):
                self.history_size -= version.size
                self.deleted_size -= version.size
                if has_pins:
                    discarded.append((version, version.mod_revision))
        if has_pins:
            self.pins.collect(discarded, limit)

    # ------------------------------------------------------------------------------------ leases

    def grant_lease(self, id: int, ttl: int, now: int) -> None:
        """Add a lease that expires `ttl` seconds after cluster time `now`.

        Raises V3Error if the ID is already in use.
        """
        if self.leases.get(id) is not None:
            raise V3Error(*LEASE_EXISTS)
        self.leases.add(Lease(id, ttl, now + ttl * NANOSECONDS))
        self.granted_leases += 1
        self.granted_ttls.add(ttl)

    def revoke_lease(self, id: int) -> None:
        """Remove a lease and delete its keys in one revision. Raises V3Error if `id` is unknown."""
        lease = self.leases.get(id)
        if lease is None:
            raise V3Error(*LEASE_NOT_FOUND)
        self._revoke(lease)

    def renew_leases(self, ids: Iterable[int], now: int) -> list[int]:
        """Renew leases and return their TTLs, with 0 for each unknown lease."""
        ttls = []
        for id in ids:
            lease = self.leases.get(id)
            if lease is not None:
                self.leases.renew(lease, now)
                self.renewed_leases += 1
            ttls.append(0 if lease is None else lease.ttl)
        return ttls

    def next_expiration(self) -> int | None:
        lease = self.leases.first()
        return None if lease is None else lease.expiration

    def expire(self, now: int, limit: int) -> None:
        """Revoke expired leases, earliest first, until `limit` leases and keys are deleted.

        The total can exceed `limit`, because all keys of a lease are deleted in one revision.
        """
        while limit > 0:
            lease = self.leases.first()
            if lease is None or lease.expiration > now:
                return
            limit -= 1 + len(lease.keys)
            self.expired_leases += 1
            self._revoke(lease)

    def _revoke(self, lease: Lease) -> None:
        # Sort the keys, because set iteration order differs between members.
        keys = self._keys.in_order(lease.keys)
        lease.keys.clear()
        self._delete(keys, have_leases=False)
        self.leases.remove(lease)
        self.revoked_leases += 1
        self._commit()

    # ------------------------------------------------------------------------------------- watch

    @property
    def watcher_count(self) -> int:
        """The number of watchers that are notified of new changes."""
        return len(self._watchers) - len(self._watchers.overdue)

    @property
    def behind_count(self) -> int:
        """The number of watchers that have not received all past changes yet."""
        return len(self._behind) + len(self._watchers.overdue)

    def watch(self, watcher: RangeWatcher, limit: int) -> bool:
        """Send past changes to a watcher, and register it once it has caught up.

        Each call sends up to `limit` changes, or fewer if they are large. Returns False if more
        remain, in which case the caller must call again. After `drop_keys`, a watcher that needs
        past changes is set aside until `install`, and the result is True.

        Raises V3Error if a new watcher starts at a compacted revision. A running watcher is treated
        more leniently, because one large change can be enough to make it fall behind: it fails only
        once a change that it needs has been discarded. Neither fails if the compaction was
        automatic, and the watcher has provably missed nothing.
        """
        needed = watcher.next_revision
        if self.is_dropped and needed <= self.revision:
            self._awaiting_install[watcher] = None
            return True
        if needed < self.compact_revision and (
            not watcher.has_begun or needed <= self._history.discarded_revision
        ):
            skip_compacted(watcher, self._keys, self.deletions, self.compact_revision, limit)
            return False
        if (
            not watcher.has_begun
            and needed == self.compact_revision == self.deletions.first_revision
        ):
            # As in etcd, a new watch sees nothing from before a compaction that a client requested.
            watcher.without_prev_kv_at = needed
        watcher.has_begun = True
        if needed <= self.revision and not watcher.examined and watcher.is_quiet(self._keys, limit):
            watcher.next_revision = self.revision + 1
        matching, is_complete = self._history.read(watcher, limit)
        if is_complete:
            # Register before notifying, or this would re-add a watcher that the callback removed.
            self._behind.discard(watcher)
            self._watchers.add(watcher)
        changes = self._changes_of(matching) if matching else []
        if needed == watcher.without_prev_kv_at:
            changes = [
                KeyChange(change.kv, None) if change.kv.mod_revision == needed else change
                for change in changes
            ]
        if watcher.examined or watcher.received is not None:
            # Hold these changes back, because a revision must be delivered as a whole.
            watcher.collect(changes)
            if watcher.examined:
                return False
            watcher.deliver_collected()
        elif changes:
            watcher.on_changes(watcher.next_revision - 1, changes)
        return is_complete

    @property
    def watchers(self) -> list[RangeWatcher]:
        """All watchers, including those that are catching up."""
        return [*self._watchers, *self._behind]

    def unwatch(self, watcher: RangeWatcher) -> None:
        """Stop notifying a watcher. A later `watch` resumes where it left off."""
        self._watchers.remove(watcher, self.revision)
        self._behind.discard(watcher)
        self._awaiting_install.pop(watcher, None)

    def is_behind(self, watcher: RangeWatcher) -> bool:
        """Return whether a watcher is still catching up on past changes."""
        return watcher in self._behind or watcher in self._watchers.overdue

    def suspend(self, watcher: RangeWatcher) -> None:
        """Stop notifications until the next call of `watch`, and count the watcher as behind."""
        self._watchers.remove(watcher, self.revision)
        self._behind.add(watcher)

    # --------------------------------------------------------------------------------- snapshots

    def capture(self) -> Iterator[bytes]:
        """Capture the current state, and encode it lazily as the chunks are consumed.

        Old versions are retained until the iterator is exhausted or closed.
        """
        frozen = self.freeze()
        return frozen.pin.release_after(encode(frozen))

    def freeze(self) -> FrozenStore:
        """Return a view of the current state that stays valid until its pin is released.

        This is cheap, because the store can read past revisions without copying them.
        """
        return FrozenStore(
            self.revision,
            self.compact_revision,
            self.leases,
            self.keys,
            self.history,
            self.deletions,
            self.pin_history(),
        )

    @staticmethod
    def restore_in_steps(
        chunks: Iterator[bytes],
        trim: Callable[[Decoder], None] | None = None,
        deletions: Deletions | None = None,
    ) -> Steps[Store]:
        """Decode the chunks of a capture in steps. Raises CorruptSnapshot if they are invalid.

        After each step, `trim` may compact what has been decoded. `deletions` is the summary that
        was saved with the capture.
        """
        decoder = Decoder(deletions)
        for _ in decoder.take(chunks):
            if trim is not None:
                trim(decoder)
            yield
        return (yield from Store.from_decoder(decoder))

    @staticmethod
    def from_decoder(decoder: Decoder) -> Steps[Store]:
        store = yield from Store.create_in_steps(
            decoder.revision,
            decoder.compact_revision,
            decoder.leases,
            decoder.newest,
            decoder.history,
        )
        store.history_size = decoder.size - store.size
        store.deleted_size = decoder.deleted_size
        store.deletions = decoder.deletions
        return store

    @staticmethod
    def create_in_steps(
        revision: int,
        compact_revision: int,
        leases: dict[int, Lease],
        newest: dict[bytes, Version],
        history: list[Version],
    ) -> Steps[Store]:
        """Build a store from these parts. The caller sets `history_size` and `deleted_size`.

        `newest` maps each key to its newest version. Raises CorruptSnapshot if a version refers to
        an unknown lease.
        """
        store = Store()
        store.revision = revision
        store.compact_revision = compact_revision
        store.deletions = Deletions(max(compact_revision, 1))
        store._history = History(history, compact_revision - 1)
        store._keys = yield from Keys.create_in_steps(newest)
        for count, version in enumerate(newest.values()):
            if version.lease:
                if version.lease not in leases:
                    raise CorruptSnapshot("a key has an unknown lease")
                leases[version.lease].attach(version.key)
            if count % _ADDED_AT_ONCE == 0:
                yield
        for count, lease in enumerate(leases.values()):
            store.leases.add(lease)
            if count % _ADDED_AT_ONCE == 0:
                yield
        return store

    def skip_to(self, revision: int) -> None:
        """Jump to a higher revision and compact everything before it.

        A restored cluster does this because clients may have seen revisions newer than the backup.
        """
        self.revision = self.compact_revision = revision
        self.deletions.forget_before(revision)

    def drop_keys(self) -> None:
        """Free the keys and their history. Until the next `install`, reads raise V3Error."""
        size, self._dropped_count = self.size, self.key_count
        self._keys, self._history, self._notified = Keys(), History([]), []
        # Keep the old size, so that the quota does not admit writes as if the store were empty.
        self._keys.size = size
        self.history_size = self.deleted_size = 0
        self.is_dropped = True
        self.pins.retire()
        # Interrupt all readers, because a stalled one would keep all of the old keys in memory.
        self.pins.interrupt_all()

    def install(self, store: Store) -> None:
        """Replace the state with that of another store.

        Watchers are unregistered and told to catch up, because they may have missed changes.
        """
        watchers = [*self._watchers.remove_all(self.revision), *self._awaiting_install]
        self._awaiting_install.clear()
        self.is_dropped = False
        self.installs += 1
        self.revision = store.revision
        self.compact_revision = store.compact_revision
        self.leases = store.leases
        self.history_size = store.history_size
        self.deleted_size = store.deleted_size
        self.deletions = store.deletions
        self._keys = store._keys
        self._history = store._history
        self.pins.retire()
        for watcher in watchers:
            watcher.on_outdated()

    def _measure_history(self) -> tuple[int, int]:
        size = deleted = 0
        for key in self._keys.first_names(b"", b"\0", sys.maxsize):
            version = self._keys.newest(key)
            if version is not None and not version.is_deletion:
                version = version.previous
            while version is not None:
                size += version.size
                if version.is_deletion:
                    deleted += version.deleted_size
                version = version.previous
        return size, deleted

    def check(self) -> None:
        self._history.check()
        self.leases.check()
        self._watchers.check()
        assert self._behind.isdisjoint(self._watchers), "a watcher is behind and up to date"
        self._keys.check()
        self.pins.check()
        sizes = self.history_size, self.deleted_size
        assert sizes == self._measure_history(), "the size of the history is wrong"
