"""The in-memory log: the entries that have not been compacted, and the indexes that track them.

    base        the entry before the first one in memory; older entries are compacted
    applied     applied to the state machine
    committed   on a majority of the servers, so it will never change
    stable      durable on this server's disk
    writing     durable, or part of the write in progress
    last        the end of the log

The log does no I/O. Its owner writes the entries that `unwritten()` returns, and reports the result
with `mark_stable()`.

While the disk is full, new proposals are kept only in memory. The server still applies them once
they are committed, but it never acknowledges them and ignores them when voting. Losing them in a
crash is therefore harmless: to the cluster, it is as if this server had never received them.
"""

from array import array
from bisect import bisect_right
from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from raft.consensus.samples import add_samples, sample_of
from raft.types import NO_ENTRY, NORMAL, Entry, EntryID, Sample

# The approximate encoded size of an entry's fields other than its data. Counting it ensures that
# the byte limits also bound the number of empty entries.
ENTRY_OVERHEAD: Final = 24
_UNLIMITED: Final = 1 << 62

_term_of = attrgetter("term")


class Log:
    """The entries after `base`.

    Invariants:
      1. base.index <= applied_index <= commit_index <= last_index.
      2. stable_index <= writing_index <= last_index.
      3. Indexes are consecutive. Terms and times never decrease from one entry to the next.
      4. commit_index, applied_index and base.index never decrease. No entry up to commit_index is
         ever replaced (thesis 3.6.3, Leader Completeness).
    """

    __slots__ = (
        "_byte_ends",
        "_entries",
        "_samples",
        "applied_index",
        "base",
        "base_time",
        "commit_index",
        "disk_is_slow",
        "last_index",
        "last_term",
        "last_time",
        "room_index",
        "stable_index",
        "writing_index",
    )

    def __init__(
        self,
        *,
        base: EntryID = NO_ENTRY,
        base_time: int = 0,
        entries: Sequence[Entry] = (),
        commit_index: int,
        applied_index: int,
        samples: Sequence[Sample] = (),
    ) -> None:
        # The entry before the first one in memory, or NO_ENTRY if nothing has been compacted.
        self.base = base
        self.base_time = base_time
        self.last_index = base.index
        self.last_term = base.term
        self.last_time = base_time
        self.commit_index = commit_index
        self.applied_index = applied_index
        self._entries: list[Entry] = []
        # What remains of the compacted entries
        self._samples: list[Sample] = []
        self.adopt_samples(samples)
        # Cumulative entry sizes, starting at base. The size of a range is then a subtraction, and a
        # binary search finds how many entries fit in a message. An array uses a fifth of the memory
        # of a list.
        self._byte_ends = array("q", [0])
        for entry in entries:
            self.append(entry)
        self.stable_index = self.last_index
        self.writing_index = self.last_index
        # The index after which proposals are not written because the disk is full, or _UNLIMITED.
        self.room_index = _UNLIMITED
        # Whether the write in progress, or the one before it, has taken longer than a tick.
        self.disk_is_slow = False
        self.check()

    # --------------------------------------------------------------------------------- queries

    @property
    def first_index(self) -> int:
        """The index of the first entry in memory, or of the next entry if there is none."""
        return self.base.index + 1

    @property
    def last_id(self) -> EntryID:
        """The ID of the last entry, or `base` if there are no entries in memory."""
        return EntryID(self.last_index, self.last_term)

    @property
    def commit_id(self) -> EntryID:
        return EntryID(self.commit_index, self.term(self.commit_index))

    def term(self, raft_index: int) -> int:
        """Return the term of an entry at or after `base`, or 0 if it is past the end of the log."""
        position = raft_index - self.base.index - 1
        if position >= 0:
            return self._entries[position].term if raft_index <= self.last_index else 0
        assert position == -1, f"no term of {raft_index} before {self.base}"
        return self.base.term

    def time(self, raft_index: int) -> int:
        """Return the cluster time of an entry between `base` and the end of the log."""
        position = raft_index - self.base.index - 1
        assert -1 <= position < len(self._entries), f"no time of {raft_index} after {self.base}"
        return self._entries[position].time if position >= 0 else self.base_time

    def matches(self, raft_index: int, term: int) -> bool:
        """Return whether the log contains this entry. Entries before `base` never match."""
        if not self.base.index <= raft_index <= self.last_index:
            return False
        return self.term(raft_index) == term

    @property
    def disk_full(self) -> bool:
        return self.room_index != _UNLIMITED

    @property
    def has_gap(self) -> bool:
        """Whether entries were dropped from memory without having been written to disk.

        A snapshot must cover them before the on-disk log can continue.
        """
        return self.writing_index < self.base.index

    @property
    def writable_index(self) -> int:
        """The index of the last entry that is on disk or can be written now.

        A full disk still accepts Raft's small internal entries, because space is reserved for them.
        """
        if self.has_gap:
            return self.writing_index
        end = min(self.last_index, max(self.writing_index, self.room_index))
        while end < self.last_index and self._entries[end - self.base.index].kind != NORMAL:
            end += 1
        return end

    @property
    def promised_index(self) -> int:
        """The last index that counts when voting. Later entries are unacknowledged and uncommitted.

        This is the end of the log, except while the disk is full.
        """
        return max(self.writable_index, self.commit_index)

    @property
    def applicable_index(self) -> int:
        """The index of the last entry that can be applied.

        A committed entry normally waits until it is on this server's disk too. While the disk is
        full or slow, the wait is skipped, which is safe because a quorum has the entry on disk.
        """
        if self.disk_full or self.disk_is_slow or self.has_gap:
            return self.commit_index
        return min(self.commit_index, self.stable_index)

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Return whether a candidate's log is at least as up to date as this log (thesis 3.6.1).

        This check keeps a candidate that lacks a committed entry from winning a majority. Terms are
        compared first, because a longer log may end with entries that a later leader overwrote.
        """
        own_index = self.promised_index
        return (last_term, last_index) >= (self.term(own_index), own_index)

    def find_hint(self, raft_index: int, term: int) -> EntryID:
        """Return the last entry up to raft_index whose term is at most `term`.

        Returns NO_ENTRY if that entry is compacted.
        """
        # The entries are sorted by term (invariant 3).
        end = max(0, min(raft_index, self.last_index) - self.base.index)
        position = bisect_right(self._entries, term, 0, end, key=_term_of)
        if position > 0:
            entry = self._entries[position - 1]
            return EntryID(entry.index, entry.term)
        if raft_index >= self.base.index and self.base.term <= term:
            return self.base
        return NO_ENTRY

    def slice(self, first_index: int, max_bytes: int) -> list[Entry]:
        """Return as many entries from first_index as fit in max_bytes, but at least one.

        Returns an empty list if first_index is past the end of the log.
        """
        assert first_index > self.base.index, f"no entry {first_index} after {self.base}"
        return self._slice(first_index, self.last_index, max_bytes)

    def size_since(self, raft_index: int) -> int:
        """Return the size of all entries in memory after raft_index."""
        position = min(max(raft_index, self.base.index), self.last_index) - self.base.index
        return self._byte_ends[-1] - self._byte_ends[position]

    def samples(self, last_index: int) -> list[Sample]:
        """Return the samples of the log up to last_index; see `raft.consensus.samples`."""
        samples = [sample for sample in self._samples if sample.index <= last_index]
        add_samples(samples, self._entries, last_index - self.base.index)
        return samples

    def samples_at(self, indexes: list[int]) -> list[Sample]:
        """Return a sample of each of these entries that is in memory."""
        positions = [raft_index - self.first_index for raft_index in indexes]
        return [sample_of(self._entries[at]) for at in positions if 0 <= at < len(self._entries)]

    # --------------------------------------------------------------------------------- changes

    def adopt_samples(self, samples: Sequence[Sample]) -> None:
        """Take the samples of the compacted entries from a log that is known to contain `base`."""
        base = self.base
        self._samples = [sample for sample in samples if sample.index <= base.index]
        if base.index > (self._samples[-1].index if self._samples else 0):
            self._samples.append(Sample(base.index, base.term, 0))

    def append(self, entry: Entry) -> None:
        """Append an entry.

        A leader never changes its log in any other way, so its followers' acknowledgements stay
        valid (thesis 3.5, Leader Append-Only).
        """
        raft_index, term, time = entry.index, entry.term, entry.time
        last_index, last_term, last_time = self.last_index, self.last_term, self.last_time
        assert raft_index == last_index + 1, f"entry {raft_index} after {last_index}"
        assert term >= last_term, f"entry {raft_index}@{term} after term {last_term}"
        assert time >= last_time, f"entry {raft_index} of time {time} after {last_time}"
        self._entries.append(entry)
        self._byte_ends.append(self._byte_ends[-1] + len(entry.data) + ENTRY_OVERHEAD)
        self.last_index, self.last_term, self.last_time = raft_index, term, time

    def merge(self, entries: Sequence[Entry]) -> bool:
        """Merge the leader's entries into a follower's log, which must contain the preceding entry.

        An existing entry is removed only if it conflicts with a new one, so that a delayed Append
        cannot remove entries that a later Append has added (thesis 3.5).

        Returns False and changes nothing if a term or time would decrease, which indicates a faulty
        leader.
        """
        if entries and entries[0].index <= self.last_index:
            entries = entries[self._count_known(entries) :]
        if entries:
            first = entries[0]
            if first.term < self.term(first.index - 1) or first.time < self.time(first.index - 1):
                return False
            if first.index <= self.last_index:
                self._truncate(first.index)
            for entry in entries:
                self.append(entry)
        return True

    def restore(self, base: EntryID, base_time: int) -> None:
        """Replace the whole log with a snapshot whose last entry is `base`.

        The snapshot's entries count as applied, because the state machine restores the snapshot
        before it applies anything else.
        """
        assert base.index > self.commit_index, f"snapshot {base}, commit {self.commit_index}"
        samples = self.samples(self.commit_index)
        self.base, self.base_time = base, base_time
        self.adopt_samples(samples)
        self._entries.clear()
        self._byte_ends = array("q", [0])
        self.last_index = self.stable_index = self.writing_index = base.index
        self.last_term, self.last_time = base.term, base_time
        self.commit_index = self.applied_index = base.index

    # ------------------------------------------------------------------------------ durability

    def unwritten(self) -> list[Entry]:
        """Return the entries that can be written now and are not yet part of any write."""
        base_index, end = self.base.index, self.writable_index
        return self._entries[self.writing_index - base_index : end - base_index]

    def mark_writing(self) -> None:
        """Record that a write of all the `unwritten()` entries has started."""
        self.writing_index = self.writable_index

    def withdraw(self, first_index: int) -> None:
        """Record that a write of the entries from first_index onward failed for lack of space.

        The entries stay in memory until space is available.
        """
        # Never go below `stable_index`: a snapshot may have replaced the log during the write.
        self.writing_index = max(self.stable_index, min(self.writing_index, first_index - 1))
        if self.disk_full:
            self.room_index = self.writing_index

    def forget_unpromised(self) -> None:
        """Remove the entries after `promised_index`, which a candidate must not claim to have."""
        if self.promised_index < self.last_index:
            self._truncate(self.promised_index + 1)

    def skip_to(self, raft_index: int) -> None:
        """Skip writing the entries up to raft_index, because a durable snapshot covers them."""
        self.writing_index = max(self.writing_index, raft_index)

    def report_disk_full(self, *, full: bool) -> None:
        """Stop writing new proposals while the disk is full, or resume when it has space."""
        if full != self.disk_full:
            self.room_index = self.last_index if full else _UNLIMITED

    def mark_stable(self, raft_index: int, term: int) -> None:
        """Record that the entries up to raft_index are durable."""
        # A new leader may have replaced the entry during the write, so check its term. Also check
        # `writing_index`: if the entry was replaced and then appended again, its term matches, but
        # the disk may hold the replacement until the entry is rewritten.
        if self.stable_index < raft_index <= self.writing_index:
            # A compacted entry needs no check: it was committed, so it cannot have been replaced.
            if raft_index <= self.base.index or self.matches(raft_index, term):
                self.stable_index = raft_index

    # -------------------------------------------------------------------------- commit and apply

    def commit_to(self, raft_index: int) -> bool:
        """Advance the commit index to raft_index, and return whether it changed.

        An index past the end of the log is ignored, because it means that the sender is mistaken
        about which entries this log contains.
        """
        if not self.commit_index < raft_index <= self.last_index:
            return False
        self.commit_index = raft_index
        return True

    def committed_slice(self, max_bytes: int) -> list[Entry]:
        """Return the next entries to apply, up to max_bytes, but at least one if there are any."""
        return self._slice(self.applied_index + 1, self.applicable_index, max_bytes)

    def applied_to(self, raft_index: int) -> None:
        assert raft_index <= self.commit_index, f"applied {raft_index}, commit {self.commit_index}"
        self.applied_index = max(self.applied_index, raft_index)

    def compact(self, raft_index: int) -> None:
        """Remove the entries up to raft_index.

        A durable snapshot must cover them, either now or later; see `has_gap`.
        """
        assert raft_index <= self.applied_index, (
            f"compacting to {raft_index}, applied {self.applied_index}"
        )
        count = raft_index - self.base.index
        if count <= 0:
            return
        last = self._entries[count - 1]
        self.base, self.base_time = EntryID(raft_index, last.term), last.time
        add_samples(self._samples, self._entries, count)
        del self._entries[:count]
        del self._byte_ends[:count]

    def check(self) -> None:
        """Assert invariants 1 and 2. The methods that change entries assert 3 and 4."""
        base, applied, commit = self.base.index, self.applied_index, self.commit_index
        stable, writing, last = self.stable_index, self.writing_index, self.last_index
        assert base <= applied, f"base {base}, applied {applied}"
        assert applied <= commit, f"applied {applied}, commit {commit}"
        assert commit <= last, f"commit {commit}, last {last}"
        assert stable <= writing, f"stable {stable}, writing {writing}"
        assert writing <= last, f"writing {writing}, last {last}"
        kept = len(self._entries)
        assert kept == last - base, f"{kept} entries after {base}, last {last}"
        assert len(self._byte_ends) == kept + 1, f"{len(self._byte_ends)} sizes, {kept} entries"

    # --------------------------------------------------------------------------------- helpers

    def _count_known(self, entries: Sequence[Entry]) -> int:
        """Return the length of the prefix of `entries` that the log already contains."""
        for position, entry in enumerate(entries):
            # A compacted entry was committed, so it is the same in every log (thesis 3.6.3).
            if entry.index > self.base.index and not self.matches(entry.index, entry.term):
                return position
        return len(entries)

    def _truncate(self, first_index: int) -> None:
        assert first_index > self.commit_index, (
            f"entry {first_index} conflicts, commit {self.commit_index}"
        )
        count = first_index - self.base.index - 1
        del self._entries[count:]
        del self._byte_ends[count + 1 :]
        self.last_index = first_index - 1
        self.last_term, self.last_time = self.term(self.last_index), self.time(self.last_index)
        self.stable_index = min(self.stable_index, self.last_index)
        self.writing_index = min(self.writing_index, self.last_index)

    def _slice(self, first_index: int, last_index: int, max_bytes: int) -> list[Entry]:
        start = first_index - self.base.index - 1
        end = last_index - self.base.index
        limit = self._byte_ends[start] + max_bytes if start < end else 0
        if start < end and self._byte_ends[end] > limit:
            # `_byte_ends[0]` belongs to `base`, so `_entries[i]` ends at `_byte_ends[i + 1]`.
            fitting = bisect_right(self._byte_ends, limit, start + 1, end + 1) - 1
            end = max(start + 1, fitting)
        return self._entries[start:end]
