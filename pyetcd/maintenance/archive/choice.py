"""Chooses which of the histories in a backup location to restore."""

import math
from collections.abc import Callable

from pyetcd.bootstrap.branch_choice import select_current
from pyetcd.maintenance.archive.branches import Branches, began_at
from pyetcd.maintenance.archive.catalog import Backup, History
from pyetcd.maintenance.errors import BackupError
from pyetcd.parsers.moment import show_moment

# Returns True if a history has no keys in its full backups and none after replaying its changes.
IsEmpty = Callable[[History], bool]


class Ambiguous(BackupError):
    """Several histories could be the current one, so an operator has to choose."""

    def __init__(self, message: str, histories: list[History]) -> None:
        super().__init__(message)
        self.histories = histories


def choose(
    branches: Branches, moment: float, start: str, is_empty: IsEmpty
) -> tuple[History, list[Backup]]:
    """Choose a history, and return it with its backups up to `moment`, newest first.

    `start` is the file name of the newest backup to consider, or "". Raises BackupError if no
    backup qualifies, or Ambiguous if several histories do.
    """
    location, listing = branches.location, branches.listing
    if not listing.histories:
        for name, reason in listing.unreadable.items():
            raise BackupError(f"no backup is readable: {location}/{name.file} is damaged: {reason}")
        raise BackupError(f"{location} has no backups that a member has saved (--backup-dir)")
    if start:
        histories = [candidate for candidate in listing.histories if _until(candidate, start)]
        if not histories:
            raise BackupError(f"{location} has no readable backup named {start}")
    else:
        histories = current_histories(branches, is_empty, moment)
    if len(histories) > 1:
        raise Ambiguous(f"{location} has backups of several clusters", histories)
    history = histories[0] if histories else min(listing.histories, key=began_at)
    return history, backups_until(branches, history, moment, start)


def backups_until(branches: Branches, history: History, moment: float, start: str) -> list[Backup]:
    """Return the backups up to `moment` and `start`, newest first. Raises BackupError if none."""
    eligible = _until(history, start)
    if backups := [backup for backup in eligible if backup.name.time <= moment]:
        return backups[::-1]
    oldest = show_moment(min(backup.name.time for backup in eligible))
    histories = branches.listing.histories
    is_one_of_several = len(histories) > 1 and (start or min(map(began_at, histories)) <= moment)
    owner = f" of cluster {history[0].name.cluster_id:x}" if is_one_of_several else ""
    raise BackupError(
        f"the oldest backup{owner} in {branches.location} is from {oldest}, "
        f"after the requested time, {show_moment(moment)}"
    )


def current_histories(
    branches: Branches, is_empty: IsEmpty, moment: float = math.inf
) -> list[History]:
    """Return the histories that had begun by `moment` and had not been replaced yet."""
    begun = [history for history in branches.listing.histories if began_at(history) <= moment]

    def is_false_start(history: History, other: History) -> bool:
        """Return whether `history` is an empty cluster that was started in place of `other`."""
        is_same_cluster = other[0].name.cluster_id == history[0].name.cluster_id
        is_in_its_place = is_same_cluster or branches.follows(history, other)
        return is_in_its_place and is_empty(history) and not is_empty(other)

    return select_current(begun, branches.replaces, is_false_start)[0]


def _until(history: History, start: str) -> History:
    if not start:
        return history
    files = [backup.name.file for backup in history]
    return history[: files.index(start) + 1] if start in files else []
