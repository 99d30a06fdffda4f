"""Lets clients wait until this member has caught up with what was committed when it started.

Before that, the member may lack keys, and the users that protect them. A majority must confirm that
nothing is missing. The state on the disk alone does not suffice: it may lack the last entries that
this member has applied, for example a user whose permission was revoked.

Clients wait a short time, because most starts are short. After that, they get an error with the
reason at once, and can ask another member.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from pyetcd.errors import EtcdError, RaftInternal
from pyetcd.server.interfaces import Peers, RaftNode
from pyetcd.server.membership import Membership
from pyetcd.server.proposals import Pending, ReadDone

log = logging.getLogger(__name__)

# Shorter than the timeout of most clients, so that they learn the reason.
PATIENCE_SECONDS: Final = 3.0
# How often the log says why there is no leader.
COMPLAINT_SECONDS: Final = 30.0


class Readiness:
    """Whether this member serves clients, and the requests that wait for that.

    Invariants:
      1. A member that serves clients continues to do so until it fails or stops.
      2. A request waits for PATIENCE_SECONDS at most.
    """

    def __init__(
        self,
        member_id: int,
        pending: Pending,
        node: RaftNode,
        peers: Peers,
        cluster: Callable[[], Membership],
    ) -> None:
        """`cluster` returns the members as of the last applied entry."""
        self.is_ready = False
        # What clients wait for.
        self.reason = "the member has not caught up since its start"
        # For those that wait longer than clients do.
        self.opened = asyncio.Event()
        self._member_id = member_id
        self._pending = pending
        self._node = node
        self._peers = peers
        self._cluster = cluster
        self._loop = asyncio.get_running_loop()
        self._waiting: list[ReadDone] = []
        # Why other members refuse connections with this one, by their ids.
        self._rejections: dict[int, str] = {}
        # The answer to all requests when their patience is over.
        self._refusal: RaftInternal | None = None
        self._has_ended = False
        # `_lose_patience` runs then.
        self._timer: asyncio.TimerHandle | None = None
        # While there is no leader, `_complain` runs then.
        self._complaint: asyncio.TimerHandle | None = None
        # The last line about what is missing, and when to log it again.
        self._last_complaint = "", 0.0

    def start(self, on_caught_up: Callable[[], None]) -> None:
        """Call `on_caught_up` when everything is applied that was committed before this call."""

        def confirmed(error: EtcdError | None) -> None:
            if error is None:
                on_caught_up()
            elif not self._has_ended:
                self._pending.read_index(confirmed)

        self._pending.read_index(confirmed)
        self._timer = self._loop.call_later(PATIENCE_SECONDS, self._lose_patience)

    def open(self) -> None:
        """Serve clients from now on."""
        if self.is_ready or self._has_ended:
            return
        self.is_ready = True
        self.opened.set()
        log.info("ready to serve client requests")
        self._answer(None)

    def end(self, cause: str) -> None:
        """Refuse all requests, because the member has failed or stops."""
        if self._has_ended:
            return
        self._has_ended = True
        if self._timer is not None:
            self._timer.cancel()
        self.is_ready = False
        self.on_leader(1)
        self._refusal = RaftInternal(cause)
        self._answer(self._refusal)

    def wait(self, done: ReadDone) -> None:
        """Call `done` when clients are served, or with the reason why they are not."""
        if self.is_ready or self._refusal is not None:
            self._loop.call_soon(done, None if self.is_ready else self._refusal)
        else:
            self._waiting.append(done)

    def on_rejected(self, peer_id: int, reason: str) -> None:
        """Note that another member refuses connections with this one."""
        self._rejections[peer_id] = reason

    def on_reachable(self, peer_id: int) -> None:
        """Note that another member accepts connections."""
        self._rejections.pop(peer_id, None)

    def on_leader(self, leader: int) -> None:
        """Note the present leader, or 0. If there is none for long, the log says why."""
        if leader and self._complaint is not None:
            self._complaint.cancel()
            self._complaint = None
            self._last_complaint = "", 0.0
        elif not leader and self._complaint is None and not self._has_ended:
            self._complaint = self._loop.call_later(PATIENCE_SECONDS, self._complain)

    def leader_problem(self) -> str:
        """Return why this member cannot change the cluster."""
        leader = self._node.leadership.leader
        return f"{leader:x} leads" if leader else f"there is no leader: {self._missing()}"

    def _complain(self) -> None:
        """Log what this member waits for, now and then while it waits."""
        if self._has_ended or (self.is_ready and self._node.leadership.leader):
            self._complaint = None
            return
        text = self.reason
        if self.is_ready:
            text = f"member {self._member_id:x} cannot accept writes: {self._missing()}"
        # A member that hangs is noticed later than one that has ended.
        last, again_at = self._last_complaint
        if text != last or self._loop.time() >= again_at:
            self._last_complaint = text, self._loop.time() + COMPLAINT_SECONDS
            log.warning("%s", text)
        self._complaint = self._loop.call_later(PATIENCE_SECONDS, self._complain)

    def _answer(self, error: RaftInternal | None) -> None:
        waiting, self._waiting = self._waiting, []
        for done in waiting:
            # Not now, because a bug in one handler must not affect the others.
            self._loop.call_soon(done, error)

    def _lose_patience(self) -> None:
        """Refuse requests until the member is ready, and log the reason when it changes."""
        if self.is_ready or self._has_ended:
            return
        reason = f"member {self._member_id:x} does not serve clients yet: {self._missing()}"
        if self.reason != reason:
            self.reason = reason
            self.on_leader(1)  # ends the wait for the next complaint
            self._complain()
        self._refusal = RaftInternal(f"etcdserver: {reason}")
        self._answer(self._refusal)
        self._timer = self._loop.call_later(PATIENCE_SECONDS, self._lose_patience)

    def _missing(self) -> str:
        """Return what this member waits for, and which members refuse it or are out of reach."""
        leader = self._node.leadership.leader
        if leader and self._node.core.disk_full:
            return "its disk has no space for the entries that it has missed; free some (see df)"
        if leader:
            return f"it is still copying the log of the leader {leader:x}"
        own, peers = self._member_id, self._peers
        voters = self._node.core.configuration.voters or peers.peer_ids
        # A member that was replaced has refused, too, and is not needed any more.
        if refusals := [text for it, text in self._rejections.items() if it in voters]:
            return refusals[0]
        lost = [it for it in voters if it != own and not peers.is_connected(it)]
        if not lost:
            return "it is waiting for a leader election"
        silent = [it for it in lost if peers.active_since(it) is not None]
        if silent and own in self._cluster().members:
            known = " ".join(self._cluster().members[own].peer_urls)
            return (
                f"{self._describe(silent)} cannot reach it at {known}; if its address has changed,"
                f" run: pyetcdctl member update {own:x} --peer-urls=URL"
            )
        return (
            f"it is waiting for a quorum and cannot reach {self._describe(lost)};"
            " start them, or check the network"
        )

    def _describe(self, member_ids: list[int]) -> str:
        """Return the ids, names and addresses of some members."""
        members = self._cluster().members
        return ", ".join(
            f"{it:x} ({members[it].name or 'not started'} at {' '.join(members[it].peer_urls)})"
            if it in members
            else f"{it:x}"
            for it in member_ids
        )
