"""The interfaces through which a server uses Raft and its peer connections.

`pyetcd/sim/node.py` implements them for the simulation.
"""

from collections.abc import Callable, Iterable
from typing import Protocol

from raft import ConfigChange, Core, DiskDurations, Envelope, Leadership
from raft.transport import PeerStats


class RaftNode(Protocol):
    """The replicated log of this member. `raft.Node` documents the methods."""

    @property
    def core(self) -> Core: ...

    @property
    def leadership(self) -> Leadership: ...

    @property
    def disk_durations(self) -> DiskDurations: ...

    # The number of heartbeats that were sent a whole interval late
    late_heartbeats: int

    def propose(self, data: bytes) -> None: ...

    def propose_config(self, change: ConfigChange) -> None: ...

    def read_index(self, done: Callable[[], None]) -> None: ...

    def save_snapshot(self, given_up: Callable[[], None]) -> bool: ...

    def limit_log(self, max_bytes: int) -> None: ...

    async def transfer_leadership(self, transferee: int, timeout_seconds: float) -> None: ...

    def campaign(self) -> None: ...

    def receive(self, envelopes: list[Envelope]) -> None: ...

    def report_unreachable(self, server_id: int) -> None: ...

    def report_reachable(self, server_id: int) -> None: ...

    def report_receiving(self, server_id: int) -> None: ...

    def report_leader_lost(self) -> None: ...

    def report_snapshot(self, server_id: int, delivered: bool) -> None: ...


class RaftObserver(Protocol):
    """Observes Raft's activity on this member.

    Each call runs as a separate event-loop callback, so an observer's bug cannot stop the member.
    """

    def on_envelopes(self, envelopes: list[Envelope]) -> None:
        """Handle messages that have arrived from other members."""

    def on_leadership(self, leadership: Leadership) -> None:
        """Handle a change of term, leader or role."""


class Peers(Protocol):
    """The connections to the other members. `raft.transport.Transport` documents the methods."""

    @property
    def peer_ids(self) -> list[int]: ...

    @property
    def relayed_links(self) -> list[tuple[int, int]]: ...

    def active_since(self, peer_id: int) -> float | None: ...

    def hears(self, peer_id: int) -> bool: ...

    def is_connected(self, peer_id: int) -> bool: ...

    def relay_to(self, peer_id: int) -> int: ...

    def relay_from(self, peer_id: int) -> int: ...

    def introduction(self, peer_id: int) -> str: ...

    def stats(self, peer_id: int) -> PeerStats | None: ...

    def add_peer(self, peer_id: int, urls: list[str]) -> None: ...

    def update_peer(self, peer_id: int, urls: list[str]) -> None: ...

    def remove_peer(self, peer_id: int) -> None: ...

    def mark_removed(self, member_ids: Iterable[int]) -> None: ...
