"""Plans a revert so that it never removes the only copy of a renamed value.

The `Revert` and `Undo` commands treat each key independently, so they delete a renamed key's new
name even if they cannot restore the old one. This behavior cannot change, because the commands in
stored logs must keep their effect. So if a command would lose a value, the plan is
executed as an ordinary transaction instead.
"""

from collections import defaultdict
from collections.abc import Generator, Iterable, Iterator
from itertools import chain, islice
from typing import TypeAlias

from pyetcd.protocol.messages.history import Outcome, Reverted
from pyetcd.protocol.messages.rpc import (
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.v3.machine.commands import Revert, Undo
from pyetcd.v3.machine.past import STEP, Reversion
from pyetcd.v3.machine.permissions import KeyRanges
from pyetcd.v3.store import Store
from pyetcd.v3.store.version import Version

# Maps a deleted key to the versions that may hold its value under a new name
Renames: TypeAlias = dict[bytes, list[Version]]


class RevertPlan(Reversion):
    """A reversion that leaves a renamed key alone unless its value is restored to the old name."""

    def __init__(
        self, store: Store, command: Revert | Undo, writable: KeyRanges, readable: KeyRanges
    ) -> None:
        """Prepare a plan. To avoid leaking values, only `readable` keys count as old names."""
        super().__init__(store, command, writable)
        self._readable = readable
        # The existing keys that the plan changes, with the version that each had when examined
        self._examined: dict[bytes, Version] = {}
        self.reverses_rename = False
        # The renamed keys that are left in place, by their new name
        self.kept: dict[bytes, Reverted] = {}
        # The number of changes that were searched for renames
        self.searched = 0
        # The newest revision that has written or deleted one of the keys that the plan changes
        self.last_revision = 0

    def steps(self) -> Iterator[None]:
        yield from super().steps()
        if not self._examined:
            return
        if self._undone:
            renames = yield from self._find_renames(sorted(self._undone))
        else:
            renames = yield from self._find_renames_of_left_out()
        yield from self._keep_copies(renames)

    def _examine(self, key: bytes) -> None:
        size = self.size
        super()._examine(key)
        if self.size > size and (now := self._store.keys.newest(key)) is not None:
            self.last_revision = max(self.last_revision, now.mod_revision)
            if not now.is_deletion:
                self._examined[key] = now

    def _find_renames_of_left_out(self) -> Generator[None, None, Renames]:
        """Find each skipped key's new name by searching the revision that first deleted the key.

        Other revisions are ignored, because an equal value there is usually a coincidence.
        """
        by_revision: dict[int, Renames] = {}
        renames: Renames = {}
        for count, left_out in enumerate(self._left_out, 1):
            deleted_at, version = 0, self._store.keys.newest(left_out.key)
            while version is not None and version.mod_revision > self._revision:
                deleted_at = version.mod_revision if version.is_deletion else deleted_at
                version = version.previous
            if deleted_at:
                if deleted_at not in by_revision:
                    by_revision[deleted_at] = yield from self._find_renames([deleted_at])
                if copies := by_revision[deleted_at].get(left_out.key):
                    renames[left_out.key] = copies
            if count % STEP == 0:
                yield
        return renames

    def _find_renames(self, revisions: Iterable[int]) -> Generator[None, None, Renames]:
        """Match the keys deleted in `revisions` with keys that were given the same content."""
        first: dict[bytes, Version] = {}
        last: dict[bytes, Version] = {}
        changes = chain.from_iterable(
            self._store.history.between(revision, revision) for revision in revisions
        )
        while page := [*islice(changes, STEP)]:
            for version in page:
                first.setdefault(version.key, version)
                last[version.key] = version
            self.searched += len(page)
            yield
        # A renamed key has a lease if its original had one, but not the same.
        originals: dict[tuple[bytes, bool], list[bytes]] = defaultdict(list)
        copies: dict[tuple[bytes, bool], list[Version]] = defaultdict(list)
        for count, key in enumerate(sorted(first), 1):
            before, after = first[key].previous, last[key]
            if first[key].is_deletion and before is not None and self._readable.contain(key):
                originals[before.value, bool(before.lease)].append(key)
            if not after.is_deletion:
                copies[after.value, bool(after.lease)].append(after)
            if count % STEP == 0:
                yield
        renames: Renames = {}
        for content in originals.keys() & copies.keys():
            old, new = originals[content], copies[content]
            if len(old) == len(new):
                # Pair the keys by position, because renaming a folder preserves their order.
                renames |= {key: [copy] for key, copy in zip(old, new, strict=True)}
            else:
                renames |= dict.fromkeys(old, new)
        return renames

    def _keep_copies(self, renames: Renames) -> Iterator[None]:
        """Skip each renamed key whose value will not be restored to its old name."""
        self.reverses_rename = bool(renames)
        restored = {past.key: past for past, _ in self._puts}
        reasons = {left_out.key: left_out.outcome for left_out in self._left_out}
        pending = [*renames]
        while pending:
            if len(pending) % STEP == 0:
                yield
            name = pending.pop()
            copies = renames.get(name)
            result = restored.get(name) or self._store.keys.get(name)
            if not copies or (result is not None and result.value == copies[0].value):
                continue
            # Several old names may share `copies`, in which case the first name drains the list.
            while copies:
                copy = copies.pop()
                now = self._examined.get(copy.key)
                if now is not None and now.value == copy.value and copy.key not in self.kept:
                    outcome = reasons.get(name, Outcome.CHANGED_SINCE)
                    self.kept[copy.key] = Reverted(copy.key, outcome, renamed_from=name)
                    past = restored.pop(copy.key, None)
                    self.growth -= (past.size if past else 0) - now.size
                    # This key may itself be the old name of another rename, so examine it again.
                    pending.append(copy.key)
        if self.kept:
            self._puts = [put for put in self._puts if put[0].key not in self.kept]
            self._deleted = [key for key in self._deleted if key not in self.kept]
            self._left_out = (
                sorted(self.kept.values(), key=lambda reverted: reverted.key) + self._left_out
            )

    @property
    def transaction_bytes(self) -> int:
        """The approximate size of `transaction`."""
        keys = chain(self._deleted, (past.key for past, _ in self._puts))
        return sum(2 * len(key) + 32 for key in keys) + sum(
            len(version.value) for version, _ in self._puts
        )

    def transaction(self) -> TxnRequest:
        """Return the plan as a transaction that fails if any affected key has since changed."""
        conditions = []
        for key in chain(self._deleted, (past.key for past, _ in self._puts)):
            revision = self._examined[key].mod_revision if key in self._examined else 0
            conditions.append(Compare(target=CompareTarget.MOD, key=key, mod_revision=revision))
        puts = [
            RequestOp(request_put=PutRequest(version.key, version.value, lease))
            for version, lease in self._puts
        ]
        deletions = [
            RequestOp(request_delete_range=DeleteRangeRequest(deleted_key))
            for deleted_key in self._deleted
        ]
        return TxnRequest(conditions, puts + deletions)
