"""Tells an empty backup location from a wrong path, such as the parent of the real location."""

from contextlib import suppress
from typing import Final

from pyetcd.backup.archive.catalog import Name
from pyetcd.backup.archive.location import Location
from pyetcd.backup.errors import BackupError
from pyetcd.server.startup.data_dir import UNFINISHED

# Each subfolder takes a request, and the root of a bucket can have thousands.
_SEARCHED_FOLDERS: Final = 50
_SHOWN_ENTRIES: Final = 3


def reject_parent(location: Location) -> None:
    """Raise BackupError if the backups are in subfolders of `location`. May raise OSError."""
    found = []
    for folder in _folders(location)[:_SEARCHED_FOLDERS]:
        with suppress(PermissionError):
            if any(map(Name.of_file, location.files(folder))):
                found.append(f"{location}/{folder}")
    if found:
        raise BackupError(
            f"{location} has no backups of its own; pass {' and '.join(found)} instead"
        )


def require_empty(location: Location) -> None:
    """Raise BackupError if a location without backups has other contents. May raise OSError."""
    reject_parent(location)
    entries = [f"{folder}/" for folder in _folders(location)]
    entries += sorted(file for file in location.files() if UNFINISHED not in file)
    if entries:
        shown = ", ".join(entries[:_SHOWN_ENTRIES])
        if len(entries) > _SHOWN_ENTRIES:
            shown += ", ..."
        raise BackupError(
            f"{location} has no backups, but it is not empty ({shown}); correct the path, or omit"
            " it if its backups are lost"
        )


def _folders(location: Location) -> list[str]:
    return sorted(folder for folder in location.folders("") if folder != "lost+found")
