"""How much memory recent log entries may use, in the Raft log and in the buffer for backups."""

from typing import Final

from raft import SnapshotPolicy

# The most log that a member keeps for its followers
MAX_KEPT_BYTES: Final = 48 << 20
# The fraction of a memory limit that log entries may use
MEMORY_SHARE: Final = 1 / 16
# The approximate memory overhead of an entry, excluding its data
ENTRY_BYTES: Final[int] = SnapshotPolicy.ENTRY_BYTES


def fit_to_memory(log_bytes: int, memory_limit: int) -> int:
    """Return how much of a buffer for log entries a member with this memory limit can afford."""
    return min(log_bytes, int(MEMORY_SHARE * memory_limit))


def fit_to_restart(log_bytes: int, memory_limit: int, free_quota: int) -> int:
    """Return how much of a log a member can read at a restart, beside its data.

    The log may borrow half of the free quota, up to its own share again, so that snapshots are
    needed less often.
    """
    share = int(MEMORY_SHARE * memory_limit)
    return min(log_bytes, share + min(max(free_quota, 0) // 2, share))
