"""The log, compared with a list that is never compacted."""

from typing import NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    rule,
    run_state_machine_as_test,
)

from raft.consensus.log import ENTRY_OVERHEAD, Log
from raft.types import NO_ENTRY, NORMAL, Entry, EntryID

UNLIMITED = 2**60


def make_entries(first_index: int, *terms: int, data: bytes = b"") -> list[Entry]:
    return [
        Entry(first_index + i, term, NORMAL, data, 100 * term + first_index + i)
        for i, term in enumerate(terms)
    ]


class Written(NamedTuple):
    """A write in progress."""

    last: EntryID
    is_intact: bool  # whether none of its entries was replaced since


class PlainLog(RuleBasedStateMachine):
    """Makes the same changes to a `Log` and to a list."""

    def __init__(self) -> None:
        super().__init__()
        self.entries: list[Entry] = []  # from index 1 on
        self.base = self.applied = self.commit = self.stable = self.writing = 0
        self.written: Written | None = None

    @initialize(terms=st.lists(st.integers(1, 3), max_size=6).map(sorted))
    def recover(self, terms: list[int]) -> None:
        self.entries = make_entries(1, *terms)
        self.stable = self.writing = len(terms)
        self.log = Log(entries=self.entries, commit_index=0, applied_index=0)

    def entry_id(self, index: int) -> EntryID:
        return EntryID(index, self.entries[index - 1].term) if index else NO_ENTRY

    def time(self, index: int) -> int:
        return self.entries[index - 1].time if index else 0

    @rule(count=st.integers(0, 4), step=st.integers(0, 1), size=st.integers(0, 40))
    def append(self, count: int, step: int, size: int) -> None:
        term = max(1, self.entry_id(len(self.entries)).term + step)
        entries = make_entries(len(self.entries) + 1, *[term] * count, data=bytes(size))
        self.entries += entries
        for entry in entries:
            self.log.append(entry)

    @rule(data=st.data())
    def merge(self, data: st.DataObject) -> None:
        """Merge existing entries, followed by entries of a later leader."""
        prev = data.draw(st.integers(0, len(self.entries)))
        same = data.draw(st.integers(prev, len(self.entries)))
        known = self.entries[prev:same]
        count = data.draw(st.integers(0, 3)) if same >= self.commit else 0
        term = max(1, self.entry_id(len(self.entries)).term + 1)
        new = make_entries(same + 1, *[term] * count)
        self.log.merge(known + new)
        if new:
            self.entries[same:] = new
            self.stable, self.writing = min(self.stable, same), min(self.writing, same)
            if self.written is not None and self.written.last.index > same:
                self.written = self.written._replace(is_intact=False)

    @rule()
    def begin_write(self) -> None:
        if self.written is None:
            assert self.log.unwritten() == self.entries[self.writing :]
            self.writing = len(self.entries)
            self.log.mark_writing()
            self.written = Written(self.log.last_id, is_intact=True)

    @rule()
    def finish_write(self) -> None:
        if self.written is not None:
            self.log.mark_stable(*self.written.last)
            if self.written.is_intact:
                self.stable = max(self.stable, self.written.last.index)
            self.written = None

    @rule(data=st.data())
    def commit_to(self, data: st.DataObject) -> None:
        """Commit to any index, even a lower one or one beyond the end."""
        index = data.draw(st.integers(0, len(self.entries) + 2))
        moves = self.commit < index <= len(self.entries)
        assert self.log.commit_to(index) is moves
        self.commit = index if moves else self.commit

    @rule(max_bytes=st.integers(0, 200))
    def apply(self, max_bytes: int) -> None:
        expected: list[Entry] = []
        size = 0
        for entry in self.entries[self.applied : min(self.commit, self.stable)]:
            size += len(entry.data) + ENTRY_OVERHEAD
            if expected and size > max_bytes:
                break
            expected.append(entry)
        assert self.log.committed_slice(max_bytes) == expected
        self.applied += len(expected)
        self.log.applied_to(self.applied)

    @rule(data=st.data())
    def compact(self, data: st.DataObject) -> None:
        index = data.draw(st.integers(0, self.applied))
        self.log.compact(index)
        self.base = max(self.base, index)

    @rule(ahead=st.integers(1, 3))
    def restore(self, ahead: int) -> None:
        """Restore a snapshot that ends after the commit index."""
        index = self.commit + ahead
        term = max(1, self.entry_id(len(self.entries)).term + 1)
        self.entries[self.commit :] = make_entries(self.commit + 1, *[term] * ahead)
        self.base = self.applied = self.commit = self.stable = self.writing = index
        if self.written is not None:
            self.written = self.written._replace(is_intact=False)
        self.log.restore(self.entry_id(index), self.time(index))

    @rule(data=st.data())
    def query(self, data: st.DataObject) -> None:
        end = len(self.entries)
        first = data.draw(st.integers(self.base + 1, end + 2))
        assert self.log.slice(first, UNLIMITED) == self.entries[first - 1 :]
        index, term = data.draw(st.integers(self.base, end + 2)), data.draw(st.integers(0, 12))
        candidates = [self.entry_id(i) for i in range(self.base, min(index, end) + 1)]
        hints = [candidate for candidate in candidates if candidate.term <= term]
        assert self.log.find_hint(index, term) == (hints[-1] if hints else NO_ENTRY)

    @invariant()
    def agrees(self) -> None:
        log, end = self.log, len(self.entries)
        log.check()
        assert log.base == self.entry_id(self.base)
        assert log.last_id == self.entry_id(end)
        assert log.last_time == self.time(end)
        assert (log.applied_index, log.commit_index) == (self.applied, self.commit)
        assert (log.stable_index, log.writing_index) == (self.stable, self.writing)
        for index in range(self.base, end + 1):
            after = self.entries[index:]
            assert log.size_since(index) == sum(len(e.data) + ENTRY_OVERHEAD for e in after)
            assert log.term(index) == self.entry_id(index).term
            assert log.time(index) == self.time(index)
            assert log.matches(*self.entry_id(index))
        assert log.unwritten() == self.entries[self.writing :]


@pytest.mark.slow
def test_log_matches_a_list_model_after_any_operations() -> None:
    run_state_machine_as_test(
        PlainLog, settings=settings(max_examples=150, stateful_step_count=40, deadline=None)
    )


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=100, deadline=None)
@given(
    shared=st.lists(st.integers(1, 3), max_size=5).map(sorted),
    follower_terms=st.lists(st.integers(4, 9), max_size=6).map(sorted),
    leader_terms=st.lists(st.integers(4, 9), max_size=6).map(sorted),
    cut=st.integers(0, 6),
)
def test_log_matches_the_leaders_log_after_a_merge(
    shared: list[int], follower_terms: list[int], leader_terms: list[int], cut: int
) -> None:
    log = Log(entries=make_entries(1, *shared, *follower_terms), commit_index=0, applied_index=0)
    leader = make_entries(1, *shared, *leader_terms)
    prev = len(shared) - min(cut, len(shared))
    log.merge(leader[prev : len(shared) + cut])
    sent = leader[: len(shared) + cut]
    assert log.slice(1, UNLIMITED)[: len(sent)] == sent
    log.check()
