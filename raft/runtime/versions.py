"""Raises the version of the commands when all servers of a cluster understand a later one.

`Server(..., version=2)` says which commands a program understands, and the servers tell it to each
other. The leader puts the lowest of these versions into the log. So each command has the same
`Context.version` on all servers, also when they apply it again after a restart.

Before the first of these entries, version 0 means that a server may run an earlier release. Until
then, this release proposes nothing that earlier ones would misunderstand. Afterwards they are
refused.
"""

import asyncio
from typing import Final

from raft.errors import ProposalDropped, Stopped
from raft.membership import ADD_VOTER, Change, ConfigChange
from raft.runtime.node import Node
from raft.runtime.parts import KEY_BYTES
from raft.runtime.replicated_state import ReplicatedState, encode_urls
from raft.transport import Transport

# Another change of the configuration may be in progress.
_RETRY_SECONDS: Final = 0.1


class Versions:
    """The versions that the servers understand, as one of them knows it."""

    def __init__(
        self, node: Node, state: ReplicatedState, transport: Transport, own_version: int
    ) -> None:
        self._node = node
        self._state = state
        self._transport = transport
        self._own_version = own_version
        self._timer: asyncio.TimerHandle | None = None

    def look(self) -> None:
        """As the leader, raise the version of the cluster if possible."""
        self.stop()
        core = self._node.core
        if core.role != "leader":
            return
        version = min(map(self._find, core.configuration.servers))
        if version > self._state.version:
            # Nothing changes for a server that votes already.
            change = Change(ADD_VOTER, core.configuration.voters[0])
            context = bytes(KEY_BYTES) + encode_urls({}, version)
            try:
                self._node.propose_config(ConfigChange((change,), context))
            except (ProposalDropped, Stopped):
                pass
            self._timer = asyncio.get_running_loop().call_later(_RETRY_SECONDS, self.look)

    def stop(self) -> None:
        """End the retries."""
        if self._timer is not None:
            self._timer.cancel()

    def _find(self, server_id: int) -> int:
        """Return the version that a server understands, or 0 if it may run an earlier release."""
        if server_id == self._node.core.server_id:
            return self._own_version
        return self._transport.command_version(server_id)
