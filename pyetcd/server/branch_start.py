"""Keeps a member unready until its restored or forced cluster has raised its revisions.

Machines that restore separately must write identical data, so `snapshot restore` cannot read the
clock. It only records what it knows in the `Ancestry`, and the first leader then proposes
`StartBranch`. `--force-new-cluster` appends that command to the log directly.

Releases up to 1.3 do not understand the command, but they can read its result. Each member
therefore replaces the entry with a snapshot before it serves clients, which keeps rollbacks and
mixed clusters working.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from pyetcd.server.commands import StartBranch
from pyetcd.server.leader_priority import STARTS_BRANCHES
from pyetcd.server.revision_floor import MAX_FLOOR
from pyetcd.server.server import MemberServer

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 0.02
# How many election timeouts the leader waits for absent members, which may run an older release.
# Those that connect later receive a snapshot instead of the entry.
_WAIT_ELECTION_TIMEOUTS: Final = 2


class BranchStart:
    def __init__(self, server: MemberServer) -> None:
        self._server = server
        self._clock = asyncio.get_running_loop().time

    def finish(self, done: Callable[[], None]) -> None:
        """Call `done` once the revisions are safe to use. The member must have caught up."""
        seconds = _WAIT_ELECTION_TIMEOUTS * self._server.config.election_milliseconds / 1000
        self._advance(self._clock() + seconds, done)

    def _advance(self, deadline: float, done: Callable[[], None]) -> None:
        server = self._server
        again = partial(server.call_later, _POLL_SECONDS, partial(self._advance, deadline, done))
        known = min(server.applier.revision_to_exceed, MAX_FLOOR)
        if not known and not server.is_saving_branch_start:
            self._continue(done)
            return
        server.hold_readiness("it is raising the revision above those of the lost cluster")
        releases = [server.transport.introduction(peer) for peer in server.transport.peer_ids]
        if not known or not server.is_leader:
            again()
        elif any(text and STARTS_BRANCHES not in text for text in releases):
            self._continue(done)
        elif all(releases) or self._clock() >= deadline:
            server.propose(StartBranch(server.wall_clock(), known, 0), lambda _: again())
        else:
            again()

    def _continue(self, done: Callable[[], None]) -> None:
        server, ancestry = self._server, self._server.applier.ancestry
        own = server.cluster.members.get(server.member_id)
        is_first_start = own is not None and not own.command_version
        if is_first_start and ancestry and ancestry.known_revision and not ancestry.first_revision:
            log.warning(
                "a member runs an older release, so the restored cluster only skips the revisions"
                " that its backups show; to be safe, upgrade all members and restore again"
            )
        server.hold_readiness("")
        done()
