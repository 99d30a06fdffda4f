"""Calculates how much free space a member's log and snapshots need on the disk of its backups."""

import shutil
from pathlib import Path
from typing import Final, NamedTuple

from pyetcd.backup.archive.directory import Directory
from pyetcd.server.server import MemberServer
from raft import StorageConfig

# The manual allows 4 x quota + 256 MiB for a data directory. This is how the log and the snapshots,
# which can be on different disks, divide it.
_LOG_QUOTAS: Final = 1
_SNAPSHOT_QUOTAS: Final = 3
_FIXED_BYTES: Final = 128 << 20
# Besides its entries, the log needs a partly used file at each end, and a preallocated one.
_EXTRA_LOG_FILES: Final = 3


class Sizes(NamedTuple):
    """A member's current sizes, in bytes."""

    quota: int
    # An estimate of the next snapshot
    state: int
    # The entries after the last snapshot
    log: int

    @staticmethod
    def of(server: MemberServer) -> Sizes:
        budget, log = server.budget, server.node.core.unsnapshotted_bytes
        # Both are upper bounds: the first includes memory overhead, and the second overwrites.
        state = min(budget.size + budget.history_size, server.applier.snapshot_bytes + log)
        return Sizes(budget.quota, state, log)


class Reserve(NamedTuple):
    """The bytes that backups should leave free. All values are 0 on a disk of their own."""

    # What the next log file and the next snapshot need
    required: int = 0
    # What the log and the snapshots would need with a full quota
    preferred: int = 0
    # What they occupy already, which the two values above do not include
    used: int = 0
    # The size of a log file, below which free space is of little use to the member
    least_useful: int = 0
    # What the next log files and snapshots take before the member deletes any old ones
    upcoming: int = 0


class DataFiles:
    """Those of a member's log files and snapshots that compete with its backups for space."""

    def __init__(self, storage: StorageConfig, backups: Path) -> None:
        """Blocks, and raises OSError if a directory is missing."""
        self._storage = storage
        self._has_log = _share_space(storage.wal_path, backups)
        self._has_snapshots = _share_space(storage.snapshot_path, backups)

    def reserve(self, sizes: Sizes) -> Reserve:
        """Blocks, and raises OSError if the disk fails."""
        storage = self._storage
        if not self._has_log and not self._has_snapshots:
            return Reserve()
        upcoming = preferred = used = reusable = 0
        if self._has_log:
            upcoming += _EXTRA_LOG_FILES * storage.segment_bytes
            preferred += _LOG_QUOTAS * sizes.quota + _FIXED_BYTES
            size = sum(Directory(storage.wal_path).files().values())
            # A member deletes its old files when the disk is full, unless it must keep them all.
            used, reusable = size, size if storage.max_wals else 0
        if self._has_snapshots:
            upcoming += 2 * sizes.state
            preferred += _SNAPSHOT_QUOTAS * sizes.quota + _FIXED_BYTES
            size = sum(Directory(storage.snapshot_path).files().values())
            used, reusable = used + size, reusable + (size if storage.max_snapshots else 0)
        required = max(upcoming + (sizes.log if self._has_log else 0) - reusable, 0)
        preferred = max(preferred - reusable, required)
        return Reserve(required, preferred, used, storage.segment_bytes, upcoming)


def _share_space(first: Path, second: Path) -> bool:
    if first.stat().st_dev == second.stat().st_dev:
        return True
    # Btrfs subvolumes and ZFS datasets are separate devices that draw on the same pool.
    return shutil.disk_usage(first).free == shutil.disk_usage(second).free
