"""Verifies the change files of a location, for `snapshot status`."""

from collections.abc import Iterator

from pyetcd.maintenance.archive.catalog import Catalog, list_files
from pyetcd.maintenance.archive.changes import list_changes, read_changes
from pyetcd.maintenance.archive.location import Location


def check_changes(location: Location) -> Iterator[str]:
    """Yield a message for each damaged change file and each gap. Raises OSError."""
    for history in Catalog(location).read().histories:
        for backup in history:
            reached = backup.summary.position.index
            for file in list_changes(location, backup.name.folder):
                if file.first_index > reached + 1:
                    yield (
                        f"entries {reached + 1} to {file.first_index - 1} are missing in"
                        f" {location}/{backup.name.folder}"
                    )
                reached = max(reached, file.last.index)
                try:
                    read_changes(location, file)
                except ValueError as error:
                    yield str(error)


def count_changes(location: Location) -> int:
    """Return how many change files follow the full backups. Raises OSError."""
    return sum(len(list_changes(location, name.folder)) for name in list_files(location))
