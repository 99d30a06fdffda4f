"""Finds and restores the newest backup in `--backup-dir`, for members that start without data.

Both functions block, so call them in a thread.
"""

from pathlib import Path

from pyetcd.bootstrap import Identity
from pyetcd.maintenance.archive.catalog import list_files
from pyetcd.maintenance.archive.location import open_location
from pyetcd.maintenance.archive.replay import read_archive
from pyetcd.maintenance.backup import create_members, new_identities
from pyetcd.maintenance.creating import Target, require_empty
from pyetcd.maintenance.errors import BackupError
from pyetcd.parsers.backup_location import S3Url
from pyetcd.parsers.urls import UrlsMap


def find_newest(location: Path | S3Url) -> str | None:
    """Return the path or URL of the newest full backup, or None if the location has none.

    Raises BackupError or OSError if the location cannot be read.
    """
    names = list_files(open_location(location))
    return f"{location}/{max(names).file}" if names else None


def restore_newest(
    location: Path | S3Url,
    target: Target,
    initial_cluster: UrlsMap,
    token: str,
    identity: Identity | None = None,
) -> Identity:
    """Create the data directory of one member from the newest backup and all changes after it.

    Without `identity`, the IDs depend only on the data, `initial_cluster` and `token`. Raises
    OSError, or BackupError if the choice is ambiguous or damage would lose writes: an operator
    has to decide then. The directory stays empty in both cases.
    """
    require_empty(target)
    restored = read_archive(open_location(location))
    if restored.problems:
        raise BackupError(
            f"{'; '.join(restored.problems)}; to accept this, run pyetcdctl snapshot restore"
        )
    identity = identity or new_identities(initial_cluster, token, restored.salt)[target.name]
    create_members(restored.data, [(target, identity)])
    return identity
