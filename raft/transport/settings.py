"""The settings that all parts of the transport share, and the interfaces of its user."""

import asyncio
import math
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass
from random import Random
from ssl import SSLContext
from typing import Protocol

from raft.codec import MAX_FRAME_BYTES, OLDEST_VERSION
from raft.errors import PeerRejected
from raft.messages import Envelope
from raft.transport.handshake import Hello
from raft.transport.network import Network
from raft.transport.stream import PeerStream
from raft.types import SnapshotMeta


class Events(Protocol):
    """Receives the events of the transport.

    The event loop calls all methods, never `Transport.send`. Their exceptions reach the exception
    handler of the loop.

    An optional method `on_receiving(peer_id)` is called whenever a part of a large message arrives.
    Pass it on to `Node.report_receiving`, or a slow link can cause elections.
    """

    def on_envelopes(self, envelopes: list[Envelope]) -> None:
        """Messages to this member have arrived together."""

    def on_unreachable(self, peer_id: int) -> None:
        """Messages to this peer are lost from now on. Reported once until it is reached again."""

    def on_reachable(self, peer_id: int) -> None:
        """Messages to this peer reach it from now on."""

    def on_stream_lost(self, peer_id: int) -> None:
        """The peer's connection to this member has ended, perhaps because the peer has failed."""

    def on_rejected(self, peer_id: int, error: PeerRejected) -> None:
        """The peer refuses this member. Reported once per text. A `MemberRemoved` is final."""

    def on_snapshot_sent(self, peer_id: int, *, delivered: bool) -> None:
        """An `InstallSnapshot` was delivered with its snapshot, or the transfer has failed."""


class SnapshotReceiver(Protocol):
    """Writes one received snapshot to the disk. It may block, because a thread calls it.

    After the last `write` comes either `commit` or `abort`. After a failed `commit` comes `abort`.
    """

    def write(self, data: bytes) -> None:
        """Add the next bytes. Raises CorruptRecord as soon as they are wrong, or OSError."""

    def commit(self) -> None:
        """Make the snapshot durable. Raises CorruptRecord if it is incomplete, or OSError."""

    def abort(self) -> None:
        """Remove the incomplete snapshot."""


class SnapshotFiles(Protocol):
    """Reads and writes snapshots. It may block, because a thread calls it."""

    def open_snapshot(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Return the bytes of a durable snapshot, in pieces. Raises CorruptRecord or OSError."""

    def receive_snapshot(self, meta: SnapshotMeta) -> SnapshotReceiver:
        """Begin the snapshot `meta`, which another member sends. Raises OSError."""


@dataclass(frozen=True, slots=True)
class Tuning:
    """Time limits and size limits. The defaults suit members that are milliseconds apart."""

    # A connection is closed after `silent_ticks` ticks without data; an idle one sends an empty
    # frame in each tick.
    tick_seconds: float = 1.0
    silent_ticks: int = 5
    # For each step of an outgoing connection: DNS lookup, TCP, TLS and the peer handshake.
    dial_seconds: float = 10.0
    # For each step of an incoming connection: the TLS handshake, the first byte, the `Hello`.
    handshake_seconds: float = 10.0
    # The wait after the first failed attempt, and the longest; see `Peer`.
    first_backoff_seconds: float = 0.02
    last_backoff_seconds: float = 0.5
    # A snapshot is given up after this time without progress, or if its receiver got fewer bytes in
    # this time. The whole transfer may take hours.
    stall_seconds: float = 10.0
    least_stall_bytes: int = 64 * 1024
    # For the receiver of a snapshot to verify it and make it durable after the last byte.
    commit_seconds: float = 120.0
    # Messages to a peer are dropped while more than this waits for it. Raft repeats them if needed.
    max_buffer_bytes: int = 16 * 1024 * 1024
    max_frame_bytes: int = MAX_FRAME_BYTES
    # For frames from an unknown server, because decoding can take thirty times the size in memory.
    # Only a single message can be larger, and has to wait until this member knows the sender.
    max_unknown_frame_bytes: int = 16 * 1024 * 1024
    # The time in which `stop` sends what was written before.
    stop_seconds: float = 1.0

    @classmethod
    def for_election_timeout(cls, seconds: float) -> "Tuning":
        """Return the defaults, with each network timeout raised to at least this one."""
        default = cls()
        return cls(
            silent_ticks=max(default.silent_ticks, math.ceil(seconds / default.tick_seconds)),
            dial_seconds=max(default.dial_seconds, seconds),
            handshake_seconds=max(default.handshake_seconds, seconds),
            stall_seconds=max(default.stall_seconds, seconds),
        )


@dataclass(slots=True)
class Local:
    """This member, as the parts of its transport see it."""

    member_id: int
    cluster_id: int
    # Where the others can dial this member.
    peer_urls: tuple[str, ...]
    # What it says about itself: its release, or the text of `raft.runtime.members.introduce`
    introduction: str
    command_version: int
    # Called with the ID of a peer after it has said its command version.
    on_command_version: Callable[[int], None]
    events: Events
    files: SnapshotFiles
    random: Random
    tuning: Tuning
    # Returns the context for an https URL. Called for each connection, because certificates are
    # renewed. Without it, https URLs cannot be dialed.
    client_tls: Callable[[], SSLContext] | None
    network: Network
    # Starts a task, which ends at the latest when the transport stops.
    spawn: Callable[[Coroutine[None, None, None]], asyncio.Task[None]]
    # All connected streams, also those of peers that were removed.
    streams: set[PeerStream]
    # Older versions of the peer protocol are refused.
    oldest_version: int = OLDEST_VERSION

    def hello(self, recipient: int, *, snapshot: bytes = b"") -> Hello:
        """Return the first message of a connection to `recipient`."""
        return Hello(
            cluster_id=self.cluster_id,
            sender=self.member_id,
            recipient=recipient,
            text=self.introduction,
            peer_urls=self.peer_urls,
            snapshot=snapshot,
            oldest=self.oldest_version,
        )
