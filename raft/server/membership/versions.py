"""Increases the cluster's command version once all servers support a higher one.

`Server(..., version=2)` declares which commands a program supports, and servers announce this to
each other. The leader records the lowest of these versions in the log, so each command has the same
`Context.version` on all servers, even when it is replayed after a restart.

The cluster's version is 0 until all servers have connected and one has been recorded.
"""

import asyncio
from typing import Final

from raft.errors import ProposalDropped, Stopped
from raft.membership import ADD_VOTER, Change, ConfigChange
from raft.runtime.node import Node
from raft.server.state.parts import KEY_BYTES
from raft.server.state.replicated_state import ReplicatedState, encode_urls
from raft.transport import Transport

# How often the leader retries a version change, which is dropped while another change is pending.
_RETRY_SECONDS: Final = 0.1


class Versions:
    """Lets the leader raise the cluster's version to the highest that all servers support."""

    def __init__(
        self, node: Node, state: ReplicatedState, transport: Transport, own_version: int
    ) -> None:
        self._node = node
        self._state = state
        self._transport = transport
        self._own_version = own_version
        self._timer: asyncio.TimerHandle | None = None

    def look(self) -> None:
        """If this server is the leader, increase the cluster's version where possible."""
        self.stop()
        core = self._node.core
        if core.role != "leader":
            return
        version = min(map(self._find, core.configuration.servers))
        if version > self._state.version:
            # Re-adding an existing voter is a no-op. The change exists only to carry the version.
            change = Change(ADD_VOTER, core.configuration.voters[0])
            context = bytes(KEY_BYTES) + encode_urls({}, version)
            try:
                self._node.propose_config(ConfigChange((change,), context))
            except ProposalDropped, Stopped:
                pass
            self._timer = asyncio.get_running_loop().call_later(_RETRY_SECONDS, self.look)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _find(self, server_id: int) -> int:
        """Return the version that a server understands, or 0 if it has not connected."""
        if server_id == self._node.core.server_id:
            return self._own_version
        return self._transport.command_version(server_id)
