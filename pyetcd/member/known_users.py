"""Decides whether a starting member can check permissions before it has reached a quorum.

An operator needs the log level most when a member cannot start. Until then, however, a member's
state may have no users only because it has not applied or received them yet.
"""

from typing import Final

import raft
from pyetcd.server import commands
from pyetcd.server.server import MemberServer
from pyetcd.v2 import commands as v2_commands
from pyetcd.v3.machine import commands as v3_commands
from pyetcd.v3.machine.users import V3Auth

_AUTH_CHANGES: Final = v2_commands.AUTH_CHANGES + v3_commands.AUTH_CHANGES


class KnownUsers:
    def __init__(
        self, server: MemberServer, auth: V3Auth, recovered: raft.Recovered, *, may_be_founder: bool
    ) -> None:
        """`may_be_founder` says whether this is an initial member that has never seen a leader."""
        self._server = server
        self._auth = auth
        self._may_be_founder = may_be_founder
        # The entry that must be applied first. Those after the saved commit index count too,
        # because they may have taken effect.
        self._needed_index = recovered.hard_state.commit
        for entry in reversed(recovered.entries):
            if entry.index <= self._needed_index or _changes_auth(entry):
                self._needed_index = max(self._needed_index, entry.index)
                break

    def are_usable(self) -> bool:
        """Return whether the users are as recent as those of a member that has lost its quorum."""
        server = self._server
        if server.raft_index < self._needed_index:
            return False
        if server.config.expects_auth and not self._auth.enabled:
            return False
        # A member publishes its client URLs only after it has caught up.
        own = server.cluster.members.get(server.member_id)
        has_caught_up_before = own is not None and bool(own.client_urls)
        return has_caught_up_before or (self._may_be_founder and not server.leader_changes)


def _changes_auth(entry: raft.Entry) -> bool:
    if entry.kind != raft.NORMAL:
        return False
    try:
        return isinstance(commands.decode(entry.data).command, _AUTH_CHANGES)
    except commands.BadCommand:
        return True  # The applier reports the entry if it commits.
