"""Decides when a member writes a snapshot, and how much of its log stays in memory until then.

`Applier.capture` returns the content of a snapshot.
"""

from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.server.apply import Applier
from pyetcd.server.interfaces import RaftNode
from pyetcd.server.memory.budget import StateBudget
from pyetcd.server.memory.log_size import ENTRY_BYTES, MAX_KEPT_BYTES, MEMORY_SHARE, fit_to_memory
from raft import SnapshotPolicy

# The log size at which a snapshot is due regardless of `--snapshot-count`. With large values, the
# log could otherwise exhaust memory long before it reaches that count.
MAX_LOG_BYTES: Final = 64 << 20
# Unless `--snapshot-count` is set, a snapshot is also delayed until the log has MIN_LOG_BYTES of
# data or MAX_COUNTS times the default number of entries. Otherwise, a small state that changes
# quickly would be saved every second.
MIN_LOG_BYTES: Final = 16 << 20
MAX_COUNTS: Final = 10
# How much of the log stays in memory for followers that briefly disconnect. A follower that has
# missed more needs a snapshot.
KEPT_LOG_BYTES: Final[StepSize] = MAX_KEPT_BYTES
# A single-member cluster keeps only this much log, as a joining member can start from a snapshot.
KEPT_ALONE_BYTES: Final[StepSize] = 256 << 10
# How often to check whether a follower needs a snapshot, while part of the log is only on disk
POLL_SECONDS: Final = 0.25


class MemberSnapshots(SnapshotPolicy):
    """Starts a snapshot when the log fills the disk or has grown enough since the last snapshot."""

    def __init__(
        self,
        applier: Applier,
        node: RaftNode,
        budget: StateBudget,
        count: int,
        *,
        is_count_given: bool,
    ) -> None:
        """`count` is `--snapshot-count`, the number of entries between two snapshots."""
        super().__init__(node)
        self._applier = applier
        self._raft = node
        self._budget = budget
        self._count = count
        self._min_log_bytes = 0 if is_count_given else MIN_LOG_BYTES
        self._is_polling = False
        self._requested_index = 0

    def request(self) -> None:
        """Save a snapshot soon, however short the log is."""
        self._requested_index = self._applier.raft_index

    def replace_if_oversized(self) -> None:
        """Request a snapshot if a compaction has left far less than the last one holds.

        A quiet member would otherwise load the compacted history at every restart for weeks.
        """
        size = sum([state.size + state.history_size for state in self._applier.states])
        if self._applier.snapshot_bytes > size + max(size, MIN_LOG_BYTES):
            self.request()

    @property
    def is_saving_branch_start(self) -> bool:
        """Whether the log still holds `RaiseRevisions`, unless a snapshot has just failed."""
        is_saved = self._node.core.snapshot_index >= self._applier.branch_index
        return not is_saved and self._loop.time() >= self._next_try

    def _save_if_due(self) -> None:
        super()._save_if_due()
        if self._is_stopped:
            return
        core = self._node.core
        size, kept = core.log.size_since(0), KEPT_LOG_BYTES
        # Small entries occupy several times their size.
        memory = size + (core.log.last_index - core.log.base.index) * ENTRY_BYTES
        if (fitting := self._fitting(memory)) < memory:
            kept = min(kept, size * fitting // memory)
        if len(self._applier.cluster.members) == 1:
            kept = min(kept, KEPT_ALONE_BYTES)
        has_branch_start = core.log.base.index < self._applier.branch_index
        if has_branch_start:
            kept = 0  # Followers of an older release need a snapshot instead of `RaiseRevisions`.
        # Evict in batches, because each eviction shifts the rest of the log.
        if size > kept + kept // 16:
            self._raft.limit_log(kept)
        if (has_branch_start or core.log.base.index > core.snapshot_index) and not self._is_polling:
            self._is_polling = True
            self._loop.call_later(POLL_SECONDS, self._poll)

    def _poll(self) -> None:
        self._is_polling = False
        self._save_if_due()

    def _fitting(self, size: int) -> int:
        return fit_to_memory(size, self._budget.memory_limit)

    def is_log_long(self) -> bool:
        core = self._node.core
        if core.snapshot_index < max(self._applier.branch_index, self._requested_index):
            return True
        log_bytes = core.unsnapshotted_bytes
        entries = core.applied_index - core.snapshot_index
        is_long = entries >= self._count and (
            log_bytes >= self._min_log_bytes or entries >= MAX_COUNTS * self._count
        )
        # A member whose quota is full must still have enough memory to read its log on restart.
        least = min(
            self.least_log_bytes(self._applier.snapshot_bytes),
            2 * MEMORY_SHARE * self._budget.memory_limit,
        )
        return (is_long or log_bytes >= self._fitting(MAX_LOG_BYTES)) and log_bytes >= least
