"""Checks that what a step writes fits, without taking the space that a running member needs.

A member that runs short of space deletes its oldest backups, well before its disk is full.
"""

import shutil
from collections import Counter
from collections.abc import Mapping
from tempfile import gettempdir
from typing import Final

from pyetcd.base.parsers.sizes import size_text
from pyetcd.deployment.apply.changes import installed_variables
from pyetcd.deployment.apply.desired import (
    Desired,
    backup_location_of,
    data_dir_of,
    is_s3,
    wal_dir_of,
)
from pyetcd.deployment.apply.remote import Installed, Remote, StepFailed

# The parent of the directories in which steps.sh keeps its files
WORK: Final = "/var/lib"
# What a member's next log files take, with a margin
LOG_BYTES: Final = 32 << 20


class Space:
    """A machine's free space. Methods raise StepFailed."""

    def __init__(
        self, remote: Remote, installed: Installed | None = None, in_memory: int = 0
    ) -> None:
        """Omit `installed` to reserve nothing, as is right while the member is stopped.

        `in_memory` is the size of the cluster's keys and history, or 0 if that is unknown.
        """
        self._remote = remote
        # By file system, the bytes that must stay free for the running member
        self.reserved = Counter[str]()
        # The size of the member's log and snapshots, and an upper bound on its next snapshot
        self.data_bytes = self.state_bytes = 0
        if installed is None or not (variables := installed_variables(installed)):
            return
        member, location = f"{data_dir_of(variables)}/member", backup_location_of(variables)
        folders = [f"{member}/snap", wal_dir_of(variables) or f"{member}/wal"]
        folders += [location] if location and not is_s3(location) else []
        snapshots, log, *backups = remote.measure(*folders)
        self.data_bytes = snapshots.used + log.used
        on_disk = snapshots.largest + log.used
        self.state_bytes = min(on_disk, in_memory or on_disk)
        if installed.service.is_running:
            # These are the amounts of `pyetcd/backup/archive/reserve.py`, and the next backup.
            self.reserved[log.device] += LOG_BYTES
            self.reserved[snapshots.device] += 2 * self.state_bytes
            for folder in backups:
                self.reserved[folder.device] += max(self.state_bytes, folder.largest)

    def reserved_at(self, path: str) -> int:
        return self.reserved[self._remote.measure(path)[0].device] if self.reserved else 0

    def require(self, purpose: str, sizes: Mapping[str, int]) -> None:
        """Fail unless each of these directories, taken alone, can grow by that many bytes."""
        shortages = [
            (size + self.reserved[found.device] - found.free, path, self.reserved[found.device])
            for (path, size), found in zip(sizes.items(), self._remote.measure(*sizes), strict=True)
        ]
        missing, path, reserved = max(shortages)
        if missing > 0:
            raise self.shortage(purpose, path, missing, reserved)

    def require_data(self, desired: Desired, size: int, staged: int = 0) -> None:
        """Fail unless the member can store data of this size, after `staged` bytes in `WORK`."""
        log = {desired.wal_dir: LOG_BYTES} if desired.wal_dir else {}
        self.require("the member's data", {WORK: staged, **log, desired.data_dir: size + LOG_BYTES})

    def shortage(self, purpose: str, path: str, missing: int, reserved: int) -> StepFailed:
        machine = self._remote.machine
        remedy = "free that much space, or enlarge the disk"
        if reserved:
            remedy += f" ({size_text(reserved)} must stay free while its member is running)"
        lack = f"{machine.host} lacks at least {size_text(missing)} in {path} for {purpose}"
        return StepFailed(f"{lack}; {remedy}", machine)


def require_temporary(size: int) -> None:
    """Raise StepFailed unless temporary files of this size fit on the administrator's machine."""
    if (missing := size - shutil.disk_usage(gettempdir()).free) > 0:
        raise StepFailed(
            f"your own machine lacks {size_text(missing)} in {gettempdir()} for the members' data;"
            " free that much space, or set TMPDIR to a directory on a larger disk"
        )
