"""The interfaces through which a server uses Raft and its peer connections.

They are implemented by `raft.Node` and `raft.transport.Transport`, and by `pyetcd/sim/node.py` in
the simulation.
"""

from collections.abc import Callable, Iterable
from typing import Protocol

from raft import ConfigChange, Core, DiskDurations, Envelope, Leadership
from raft.transport import PeerStats


class RaftNode(Protocol):
    """The replicated log of this member."""

    @property
    def core(self) -> Core:
        """Raft's state, which callers must not modify."""

    @property
    def leadership(self) -> Leadership: ...

    @property
    def disk_durations(self) -> DiskDurations: ...

    # The number of heartbeats that were sent a whole interval late
    late_heartbeats: int

    def propose(self, data: bytes) -> None:
        """Propose an entry. Raises ProposalDropped or Stopped."""

    def propose_config(self, change: ConfigChange) -> None:
        """Propose a membership change. Raises ProposalDropped or Stopped."""

    def read_index(self, done: Callable[[], None]) -> None:
        """Call `done` once all entries committed so far are applied. Raises Stopped."""

    def save_snapshot(self, given_up: Callable[[], None]) -> bool:
        """Start a snapshot. Return False if one is in progress or nothing has changed.

        `given_up` is called if the snapshot is abandoned because the disk is full.
        """

    def limit_log(self, max_bytes: int) -> None:
        """Evict entries beyond `max_bytes` from memory, even if no snapshot covers them yet."""

    async def transfer_leadership(self, transferee: int, timeout_seconds: float) -> None:
        """Transfer leadership to `transferee`. Raises RaftError or TimeoutError."""

    def campaign(self) -> None:
        """Start an election now."""

    def receive(self, envelopes: list[Envelope]) -> None:
        """Process messages from other members."""

    def report_unreachable(self, server_id: int) -> None:
        """Report that messages to a server are being lost."""

    def report_reachable(self, server_id: int) -> None: ...

    def report_receiving(self, server_id: int) -> None:
        """Report that part of a large message from a server has arrived."""

    def report_leader_lost(self) -> None:
        """Start an election soon, because the leader has probably stopped."""

    def report_snapshot(self, server_id: int, delivered: bool) -> None: ...


class RaftObserver(Protocol):
    """Observes Raft's activity on this member.

    Its methods run as separate event-loop callbacks, so that a bug in them cannot stop the member.
    """

    def on_envelopes(self, envelopes: list[Envelope]) -> None:
        """Messages from other members have arrived."""

    def on_leadership(self, leadership: Leadership) -> None:
        """The term, the leader or the role has changed."""


class Peers(Protocol):
    """The connections to the other members."""

    @property
    def peer_ids(self) -> list[int]:
        """The sorted IDs of the members that are connected or being dialed."""

    def active_since(self, peer_id: int) -> float | None:
        """Return the loop time at which the connection to a peer was established, or None."""

    def hears(self, peer_id: int) -> bool:
        """Return whether a peer has an inbound connection to this member."""

    def is_connected(self, peer_id: int) -> bool:
        """Return whether messages can be exchanged in both directions."""

    def introduction(self, peer_id: int) -> str:
        """Return the introduction that a peer sent in its most recent handshake."""

    def stats(self, peer_id: int) -> PeerStats | None: ...

    def add_peer(self, peer_id: int, urls: list[str]) -> None:
        """Connect to a member, or replace its URLs."""

    def update_peer(self, peer_id: int, urls: list[str]) -> None:
        """Replace a peer's URLs, ignoring unknown peers."""

    def remove_peer(self, peer_id: int) -> None:
        """Close the connections to a member."""

    def mark_removed(self, member_ids: Iterable[int]) -> None:
        """Permanently reject connections from these members."""
