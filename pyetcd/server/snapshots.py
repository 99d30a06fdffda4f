"""Decides when a member writes a snapshot, and how much of its log stays in memory until then.

`Applier.capture` returns the content of a snapshot.
"""

from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.server.apply import Applier
from pyetcd.server.interfaces import RaftNode
from pyetcd.server.memory.budget import StateBudget
from pyetcd.server.memory.log_size import ENTRY_BYTES, MAX_KEPT_BYTES, fit_to_memory, fit_to_restart
from raft import SnapshotPolicy

# The log size at which a snapshot is due regardless of `--snapshot-count`. With large values, the
# log could otherwise exhaust memory long before it reaches that count.
MAX_LOG_BYTES: Final = 64 << 20
# Unless `--snapshot-count` is set, a snapshot is also delayed until the log has MIN_LOG_BYTES.
# Otherwise, a small state that changes quickly would be saved every second.
MIN_LOG_BYTES: Final = 16 << 20
# The log grows while a snapshot is written, but normally not to this many times its longest size.
OVERDUE_FACTOR: Final = 3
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
        # The end of the log that this member replays at its start, or 0 until the first check
        self._replayed_index = 0
        # The newest snapshot at the time of the last failure, or None if none has failed
        self._stuck_index: int | None = None
        # While this is set, no snapshot starts, however urgent it is.
        self.is_suspended = False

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

    @property
    def overdue_bytes(self) -> int:
        """The `replay_bytes` if snapshots fail to keep the log short, and otherwise 0."""
        has_failed = self._stuck_index == self._node.core.snapshot_index
        longest = self._longest_log(MAX_LOG_BYTES) * (1 if has_failed else OVERDUE_FACTOR)
        size = self.replay_bytes()
        return size if size >= longest else 0

    def on_given_up(self) -> None:
        super().on_given_up()
        self._stuck_index = self._node.core.snapshot_index

    def can_save(self) -> bool:
        # A snapshot in the middle of the replay would slow it down, and be outdated at once.
        core = self._node.core
        self._replayed_index = self._replayed_index or core.log.commit_index
        return core.applied_index >= self._replayed_index and not self.is_suspended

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
            kept = 0  # `RaiseRevisions` has no command version, so it must not stay in the log.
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
        has_count = core.applied_index - core.snapshot_index >= self._count
        wanted = min(self._min_log_bytes, MAX_LOG_BYTES) if has_count else MAX_LOG_BYTES
        return self.replay_bytes() >= self._longest_log(wanted)

    def _longest_log(self, wanted: int) -> int:
        """Raise a log size for a large state, but never beyond what its memory can replay."""
        core, budget, saved_bytes = self._node.core, self._budget, self._applier.snapshot_bytes
        # A snapshot pays for each key, as a restart does for each entry. That may offset the log's
        # overhead but not its data, which can hold many operations in few entries.
        keys_overhead = max(budget.size + budget.history_size - saved_bytes, 0)
        log_overhead = (core.applied_index - core.snapshot_index) * ENTRY_BYTES
        offset = min(int(self.least_log_bytes(keys_overhead)), log_overhead)
        least = int(self.least_log_bytes(saved_bytes)) + offset
        allowed = fit_to_restart(least, budget.memory_limit, budget.quota - budget.size)
        return max(self._fitting(wanted), allowed)
