"""Wrong proofs that a watch has missed nothing in the revisions that it skips."""

from typing import Any

import pytest

from pyetcd.v3.machine import deletion_records, state
from pyetcd.v3.store import RangeWatcher, Store, resumption, store
from pyetcd.v3.store.deletions import Deletions, Span
from pyetcd.v3.store.history_index import _Block
from raft.lab.mutants.mutant import mutant
from tests.mutants.simulations import IDLE_WATCHES


@mutant(IDLE_WATCHES)
def resume_despite_a_compacted_put(patch: pytest.MonkeyPatch) -> None:
    """A watch does not resume if one of its keys was written."""
    patch.setattr(resumption, "_changes_at_start", lambda *_: ([], 0))


@mutant(IDLE_WATCHES)
def resume_despite_a_compacted_deletion(patch: pytest.MonkeyPatch) -> None:
    """A watch does not resume if one of its keys was deleted."""
    patch.setattr(Deletions, "record", lambda *_: None)


@mutant(IDLE_WATCHES)
def overlook_a_deletion_in_the_start_revision(patch: pytest.MonkeyPatch) -> None:
    """The proof includes the revision at which a watch starts."""
    find = Deletions.find

    def broken(summary: Deletions, key: bytes, range_end: bytes, since: int) -> list[Span]:
        return find(summary, key, range_end, since + 1)

    patch.setattr(Deletions, "find", broken)


@mutant(IDLE_WATCHES)
def cancel_for_a_change_in_the_start_revision(patch: pytest.MonkeyPatch) -> None:
    """A watch resumes at the revision in which the Go client has created it."""
    patch.setattr(resumption, "MAX_REBUILT_EVENTS", 0)


@mutant(IDLE_WATCHES)
def cancel_idle_watches_after_a_restart(patch: pytest.MonkeyPatch) -> None:
    """A snapshot carries the proof that a watch has missed nothing."""
    patch.setattr(state, "encode_deletions", lambda *_: iter(()))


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
    absorb = Span.absorb

    def broken(span: Span, other: Span) -> None:
        if other.first > span.last:
            other.deleted_at = other.written_at = 0
        absorb(span, other)

    patch.setattr(Span, "absorb", broken)


@mutant(IDLE_WATCHES)
def restore_a_snapshot_without_its_deletions(patch: pytest.MonkeyPatch) -> None:
    """A member that has restarted still knows the compacted deletions."""
    patch.setattr(deletion_records, "_with_details", lambda *_: Span(b"", b"", 0, 0, set()))


@mutant(IDLE_WATCHES)
def resume_after_an_explicit_compaction(patch: pytest.MonkeyPatch) -> None:
    """As in etcd, no watch starts before a compaction that a client has requested."""
    compact = Store.compact
    patch.setattr(
        Store, "compact", lambda store, revision, **_: compact(store, revision, is_automatic=True)
    )


@mutant(IDLE_WATCHES)
def skip_the_history_despite_a_changed_key(patch: pytest.MonkeyPatch) -> None:
    """A watch skips to the current revision only if none of its keys has changed."""
    patch.setattr(RangeWatcher, "is_quiet", lambda watcher, *_: not watcher.range_end)


@mutant(IDLE_WATCHES)
def overlook_a_change_in_a_sorted_block(patch: pytest.MonkeyPatch) -> None:
    """The index of the history finds every change of a range."""
    search = _Block.search
    patch.setattr(_Block, "search", lambda *arguments: search(*arguments)[1:])
