"""Measures the backups that a member never evicts, because they belong to other histories."""

from contextlib import suppress
from itertools import chain

from pyetcd.backup.archive.catalog import Backup, Catalog
from pyetcd.backup.archive.location import Location


class OtherBranches:
    def __init__(self, location: Location) -> None:
        self._catalog = Catalog(location)
        # The backups that were last measured, and their size with their changes
        self._measured: tuple[list[Backup], int] = [], 0

    def advice(self, own: Backup) -> str:
        """Return a suffix for a message about a lack of space, or "" if `own` has the only history.

        Blocks, and may raise OSError.
        """
        if not (size := self._size(own)):
            return ""
        return (
            f"; the backups of other branches take {size / 1e6:.1f} MB, so run"
            f" `pyetcdctl snapshot prune {self._catalog.location}` to delete the replaced ones"
        )

    def _size(self, own: Backup) -> int:
        backups = chain.from_iterable(self._catalog.read().histories)
        others = [backup for backup in backups if backup.history_id != own.history_id]
        # A branch can have tens of thousands of change files, too many to list at every retry.
        if others != self._measured[0]:
            size = sum(backup.size for backup in others)
            for backup in others:
                with suppress(PermissionError):
                    size += sum(self._catalog.location.files(backup.name.folder).values())
            self._measured = others, size
        return self._measured[1]
