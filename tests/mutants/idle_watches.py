"""Wrong proofs that a watch has missed nothing in the compacted revisions."""

from typing import Any

import pytest

from pyetcd.v3.store import RangeWatcher, Store, resumption, store
from pyetcd.v3.store.deletions import Deletions
from raft.lab.mutants.mutant import mutant
from tests.mutants.simulations import IDLE_WATCHES


@mutant(IDLE_WATCHES)
def resume_despite_a_compacted_put(patch: pytest.MonkeyPatch) -> None:
    """A watch does not resume if one of its keys was written."""
    patch.setattr(resumption, "_version_at", lambda *_: (None, 0))


@mutant(IDLE_WATCHES)
def resume_despite_a_compacted_deletion(patch: pytest.MonkeyPatch) -> None:
    """A watch does not resume if one of its keys was deleted."""
    patch.setattr(Deletions, "add", lambda *_: None)


@mutant(IDLE_WATCHES)
def overlook_a_deletion_in_the_start_revision(patch: pytest.MonkeyPatch) -> None:
    """The proof includes the revision at which a watch starts."""
    may_include = Deletions.may_include

    def broken(summary: Deletions, key: bytes, range_end: bytes, since: int) -> bool:
        return may_include(summary, key, range_end, since + 1)

    patch.setattr(Deletions, "may_include", broken)


@mutant(IDLE_WATCHES)
def prove_only_the_first_page_of_a_range(patch: pytest.MonkeyPatch) -> None:
    """The proof covers all keys of a range."""

    def broken(watcher: RangeWatcher, *others: Any) -> None:
        resumption.skip_compacted(watcher, *others)
        if watcher.proven is not None:
            watcher.next_revision, watcher.proven = watcher.proven[1] + 1, None

    patch.setattr(store, "skip_compacted", broken)


@mutant(IDLE_WATCHES)
def date_merged_deletions_by_the_first_key(patch: pytest.MonkeyPatch) -> None:
    """A merged span has the revision of its newest deletion."""
    join = Deletions._join

    def broken(summary: Deletions, start: int, end: int) -> None:
        revision = summary._revisions[start]
        join(summary, start, end)
        summary._revisions[start] = revision

    patch.setattr(Deletions, "_join", broken)


@mutant(IDLE_WATCHES)
def restore_a_snapshot_without_its_deletions(patch: pytest.MonkeyPatch) -> None:
    """A member that has restarted still knows the compacted deletions."""
    patch.setattr(Deletions, "decode", lambda first_revision, _: Deletions(first_revision))


@mutant(IDLE_WATCHES)
def resume_after_an_explicit_compaction(patch: pytest.MonkeyPatch) -> None:
    """As in etcd, no watch starts before a compaction that a client has requested."""
    compact = Store.compact
    patch.setattr(
        Store, "compact", lambda store, revision, **_: compact(store, revision, is_automatic=True)
    )
