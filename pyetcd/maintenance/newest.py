"""Finds and restores the newest backup in `--backup-dir`, for members that start without data.

Both functions block, so call them in a thread.
"""

from pathlib import Path

from pyetcd.bootstrap import Identity
from pyetcd.maintenance.backup import restore
from pyetcd.maintenance.backup_files import choose_backup, list_backups
from pyetcd.maintenance.creating import Target
from pyetcd.parsers.urls import UrlsMap


def find_newest(location: Path) -> str | None:
    """Return the path of the newest backup, or None if the location has no backups.

    Raises BackupError or OSError if the location cannot be read.
    """
    found = list_backups(location)
    return str(found[-1].path) if found else None


def restore_newest(
    location: Path, target: Target, initial_cluster: UrlsMap, token: str
) -> Identity:
    """Create the data directory of one member of a new cluster from the newest backup.

    Members that restore the same data with the same `initial_cluster` and `token` form one
    cluster. Raises BackupError or OSError, and then leaves the directory empty.
    """
    chosen, _ = choose_backup(location, float("inf"))
    return restore(chosen.path, [target], initial_cluster=initial_cluster, token=token)[0]
