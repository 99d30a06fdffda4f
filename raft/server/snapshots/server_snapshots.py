"""Saves the snapshots of a `Server`."""

import asyncio
import logging
from typing import Final

from raft.errors import RaftError
from raft.moved import logger_name
from raft.runtime.node import Node
from raft.runtime.snapshot_policy import SnapshotPolicy
from raft.server.state.replicated_state import ReplicatedState

_LOOK_SECONDS: Final = 0.01

log = logging.getLogger(logger_name(__name__))


class ServerSnapshots(SnapshotPolicy):
    """Saves a snapshot on request, or when the log reaches its entry or byte limit."""

    def __init__(
        self, node: Node, state: ReplicatedState, *, max_entries: int, max_bytes: int
    ) -> None:
        """Create the policy. The limits apply to the part of the log after the last snapshot."""
        super().__init__(node)
        self._state = state
        self._max_entries = max_entries
        self._max_bytes = max_bytes

    def is_log_long(self) -> bool:
        core = self._node.core
        entries = core.applied_index - core.snapshot_index
        size_bytes = core.log.size_since(core.snapshot_index)
        # Postpone the snapshot while a large command is arriving, to avoid saving its parts.
        expected_bytes = self._state.expected_bytes
        return size_bytes >= self._max_bytes + expected_bytes or (
            entries >= self._max_entries and not expected_bytes
        )

    def can_save(self) -> bool:
        # Check `is_capturing` because a capture can outlive a snapshot that failed on a full disk.
        return not (self._state.is_behind or self._state.is_capturing)

    def on_given_up(self) -> None:
        super().on_given_up()
        if problem := self._state.capture_problem:
            server_id = self._node.core.server_id
            log.error("server %d saved no snapshot, so its log grows: %s", server_id, problem)

    async def save(self) -> int:
        """See `Server.save_snapshot`. The server must be running."""
        core = self._node.core
        wanted_index = core.applied_index
        problems: list[str] = []
        while core.snapshot_index < wanted_index and not self._is_stopped:
            if self.can_save():
                # This does nothing while another snapshot is being written, so the loop retries.
                self._node.save_snapshot(
                    lambda: problems.append(self._state.capture_problem or "the disk is full")
                )
            await asyncio.sleep(_LOOK_SECONDS)
            if problems:
                raise RaftError(f"no snapshot was saved: {problems[0]}")
        if self._state.version > 1 and not self._is_stopped:
            # The program may drop support for commands from earlier versions. Compact them out of
            # the log, so that lagging servers receive the snapshot instead of those commands.
            core.compact(min(self._state.version_index, core.snapshot_index))
        return core.snapshot_index
