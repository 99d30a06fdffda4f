"""Starts a new branch as soon as a running cluster meets a member with another history.

Clients may have seen the revisions of that history, so the cluster must not issue them again. The
new branch also replaces both histories in the backups. The entry is the one that
`--force-new-cluster` writes, without any change to the membership.
"""

import asyncio
import logging
from typing import Final

from pyetcd.member.bootstrap.founding import Backups
from pyetcd.server.branches.revision_floor import SKIPPED_REVISIONS, Bump, Revisions, floor_at
from pyetcd.server.commands import RaiseRevisions
from pyetcd.server.requests.waiters import Result
from pyetcd.server.server import MemberServer
from pyetcd.server.startup.identity import BootstrapError

log = logging.getLogger(__name__)

_CHECK_SECONDS: Final = 1.0
# The operator may still choose the other history. Forcing it adds a whole step, which is more.
_STEP: Final = SKIPPED_REVISIONS // 2


class BranchAfterFork:
    def __init__(self, server: MemberServer, backups: Backups | None) -> None:
        self._server = server
        self._backups = backups
        self._raising: asyncio.Task[None] | None = None

    def start(self) -> None:
        if not self._server.is_stopping:
            self._server.call_later(_CHECK_SECONDS, self.start)
            if self._is_due() and (self._raising is None or self._raising.done()):
                self._raising = asyncio.create_task(self._raise_revisions())

    def stop(self) -> None:
        if self._raising is not None:
            self._raising.cancel()

    def _is_due(self) -> bool:
        """Return whether this member leads, and no branch has begun since the logs diverged."""
        server = self._server
        ancestry, core = server.applier.ancestry, server.node.core
        has_forked = server.node.fork_index > (ancestry.raft_index if ancestry else 0)
        # An earlier leader may have left the entry in the log, so wait until that is applied.
        return has_forked and server.is_leader and core.log.term(core.applied_index) == core.term

    async def _raise_revisions(self) -> None:
        server = self._server
        bump = Bump().above(Revisions(*(state.revision for state in server.applier.states)))
        try:
            if self._backups is not None:
                bump = bump.above(await self._backups.highest_revisions(server.applier.ancestry))
        except BootstrapError as error:
            log.warning("the new revisions may repeat those in this member's backups: %s", error)
        if self._is_due():
            log.warning("skipping revisions, because another history may have used them")
            now, applied = server.wall_clock(), asyncio.Queue[Result]()
            bump = bump._replace(step=0 if bump.needs_floor else _STEP)
            command = RaiseRevisions(bump, floor_at(now), now, server.node.core.term)
            server.propose(command, applied.put_nowait)
            await applied.get()
