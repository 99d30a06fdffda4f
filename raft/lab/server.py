"""A lab server: a core with an in-memory driver, disk and state machine.

Nothing runs in the background. Each method feeds one input to the core, does all the resulting
work, and returns the messages that the server sends. The state machine is simply the list of
applied entries.
"""

import logging
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TypeAlias

from raft.consensus.config import CoreConfig
from raft.consensus.core import Core
from raft.consensus.invariants import Moment, check
from raft.interfaces import ReadState, Ready, Recovered, Rejected, Write
from raft.membership import ADD_VOTER, Change, ConfigChange, decode_change, encode_change
from raft.messages import Envelope, Message
from raft.types import (
    CONFIG,
    NO_HARD_STATE,
    NORMAL,
    Entry,
    EntryID,
    HardState,
    SnapshotMeta,
)

State: TypeAlias = tuple[EntryID, ...]
MakeCore: TypeAlias = Callable[
    [CoreConfig, Recovered, random.Random, Callable[[], int], logging.Logger], Core
]

# The initial hard state of every server in a new cluster.
FIRST_HARD_STATE = HardState(term=1, vote=0, commit=1)


@dataclass(slots=True)
class Disk:
    """The data that survives a crash."""

    hard_state: HardState = NO_HARD_STATE
    snapshot: SnapshotMeta | None = None
    # The snapshot's contents: the IDs of all NORMAL entries that it covers.
    snapshot_state: State = ()
    entries: list[Entry] = field(default_factory=list)

    def write(self, write: Write, fetch: Callable[[EntryID], State]) -> None:
        """Perform a write. `fetch` returns the contents of a snapshot."""
        if write.snapshot is not None:
            self.save(write.snapshot, fetch(write.snapshot.id))
            self.entries = []
        if write.entries:
            first_index = write.entries[0].index
            self.entries = [entry for entry in self.entries if entry.index < first_index]
            self.entries += write.entries
        self.hard_state = write.hard_state

    def save(self, meta: SnapshotMeta, state: State) -> None:
        self.snapshot, self.snapshot_state = meta, state

    def recovered(self) -> Recovered:
        base_index = self.snapshot.index if self.snapshot else 0
        entries = [entry for entry in self.entries if entry.index > base_index]
        hard_state = self.hard_state._replace(commit=max(self.hard_state.commit, base_index))
        return Recovered(hard_state=hard_state, snapshot=self.snapshot, entries=entries)


def bootstrap_disk(voters: tuple[int, ...]) -> Disk:
    """Return a server's initial disk, whose only entry adds all of a new cluster's voters."""
    change = ConfigChange(tuple(Change(ADD_VOTER, voter) for voter in voters))
    entry = Entry(1, 1, CONFIG, encode_change(change))
    return Disk(hard_state=FIRST_HARD_STATE, entries=[entry])


class Checks:
    """Hooks that do nothing by default. Subclasses raise an exception if a rule is violated."""

    def changed(self, server: LabServer) -> None:
        """Check the server after an input."""

    def sent(self, server: LabServer, envelope: Envelope) -> None:
        """Check a message that the server sends."""

    def applies(self, server: LabServer, entry: Entry) -> None:
        """Check an entry before the state machine applies it."""


class Invariants(Checks):
    """Runs `raft.consensus.invariants` and checks that only durable entries are applied."""

    def __init__(self) -> None:
        self._moment: Moment | None = None

    def changed(self, server: LabServer) -> None:
        self._moment = check(self._moment, server.core)

    def sent(self, server: LabServer, envelope: Envelope) -> None:
        assert envelope.recipient != server.id, f"to itself: {envelope}"

    def applies(self, server: LabServer, entry: Entry) -> None:
        log = server.core.log
        if log.disk_full or log.disk_is_slow or log.has_gap:
            return
        durable = {EntryID(stored.index, stored.term) for stored in server.disk.entries}
        assert (entry.index, entry.term) in durable, f"{entry} is applied before it is on disk"

    def forget(self) -> None:
        """Discard the previous state, so that the next check does not compare against it."""
        self._moment = None


class LabServer:
    """A core with its driver, disk and state machine. Methods return the outgoing messages."""

    def __init__(
        self,
        config: CoreConfig,
        disk: Disk,
        seed: int,
        logger: logging.Logger,
        fetch: Callable[[EntryID], State],
        make_core: MakeCore = Core,
        checks: Checks | None = None,
    ) -> None:
        """Start a server from `disk`. `fetch` simulates downloading a snapshot file."""
        self.config = config
        self.disk = disk
        self.fetch = fetch
        # The monotonic clock, in nanoseconds.
        self.now = seed
        rng = random.Random(seed)
        self.core = make_core(config, disk.recovered(), rng, lambda: self.now, logger)
        self.state: list[EntryID] = list(disk.snapshot_state)
        # All entries applied since the server started.
        self.applied: list[Entry] = []
        self.reads: list[ReadState] = []
        self.rejected: list[Rejected] = []
        self.restored: list[SnapshotMeta] = []
        self.writing: Write | None = None
        # If true, a write completes only when `finish_write` is called.
        self.holds_writes = False
        # Whether the state machine cancels configuration changes.
        self.cancels_changes = False
        self.checks: Checks = Invariants() if checks is None else checks
        self.check()

    @property
    def id(self) -> int:
        return self.config.server_id

    def check(self) -> None:
        self.checks.changed(self)

    def tick(self, count: int = 1) -> list[Envelope]:
        sent: list[Envelope] = []
        for _ in range(count):
            self.now += round(self.config.tick_seconds * 1e9)
            self.core.tick()
            self.check()
            sent += self.run()
        return sent

    def step(self, envelope: Envelope) -> list[Envelope]:
        return self.do(lambda core: core.step(envelope))

    def do(self, action: Callable[[Core], None]) -> list[Envelope]:
        action(self.core)
        self.check()
        return self.run()

    def run(self) -> list[Envelope]:
        """Do all the work that the core has ready."""
        sent: list[Envelope] = []
        while self.core.has_ready():
            ready = self.core.ready()
            self.check()
            sent += self._carry_out(ready)
        return sent

    def receive(self, sender: int, message: Message, term: int | None = None) -> list[Envelope]:
        """Handle a message from `sender`. The term defaults to this server's."""
        own_term = self.core.term
        return self.step(Envelope(sender, self.id, own_term if term is None else term, message))

    def finish_write(self) -> list[Envelope]:
        """Complete the pending write and send the messages that were waiting for it."""
        write, self.writing = self.writing, None
        assert write is not None, "no write is in flight"
        self.disk.write(write, self.fetch)
        self.core.written(write)
        self.check()
        sent: list[Envelope] = []
        for envelope in write.messages:
            if envelope.recipient == self.id:
                self.core.step(envelope)
                self.check()
            else:
                self.checks.sent(self, envelope)
                sent.append(envelope)
        return sent + self.run()

    def save_snapshot(self) -> SnapshotMeta:
        meta = self.core.make_snapshot_meta()
        self.disk.save(meta, tuple(self.state))
        self.core.snapshot_saved(meta)
        self.check()
        return meta

    def compact(self, raft_index: int) -> None:
        self.core.compact(raft_index)
        self.check()

    def _carry_out(self, ready: Ready) -> list[Envelope]:
        sent = list(ready.messages)
        for envelope in sent:
            self.checks.sent(self, envelope)
        if ready.write is not None:
            assert self.writing is None, f"{self.writing} is in flight"
            self.writing = ready.write
        if ready.restore is not None:
            assert self.disk.snapshot == ready.restore, f"{ready.restore} is not durable"
            self.state = list(self.disk.snapshot_state)
            self.restored.append(ready.restore)
            self.core.applied(ready.restore.index)
            self.check()
        for entry in ready.committed:
            self._apply(entry)
        if ready.committed:
            self.core.applied(ready.committed[-1].index)
            self.check()
        self.reads += ready.reads
        self.rejected += ready.rejected
        if ready.write is not None and not self.holds_writes:
            sent += self.finish_write()
        return sent

    def _apply(self, entry: Entry) -> None:
        self.checks.applies(self, entry)
        self.applied.append(entry)
        if entry.kind == NORMAL:
            self.state.append(EntryID(entry.index, entry.term))
        elif entry.kind == CONFIG:
            change = None if self.cancels_changes else decode_change(entry.data)
            self.core.apply_config(entry, change)
            self.check()
