"""Rebuilds a server's state after a restart from its log and its newest snapshot.

These are pure functions. `LogImage` replays the log's writes, and `recover` adds the snapshot.
Inconsistencies are reported and never repaired, because a server that forgets an entry or a vote
endangers the whole cluster, whereas one that refuses to start does not.
"""

from dataclasses import dataclass, field

from raft.codec import Batch, DecodeError
from raft.errors import RaftError
from raft.interfaces import Recovered
from raft.types import NO_ENTRY, NO_HARD_STATE, Entry, EntryID, HardState, SnapshotMeta


class Unrecoverable(RaftError):
    """The files are incomplete or inconsistent, so the state cannot be recovered from them."""


@dataclass(slots=True)
class LogImage:
    """The state of the log after replaying some of its records.

    Invariants:
      1. `entries` are consecutive and begin at base_index + 1.
      2. Their terms and times never decrease.
    """

    base_index: int = 0
    # The term of the entry at base_index, or 0 if there is none or a later write has replaced it.
    base_term: int = 0
    entries: list[Entry] = field(default_factory=list)
    hard_state: HardState = NO_HARD_STATE
    # The index and term of the last snapshot that replaced the whole log.
    marker: EntryID = NO_ENTRY

    @property
    def last(self) -> EntryID:
        """The ID of the last entry, or the base index and term if there are no entries."""
        if self.entries:
            return EntryID(self.entries[-1].index, self.entries[-1].term)
        return EntryID(self.base_index, self.base_term)

    def replay(self, batch: Batch) -> None:
        """Apply the next write. Raises DecodeError if it is inconsistent with the earlier ones."""
        if batch.snapshot is not None:
            self.base_index, self.base_term = self.marker = batch.snapshot.id
            self.entries = []
        if batch.entries:
            self._append(batch.entries)
        if batch.hard_state.term < self.hard_state.term:
            raise DecodeError(
                f"the term decreases from {self.hard_state.term} to {batch.hard_state.term}"
            )
        self.hard_state = batch.hard_state

    def _append(self, entries: list[Entry]) -> None:
        first = entries[0]
        kept = first.index - self.base_index - 1
        if kept > len(self.entries):
            raise DecodeError(f"entries are missing between {self.last} and {first.index}")
        if kept < 0:
            # The new entries start before the base, so they replace all the replayed entries.
            self.base_index, self.base_term = first.index - 1, 0
            kept = 0
        before = self.entries[kept - 1].term if kept else self.base_term
        if first.term < before:
            raise DecodeError(
                f"entry {first.index}@{first.term} follows an entry of the later term {before}"
            )
        if kept and first.time < self.entries[kept - 1].time:
            raise DecodeError(
                f"entry {first.index} has an earlier time ({first.time}) than its predecessor"
            )
        del self.entries[kept:]
        self.entries += entries


def recover(
    image: LogImage, snapshot: SnapshotMeta | None, metadata: bytes
) -> tuple[Recovered, bool]:
    """Combine the log with the newest intact snapshot.

    Returns (state, replaced). If `replaced` is true, the whole log is obsolete. The caller must
    then record the snapshot in the log before any other write, or the next restart would replay new
    entries on top of the obsolete ones. Raises Unrecoverable if the files are incomplete or
    inconsistent.
    """
    raft_index = snapshot.index if snapshot is not None else 0
    if image.marker.index > raft_index:
        raise Unrecoverable(
            f"the log begins after a snapshot at index {image.marker.index}, "
            f"but {_newest(snapshot)}"
        )
    if image.base_index > raft_index:
        raise Unrecoverable(
            f"the log begins at index {image.base_index + 1}, but {_newest(snapshot)}"
        )
    hard_state = image.hard_state
    entries, replaced = image.entries, False
    if snapshot is not None:
        replaced = not _agrees(image, snapshot)
        entries = [] if replaced else image.entries[raft_index - image.base_index :]
        if entries and entries[0].time < snapshot.time:
            raise Unrecoverable(f"entry {entries[0].index} is older than the snapshot before it")
        if snapshot.term > hard_state.term:
            hard_state = HardState(snapshot.term, 0, hard_state.commit)
        if raft_index > hard_state.commit:
            hard_state = hard_state._replace(commit=raft_index)
    last_index = entries[-1].index if entries else raft_index
    if hard_state.commit > last_index:
        raise Unrecoverable(
            f"entries up to {hard_state.commit} were committed, but the log ends at {last_index}"
        )
    if entries and entries[-1].term > hard_state.term:
        raise Unrecoverable(
            f"the log holds an entry of term {entries[-1].term}, "
            f"but the server has seen no term beyond {hard_state.term}"
        )
    return Recovered(metadata, hard_state, snapshot, entries), replaced


def _agrees(image: LogImage, snapshot: SnapshotMeta) -> bool:
    """Return whether the log contains the snapshot's last entry (thesis 5.3).

    If not, the server received this snapshot from a leader and crashed before updating the log.
    """
    raft_index = snapshot.index
    if raft_index > image.last.index:
        return False
    if raft_index == image.base_index:
        term = image.base_term
    else:
        term = image.entries[raft_index - image.base_index - 1].term
    if term == snapshot.term:
        return True
    if image.hard_state.commit >= raft_index:
        raise Unrecoverable(
            f"the snapshot {snapshot.id} contradicts the committed entry {raft_index}@{term}"
        )
    return False


def _newest(snapshot: SnapshotMeta | None) -> str:
    if snapshot is None:
        return "there is no readable snapshot"
    return f"the newest readable snapshot ends at {snapshot.index}"
