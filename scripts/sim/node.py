"""Adapters that run a member's Raft node and peer transport on top of `raft.sim`."""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final

from pyetcd.server.peer_events import PeerEvents
from pyetcd.server.requests.request_ids import peek_request_id
from pyetcd.server.server import MemberServer
from raft import ConfigChange, Core, DiskDurations, Leadership, Stopped
from raft.sim import SECOND, Process, Unsafe
from raft.transport import MemberRemoved, PeerStats

# How often a member dials its peers. Dialing lets even an idle member learn of its own removal.
_DIAL_US: Final = SECOND
# The maximum delay between receiving a request and proposing it for a client that has disconnected,
# in timeout sweeps (see `pyetcd.server.requests.proposals`). Some delay is allowed because a client
# may disconnect while its password is being checked.
_SWEEPS_OF_PASSWORDS: Final = 1


class SimulatedNode:
    """Implements `pyetcd.server.interfaces.RaftNode` on top of a simulated process."""

    def __init__(self, process: Process, server: MemberServer) -> None:
        self.late_heartbeats = 0
        self.forked_peers: list[int] = []
        self.fork_index = 0
        self._process = process
        self._server = server
        self._leadership = Leadership(0, 0, "follower")
        process.on_step = self._watch_leadership

    @property
    def core(self) -> Core:
        return self._process.core

    @property
    def disk_durations(self) -> DiskDurations:
        return self._process.storage.durations

    @property
    def leadership(self) -> Leadership:
        return self._leadership

    def propose(self, data: bytes) -> None:
        server = self._server
        proposal = server.applier.waiters.get(peek_request_id(data))
        if proposal is not None and proposal.client is not None and proposal.client.has_left:
            waited = server.pending.last_sweep() - proposal.last_sweep
            if waited > _SWEEPS_OF_PASSWORDS:
                raise Unsafe(f"{proposal.command!r:.80} is retried, but its client has left")
        self._process.propose(data)

    def propose_config(self, change: ConfigChange) -> None:
        self._process.propose_config(change)

    def read_index(self, done: Callable[[], None]) -> None:
        self._process.read_index(done)

    def save_snapshot(self, given_up: Callable[[], None]) -> bool:
        return self._process.driver.save_snapshot(given_up)

    def limit_log(self, max_bytes: int) -> None:
        self._process.driver.limit_log(max_bytes)

    async def transfer_leadership(self, transferee: int, timeout_seconds: float) -> None:
        raise Stopped(f"no transfer to {transferee:x}")

    def campaign(self) -> None:
        self._process.campaign()

    def probe_disks(self, *, everywhere: bool = True) -> None:
        self.core.probe_disks(everywhere=everywhere)
        self._process.arm()

    def _refuse(self, *_: Any, **__: Any) -> None:
        raise AssertionError("the simulated network calls the process")

    receive = report_receiving = report_snapshot = _refuse
    report_unreachable = report_reachable = report_leader_lost = _refuse

    def _watch_leadership(self) -> None:
        core, known = self.core, self._leadership
        if (core.term, core.leader, core.role) != (known.term, known.leader, known.role):
            self._leadership = Leadership(core.term, core.leader, core.role)
            self._server.on_leadership(self._leadership)


class SimulatedPeers:
    """Implements `pyetcd.server.interfaces.Peers`.

    As with the real transport, messages only reach peers that the server has added or has already
    heard from. Peers reject a removed member with `MemberRemoved`.
    """

    def __init__(self, process: Process, directory: Directory, server: MemberServer) -> None:
        """Create a transport that notifies `server` when a peer rejects this member."""
        self.removed: set[int] = set()
        self._process = process
        self._directory = directory
        self.events = PeerEvents(server)
        self.urls: dict[int, list[str]] = {}
        process.knows = self._knows
        process.later(_DIAL_US, self._dial)

    @property
    def peer_ids(self) -> list[int]:
        return sorted(self.urls)

    @property
    def relayed_links(self) -> list[tuple[int, int]]:
        return []

    def active_since(self, peer_id: int) -> float | None:
        if peer_id not in self.urls:
            return None
        return self._directory.active_since(self._process.server_id, peer_id)

    def hears(self, peer_id: int) -> bool:
        directory = self._directory
        is_blocked = (peer_id, self._process.server_id) in directory.blocked
        return peer_id in directory.running and not is_blocked

    def is_connected(self, peer_id: int) -> bool:
        return self.active_since(peer_id) is not None

    def copy_of(self, peer_id: int) -> None:
        return None

    def relay_to(self, peer_id: int) -> int:
        return 0

    def relay_from(self, peer_id: int) -> int:
        return 0

    def introduction(self, peer_id: int) -> str:
        return ""

    def stats(self, peer_id: int) -> PeerStats | None:
        return None

    def add_peer(self, peer_id: int, urls: list[str]) -> None:
        if peer_id not in self.removed:
            self.urls[peer_id] = urls

    def update_peer(self, peer_id: int, urls: list[str]) -> None:
        if peer_id in self.urls:
            self.urls[peer_id] = urls

    def remove_peer(self, peer_id: int) -> None:
        self.urls.pop(peer_id, None)

    def mark_removed(self, member_ids: Iterable[int]) -> None:
        for member_id in member_ids:
            self.removed.add(member_id)
            self.remove_peer(member_id)

    def _dial(self) -> None:
        for peer_id in self.peer_ids:
            self._knows(peer_id)
        self._process.later(_DIAL_US, self._dial)

    def _knows(self, peer_id: int) -> bool:
        own = self._process.server_id
        if peer_id in self.removed:
            return False
        if peer_id not in self.urls and not self._process.hears(peer_id):
            return False
        if self._directory.is_removed_by(own, peer_id):
            error = MemberRemoved(f"{own:x} was removed")
            tell = partial(self.events.on_rejected, peer_id, error)
            self._process.later(0, tell)
            return False
        return True


class Directory:
    """The running members, and the connections between them."""

    def __init__(self) -> None:
        # Maps the ID of each running member to its transport and the time at which it started
        self.running: dict[int, tuple[SimulatedPeers, float]] = {}
        self.blocked: set[tuple[int, int]] = set()

    def active_since(self, own: int, peer_id: int) -> float | None:
        """Return when two members became connected, or None if they are not connected."""
        if peer_id == own or peer_id not in self.running or own not in self.running:
            return None
        if (own, peer_id) in self.blocked or (peer_id, own) in self.blocked:
            return None
        return max(self.running[own][1], self.running[peer_id][1])

    def is_removed_by(self, own: int, peer_id: int) -> bool:
        """Return whether `peer_id` is reachable and knows that `own` was removed."""
        if self.active_since(own, peer_id) is None:
            return False
        return own in self.running[peer_id][0].removed
