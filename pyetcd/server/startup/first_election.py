"""Speeds up the first election, so that a cluster has a leader as soon as a quorum is running."""

import asyncio
from typing import Final

from pyetcd.protocol.majority import is_majority
from pyetcd.server.interfaces import Peers, RaftNode

# How often a member checks whether it can reach a quorum.
CHECK_SECONDS: Final = 0.01
# Connected members stagger their campaigns by this many checks, to avoid a split vote.
CHECKS_APART: Final = 10


class FirstElection:
    """Starts a campaign when this member can reach a quorum and knows of no leader.

    This is harmless if a leader does exist, because the members that hear from that leader reject
    the pre-vote.
    """

    def __init__(self, member_id: int, node: RaftNode, peers: Peers) -> None:
        self._member_id = member_id
        self._node = node
        self._peers = peers
        self._loop = asyncio.get_running_loop()
        # Counts the checks that found a quorum. Each campaign lowers the count to delay a retry.
        self._checks = 0
        self._stopped = False
        self._timer: asyncio.TimerHandle | None = None

    def stop(self) -> None:
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()

    def check(self) -> None:
        """Campaign if this member is next in line, and keep checking until there is a leader."""
        leadership = self._node.leadership
        voters = self._node.core.configuration.voters
        if leadership.leader or self._stopped or self._member_id not in voters:
            return
        connected = [
            voter for voter in voters if voter == self._member_id or self._peers.is_connected(voter)
        ]
        # Do not restart a campaign in progress: the votes may just be delayed by slow disks.
        if is_majority(len(connected), len(voters)) and leadership.role != "candidate":
            if self._checks >= connected.index(self._member_id) * CHECKS_APART:
                self._node.campaign()
                # Back off for a different time on each member, so that split votes do not repeat.
                rank = sorted(voters).index(self._member_id)
                self._checks -= (len(voters) + rank) * CHECKS_APART
            self._checks += 1
        self._timer = self._loop.call_later(CHECK_SECONDS, self.check)
