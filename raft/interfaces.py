"""The contract between the consensus core and its surroundings.

`Core.ready()` returns a `Ready`, which lists what to send, write and apply. The driver
(`raft.runtime.driver`) does that work using three components that the program provides: a
`Storage`, a `Transport` and a `StateMachine`. In production, the components use files and sockets.
In the simulation, they run in virtual time.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from raft.membership import ConfigChange
from raft.messages import Envelope
from raft.types import NO_HARD_STATE, Configuration, Entry, HardState, Sample, SnapshotMeta


@dataclass(slots=True)
class Write:
    """One atomic disk write, and the messages to send once it is durable.

    Storage writes `snapshot`, `entries` and `hard_state`, in that order. A write that changes
    nothing is a probe to detect a hung disk. It must reach the disk, but must not take up space.
    """

    hard_state: HardState
    # Consecutive entries, which replace any existing entries at or after the first one's index.
    entries: list[Entry]
    # If set, the log is discarded and restarted from this snapshot, whose file is already durable.
    snapshot: SnapshotMeta | None
    # Votes and acknowledgements. Messages that this server addresses to itself go to `Core.step`,
    # which is how a leader counts its own write towards the quorum (thesis 10.2.1).
    messages: list[Envelope]


class ReadState(NamedTuple):
    """Permission to serve the reads for `context` once entry `read_index` has been applied."""

    context: int
    read_index: int


class Rejected(NamedTuple):
    """A proposal from this server that was rejected, and is not in any log."""

    kind: int  # NORMAL or CONFIG
    data: bytes
    reason: str


@dataclass(slots=True)
class Ready:
    """A batch of work for the driver. Empty lists and None mean that there is nothing to do."""

    # Send these immediately, without waiting for `write`.
    messages: list[Envelope]
    reads: list[ReadState]
    rejected: list[Rejected]
    # Make this durable, then call `Core.written`. None while an earlier write is in progress.
    write: Write | None = None
    # Apply these committed entries in order, then call `Core.applied`. They are already durable on
    # this server, unless its disk is full or slow.
    committed: list[Entry] = field(default_factory=list)
    # Restore the state machine from this snapshot, which is durable, then call `Core.applied`.
    restore: SnapshotMeta | None = None


@dataclass(slots=True)
class Recovered:
    """The state that was read from disk at startup. The defaults describe a new server.

    The commit index lies between the snapshot and the last entry, and no entry has a higher term
    than `hard_state`.
    """

    # The bytes that the program passed when it created the storage.
    metadata: bytes = b""
    hard_state: HardState = NO_HARD_STATE
    # The newest readable snapshot. Restore the state machine from it before the first `Ready`.
    snapshot: SnapshotMeta | None = None
    # The consecutive entries that follow `snapshot`. The last ones may be uncommitted.
    entries: list[Entry] = field(default_factory=list)
    # Samples of the entries that `snapshot` covers, as far as they are known.
    samples: list[Sample] = field(default_factory=list)


class Storage(Protocol):
    """The interface to the disk. A method always returns before its callbacks are invoked."""

    def write(self, write: Write, done: Callable[[], None]) -> None:
        """Make `write` durable, then call `done`.

        The driver starts one write at a time. If the disk is full, the storage calls
        `Driver.write_refused` instead. Any other failure stops the server.
        """

    def save_snapshot(
        self,
        meta: SnapshotMeta,
        chunks: Iterator[bytes],
        done: Callable[[], None],
        given_up: Callable[[], None],
    ) -> None:
        """Durably save a snapshot of this server's state, then call `done`.

        Calls `given_up` instead if the disk is full.
        """

    def read_snapshot(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Return a durable snapshot's chunks. Raises CorruptRecord if the file is corrupt."""


class Transport(Protocol):
    """The interface to the network, which is allowed to lose messages.

    Call `Node.report_reachable` for each new connection. Otherwise, the peer drops the first
    message, and asks for the summary of this server's log before it accepts any.
    """

    def send(self, envelopes: list[Envelope]) -> None:
        """Send each message to its recipient, without blocking or raising."""


class StateMachine(Protocol):
    """The application that the log replicates.

    It must be deterministic: the same calls produce the same state on every server.

    A state machine with a large state may also define `restore_in_steps`, which takes the same
    arguments as `restore` and returns an iterator that restores in short steps. The server does
    other work between steps, but does not call `apply` or `capture` until the restore is complete.
    """

    def apply(self, entries: list[Entry]) -> int | None:
        """Apply committed NORMAL and NOOP entries in order.

        To avoid blocking for too long, this may stop early and return how many entries it applied
        (at least one). The remaining entries are passed again after other work has run.
        """

    def apply_config(self, entry: Entry, change: ConfigChange) -> bool:
        """Return True to accept a committed configuration change, or False to cancel it.

        Every server must make the same decision.
        """

    def configured(self, configuration: Configuration) -> None:
        """Receive the current configuration, at startup and after each change or restore."""

    def capture(self) -> Iterator[bytes]:
        """Return the current state in chunks.

        The chunks may be produced later, in another thread, while the state machine changes. They
        must still describe the state at the time of this call.
        """

    def restore(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> None:
        """Replace the entire state with a snapshot. Raises CorruptRecord if it is malformed."""

    def reject(self, rejected: Rejected) -> None:
        """Handle a proposal from this server that was rejected and never entered any log."""
