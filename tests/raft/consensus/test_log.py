"""The log: what a follower keeps and replaces, and when an entry counts as durable.

test_log_model.py compares the log with a plain list.
"""

import pytest

from raft.consensus.log import ENTRY_OVERHEAD, Log
from raft.types import NO_ENTRY, NORMAL, Entry, EntryID

UNLIMITED = 2**60


def make_entries(first_index: int, *terms: int) -> list[Entry]:
    return [Entry(first_index + i, term, NORMAL, b"") for i, term in enumerate(terms)]


def make_log(*terms: int, commit: int = 0, applied: int = 0, base: EntryID = NO_ENTRY) -> Log:
    """Return a log on disk with entries of these terms after `base`."""
    entries = make_entries(base.index + 1, *terms)
    return Log(base=base, entries=entries, commit_index=commit, applied_index=applied)


def make_compacted_log() -> Log:
    """Return the log 4@2 5@2 6@3 after the base 3@1."""
    return make_log(2, 2, 3, base=EntryID(3, 1), commit=5, applied=4)


def terms_of(log: Log) -> list[int]:
    return [log.term(index) for index in range(log.base.index, log.last_index + 1)]


def test_compacted_entries_are_unknown() -> None:
    log = make_compacted_log()
    log.compact(2)
    assert log.base == EntryID(3, 1), "an older snapshot changes nothing"
    with pytest.raises(AssertionError, match="no term of 2 before 3@1"):
        log.term(2)
    with pytest.raises(AssertionError, match="no entry 3 after 3@1"):
        log.slice(3, UNLIMITED)
    assert not log.matches(2, 1)
    assert log.find_hint(2, 9) == NO_ENTRY


@pytest.mark.parametrize(
    ("max_bytes", "count"), [(0, 1), (99, 1), (149, 1), (150, 2), (999, 3), (1000, 4)]
)
def test_slice_respects_the_size_limit_but_returns_at_least_one_entry(
    max_bytes: int, count: int
) -> None:
    """Otherwise an entry larger than the limit would stop the replication."""
    sizes = (100, 50, 300, 550)
    entries = [Entry(i, 1, NORMAL, bytes(n - ENTRY_OVERHEAD)) for i, n in enumerate(sizes, 1)]
    log = Log(entries=entries, commit_index=len(sizes), applied_index=0)
    assert len(log.slice(1, max_bytes)) == len(log.committed_slice(max_bytes)) == count


# ------------------------------------------------------------------------------ merging entries


def test_merge_keeps_later_entries_if_there_is_no_conflict() -> None:
    """The Append was delayed, and a later one has arrived before it (thesis 3.5)."""
    log = make_log(1, 1, 2, 2)
    log.merge(make_entries(2, 1, 2))
    assert terms_of(log) == [0, 1, 1, 2, 2]
    assert log.unwritten() == []


def test_merge_truncates_the_log_at_the_first_conflict() -> None:
    log = make_log(1, 1, 1, 1, commit=1)
    log.merge(make_entries(2, 1, 2))
    assert terms_of(log) == [0, 1, 1, 2]
    assert log.unwritten() == make_entries(3, 2)


def test_merge_skips_compacted_entries() -> None:
    log = make_compacted_log()
    log.merge(make_entries(1, 1, 1, 1, 2, 2, 3, 3))
    assert log.unwritten() == make_entries(7, 3)


def test_merge_never_replaces_a_committed_entry() -> None:
    """Rather stop than lose a write that was acknowledged (thesis 3.6.3)."""
    log = make_log(1, 1, 1, commit=2)
    with pytest.raises(AssertionError, match="entry 2 conflicts, commit 2"):
        log.merge(make_entries(2, 2))


# ----------------------------------------------------------------------------------- durability


def test_write_of_a_replaced_entry_does_not_make_the_new_one_durable() -> None:
    log = make_log(1)
    log.merge(make_entries(2, 1, 1))
    log.mark_writing()
    log.merge(make_entries(2, 2, 2))
    log.mark_stable(3, 1)
    log.mark_writing()
    log.mark_stable(3, 1)
    assert log.stable_index == 1
    log.mark_stable(3, 2)
    assert log.stable_index == 3


def test_committed_entry_is_applied_when_it_is_durable() -> None:
    """Other servers can commit it before this one has written it."""
    log = make_log(1)
    log.merge(make_entries(2, 1, 1))
    log.commit_to(3)
    assert log.committed_slice(UNLIMITED) == make_entries(1, 1)
    log.mark_writing()
    log.mark_stable(2, 1)
    assert log.committed_slice(UNLIMITED) == make_entries(1, 1, 1)


def test_write_that_completes_after_a_restore_is_ignored() -> None:
    log = make_log(1)
    log.merge(make_entries(2, 1))
    log.mark_writing()
    log.restore(EntryID(9, 3), 0)
    log.mark_stable(2, 1)
    assert log.stable_index == 9
