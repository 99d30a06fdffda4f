"""The interfaces through which a server uses raft and the connections to its peers.

`raft.Node` and `raft.transport.Transport` implement them. So does `pyetcd/sim/node.py`, for the
simulation.
"""

from collections.abc import Callable, Iterable
from typing import Protocol

from raft import ConfigChange, Core, DiskDurations, Envelope, Leadership
from raft.transport import PeerStats


class RaftNode(Protocol):
    """The replicated log of this member."""

    @property
    def core(self) -> Core:
        """Raft's state. Only read it."""

    @property
    def leadership(self) -> Leadership:
        """The current term, leader and role."""

    @property
    def disk_durations(self) -> DiskDurations:
        """How long writes to the disk have taken."""

    # Heartbeats that left a whole interval too late
    late_heartbeats: int

    def propose(self, data: bytes) -> None:
        """Propose an entry. Raises ProposalDropped or Stopped."""

    def propose_config(self, change: ConfigChange) -> None:
        """Propose a change of the members. Raises ProposalDropped or Stopped."""

    def read_index(self, done: Callable[[], None]) -> None:
        """Call `done` when all entries that are committed now are applied. Raises Stopped."""

    def save_snapshot(self, given_up: Callable[[], None]) -> bool:
        """Begin a snapshot. Return False if one is being written, or if nothing has changed.

        `given_up` is called if the disk is full.
        """

    def limit_log(self, max_bytes: int) -> None:
        """Drop old entries from memory, before a snapshot contains them, above this size."""

    async def transfer_leadership(self, transferee: int, timeout_seconds: float) -> None:
        """Transfer the leadership. Raises RaftError or TimeoutError."""

    def campaign(self) -> None:
        """Start an election now."""

    def receive(self, envelopes: list[Envelope]) -> None:
        """Process messages of other members."""

    def report_unreachable(self, server_id: int) -> None:
        """Note that messages to this server are lost."""

    def report_reachable(self, server_id: int) -> None:
        """Note that messages reach this server again."""

    def report_receiving(self, server_id: int) -> None:
        """Note that a part of a large message from this server has arrived."""

    def report_leader_lost(self) -> None:
        """Start an election soon, because the leader has probably stopped."""

    def report_snapshot(self, server_id: int, delivered: bool) -> None:
        """Note whether a snapshot has reached this server."""


class RaftObserver(Protocol):
    """Follows what raft does on this member.

    The event loop calls it after raft has continued, so that a bug in it cannot end the member.
    """

    def on_envelopes(self, envelopes: list[Envelope]) -> None:
        """Messages of other members have arrived."""

    def on_leadership(self, leadership: Leadership) -> None:
        """The term, the leader or the role has changed."""


class Peers(Protocol):
    """The connections to the other members."""

    @property
    def peer_ids(self) -> list[int]:
        """The connected or dialled members, sorted."""

    def active_since(self, peer_id: int) -> float | None:
        """Return when the connection to this member began, in the loop's time; None without one."""

    def hears(self, peer_id: int) -> bool:
        """Tell whether the member has a connection to this one."""

    def is_connected(self, peer_id: int) -> bool:
        """Tell whether messages can be exchanged in both directions."""

    def introduction(self, peer_id: int) -> str:
        """Return what the member said about itself when it last connected."""

    def stats(self, peer_id: int) -> PeerStats | None:
        """Return the counters of this member's connection."""

    def add_peer(self, peer_id: int, urls: list[str]) -> None:
        """Connect to a member, or replace its URLs."""

    def update_peer(self, peer_id: int, urls: list[str]) -> None:
        """Replace the URLs of a member, unless it is unknown."""

    def remove_peer(self, peer_id: int) -> None:
        """Close the connections to a member."""

    def mark_removed(self, member_ids: Iterable[int]) -> None:
        """Reject these members permanently."""
