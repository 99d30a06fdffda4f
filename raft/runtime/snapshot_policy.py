"""Decides when a server saves a snapshot. Subclasses define how long the log may grow."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Final, Protocol

from raft.consensus.core import Core
from raft.errors import CaptureFailed

# How often to check whether a snapshot is due, and how long to wait before retrying a failed one.
RETRY_SECONDS: Final = 5.0


class SnapshotNode(Protocol):
    """The part of `Node` that saves snapshots."""

    @property
    def core(self) -> Core:
        """Raft's state, which callers must not modify."""

    def save_snapshot(self, given_up: Callable[[], None]) -> bool:
        """See `Node.save_snapshot`."""


class SnapshotPolicy(ABC):
    """Saves a snapshot when the log has grown too long or has filled the disk."""

    # The approximate memory overhead of an entry, excluding its data
    ENTRY_BYTES: Final = 200

    def __init__(self, node: SnapshotNode) -> None:
        self._loop = asyncio.get_running_loop()
        self._node = node
        # The earliest time to retry a failed snapshot. Retrying nonstop would delay commands.
        self._next_try = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._is_stopped = False

    @abstractmethod
    def is_log_long(self) -> bool:
        """Return whether the log has grown enough to warrant a new snapshot."""

    def replay_bytes(self) -> int:
        """Return the memory that a restart needs for the entries applied since the last snapshot.

        A restart pays for each entry, in both memory and time, however little data it has.
        """
        core = self._node.core
        size_bytes = core.unsnapshotted_bytes - core.log.size_since(core.applied_index)
        return size_bytes + (core.applied_index - core.snapshot_index) * self.ENTRY_BYTES

    @staticmethod
    def least_log_bytes(snapshot_bytes: int) -> float:
        """Return the `replay_bytes` that justify replacing a snapshot of this size.

        This keeps snapshot I/O proportional to the writes, however large the state is. The cost is
        that a large state has a long log, all of which is read into memory on restart.
        """
        return snapshot_bytes / 3

    def start(self) -> None:
        """Check every few seconds whether a snapshot is due, even if nothing is applied."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(RETRY_SECONDS, self._look)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._is_stopped = True

    def on_applied(self) -> None:
        """Start a snapshot if one is due."""
        # Defer the check, because `core.applied_index` is only updated after this call.
        self._loop.call_soon(self._save_if_due)

    def on_given_up(self) -> None:
        """Delay the next attempt after a snapshot has failed."""
        if not self._is_stopped:
            self._next_try = self._loop.time() + RETRY_SECONDS
            self.start()

    def can_save(self) -> bool:
        """Return whether the state can be captured now."""
        return True

    def _look(self) -> None:
        self.start()
        self._save_if_due()

    def _save_if_due(self) -> None:
        core = self._node.core
        if self._is_stopped or self._loop.time() < self._next_try or not self.can_save():
            return
        # Even a short log needs a snapshot if the disk is full, or if entries are missing from the
        # disk or from memory.
        is_needed = core.disk_full or core.log.has_gap or core.needs_snapshot
        if self.is_log_long() or (is_needed and core.applied_index > core.snapshot_index):
            try:
                self._node.save_snapshot(self.on_given_up)
            except CaptureFailed:
                self.on_given_up()
