"""Hands the leadership to another member: on request, by priority, or because this one must go."""

import asyncio
import logging
from collections.abc import Callable

from pyetcd.config import Config
from pyetcd.server.interfaces import Peers, RaftNode
from pyetcd.server.leadership.leader_priority import LeaderPriority
from raft import RaftError

# Programs may filter these messages by the name of this logger.
log = logging.getLogger("pyetcd.server.server")


class Handover:
    """Its methods only have an effect on the leader."""

    def __init__(self, own_id: int, config: Config, node: RaftNode, transport: Peers) -> None:
        self._own_id = own_id
        self._node = node
        self._transport = transport
        self._loop = asyncio.get_running_loop()
        self._timeout_seconds = config.election_milliseconds / 1000
        self.priority = LeaderPriority(
            config.leader_priority, self._timeout_seconds, node, transport, self.move_leader
        )
        self._transfers: set[asyncio.Task[None]] = set()

    def move_leader(self, transferee: int, done: Callable[[bool], None]) -> None:
        """Transfer leadership to another voter, and call `done` with whether that succeeded."""

        async def move() -> None:
            done(transferee == self._own_id or await self._transfer_to(transferee))

        # Keep a reference to the task, because the event loop only holds a weak one.
        task = self._loop.create_task(move())
        self._transfers.add(task)
        task.add_done_callback(self._transfers.discard)

    async def before_stop(self) -> None:
        """Transfer leadership to the best successor. Requests are still served in the meantime."""
        if self._node.leadership.role == "leader" and (successor := self._choose_successor()):
            await self._transfer_to(successor)

    def resign_for_lag(self) -> bool:
        """Begin a transfer, because this member is behind. Return False if nobody can take over."""
        # The previous leader has probably handed over because it is stopping.
        successor = self._choose_successor(avoided=self._node.core.transferred_by)
        if successor:
            log.warning("moving the leadership to %x, because this member is behind", successor)
            self._node.core.transfer_leadership(successor)
        return bool(successor)

    def _choose_successor(self, avoided: int = 0) -> int:
        """Return the healthy voter with the highest priority, or 0 if there is none.

        Ties go to the most up-to-date one, and `avoided` is only a last resort.
        """
        core = self._node.core
        active = [
            (follower != avoided, self.priority.rank(follower), progress.match_index, follower)
            for follower, progress in sorted(core.status().followers.items())
            if follower in core.configuration.voters
            and progress.recent_active
            and not progress.is_impaired
            and self._transport.active_since(follower) is not None
        ]
        return max(active)[-1] if active else 0

    async def _transfer_to(self, transferee: int) -> bool:
        """Transfer leadership, and return whether `transferee` actually became the leader."""
        try:
            await self._node.transfer_leadership(transferee, self._timeout_seconds)
        except (RaftError, TimeoutError) as error:
            log.warning("could not transfer the leadership to %x: %s", transferee, error)
            return False
        leader = self._node.core.leader
        log.info("transferred the leadership to %x", leader)
        return leader == transferee
