"""Diagnoses the probable cause of a request timeout."""

import asyncio

from pyetcd.protocol.majority import is_majority
from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.protocol.v3_errors import TIMED_OUT
from pyetcd.server.interfaces import Peers, RaftNode


class Timeouts:
    def __init__(
        self, member_id: int, node: RaftNode, transport: Peers, timeout_seconds: float
    ) -> None:
        self._member_id = member_id
        self._node = node
        self._transport = transport
        self._timeout_seconds = timeout_seconds
        self._loop = asyncio.get_running_loop()
        self._leader_lost_at = 0.0

    def on_leader_lost(self) -> None:
        self._leader_lost_at = self._loop.time()

    def is_cut_off(self) -> bool:
        """Return whether this member cannot send to its leader or, if it has none, to a quorum."""
        leader, transport = self._node.core.leader, self._transport
        if leader == self._member_id:
            return False
        if leader:
            # A leader that is not heard either is about to be replaced, which is worth waiting for.
            return transport.hears(leader) and transport.active_since(leader) is None
        return not self._was_connected(0, since=self._loop.time())

    def error(self) -> RaftInternal:
        """Return the error for a request that has timed out."""
        began = self._loop.time() - self._timeout_seconds
        leader = self._node.core.leader
        cause = TIMED_OUT[1]
        if leader and began < self._leader_lost_at:
            cause += ", possibly due to previous leader failure"
        elif not self._was_connected(leader, since=began):
            cause += ", possibly due to connection lost"
        return RaftInternal(cause)

    def _was_connected(self, leader: int, *, since: float) -> bool:
        """Return whether this member has been connected to the leader since the given time.

        If there is no leader, or this member is the leader, check for a quorum instead.
        """
        own = self._member_id

        def is_reached(member: int) -> bool:
            active_since = self._transport.active_since(member)
            return member == own or (active_since is not None and active_since < since)

        if leader not in (0, own):
            return is_reached(leader)
        voters = self._node.core.configuration.voters
        return is_majority(sum(map(is_reached, voters)), len(voters))
