"""Deletes the oldest backups of one history early, because their directory is short of space.

Verification expects the changes that the newest backup lists in `kept_changes`, but only after full
backups that exist. To leave no gap if it is interrupted, eviction therefore deletes a listed backup
before its changes. A backup that is not listed can stay, and lose its changes from the end.
"""

from collections.abc import Callable
from heapq import merge
from typing import Final

from pyetcd.backup.archive.catalog import Backup, History, Listing, Name
from pyetcd.backup.archive.location import Location
from pyetcd.backup.archive.retention import (
    before_mass_deletions,
    daily_and_weekly,
    find_orphans,
    plan_from,
    unneeded_changes,
)
from pyetcd.config.backups import BackupConfig

# Even the smallest file occupies a block.
_BLOCK_BYTES: Final = 4096


class Inventory:
    """The files of one history, and the space they occupy. Methods block, and may raise OSError."""

    def __init__(
        self,
        location: Location,
        listing: Listing,
        history: History,
        config: BackupConfig,
        previous: Inventory | None,
    ) -> None:
        """Measure the files, reusing the `previous` sizes of folders that no longer grow."""
        self._location = location
        self._config = config
        self.history = list(history)
        self._listed_spans = history[-1].summary.kept_changes
        # These may hold the only copy of deleted keys.
        self._before_deletions = set(before_mass_deletions(history))
        self._orphans = find_orphans(location, listing, history)
        names = [backup.name for backup in history]
        # The backups whose changes have not been evicted
        self._restorable = set(names)
        # The folder before the newest one still receives the entries that lead up to that backup.
        self._complete = set(names[: max(history.index(self.newest) - 1, 0)])
        self._folder_bytes = dict.fromkeys([*self._orphans, *names], 0)
        for name in self._folder_bytes:
            if previous is not None and name in previous._complete:
                self._folder_bytes[name] = previous._folder_bytes[name]
            else:
                self._folder_bytes[name] = sum(map(_on_disk, location.files(name.folder).values()))

    @property
    def total_bytes(self) -> int:
        backups = sum(_on_disk(backup.size) for backup in self.history)
        return backups + sum(self._folder_bytes.values())

    @property
    def kept_bytes(self) -> int:
        """The size of the full backups that are never evicted."""
        names = {self.newest.name, *self._before_deletions}
        return sum(_on_disk(backup.size) for backup in self.history if backup.name in names)

    @property
    def restorable_since(self) -> int:
        """The time of the oldest backup whose changes continue up to the last one."""
        since = self.history[-1]
        for backup in reversed(self.history[:-1]):
            is_continuous = backup.summary.has_changes
            if is_continuous and plan_from(self._location, backup).reach.index < since.index:
                break
            since = backup
        return since.name.time

    @property
    def newest(self) -> Backup:
        """The backup to which changes are shipped, or else the last one."""
        shipped_to = (backup for backup in reversed(self.history) if backup.summary.has_changes)
        last = self.history[-1]
        return next(shipped_to, last) if self._config.changes_seconds else last

    def bytes_of_changes(self, backup: Backup) -> int:
        return self._folder_bytes[backup.name]

    def evict(self, allowance: int, limit: int, is_intact: Callable[[Backup], bool]) -> None:
        """Delete old backups until the rest fit into `allowance`, or at least into `limit`.

        The newest intact backup and everything after it are kept, even if they do not fit.
        """
        end = self.history.index(self.newest)
        while end and not is_intact(self.history[end]):
            end -= 1
        older = self.history[:end]
        spared = self._spared(older, allowance // 2)
        # Orphans are left by failed uploads and interrupted evictions.
        orphans = [name for name in self._orphans if name < self.history[end].name]
        for name in merge(orphans, (backup.name for backup in older)):
            if self.total_bytes > allowance and name not in self._before_deletions:
                self._delete(name, includes_backup=name not in spared and name not in orphans)
        # Nothing valuable is given up for the newest changes, which the next backup replaces.
        most = min(allowance + self.bytes_of_changes(self.newest), limit)
        for backup in older:
            if self.total_bytes > most and backup.name in spared - self._before_deletions:
                self._delete(backup.name, includes_backup=True)
        for backup in older:
            is_protected = backup.name in self._before_deletions
            if self.total_bytes > most and is_protected and not self._is_listed(backup):
                self._delete(backup.name, includes_backup=False)

    def _delete(self, name: Name, *, includes_backup: bool) -> None:
        """Give up a backup's changes, apart from those that other plans need."""
        others = self._restorable - {name}
        sizes, is_all = unneeded_changes(self._location, name, self.history, others)
        if not is_all and any(one.name == name and self._is_listed(one) for one in self.history):
            return
        self._restorable = others
        # The full backup shows which history the remaining changes belong to.
        if includes_backup and is_all:
            self._location.delete(name.file)
            self.history = [backup for backup in self.history if backup.name != name]
        for path, size in sizes.items():
            self._location.delete(path)
            self._folder_bytes[name] -= _on_disk(size)
        if is_all:
            self._folder_bytes[name] = 0
            self._location.delete_folder(name.folder)

    def _spared(self, older: History, allowance: int) -> set[Name]:
        """Return the newest daily and weekly backups that fit into `allowance` without changes."""
        periodic = daily_and_weekly([backup.name for backup in self.history], self._config)
        spared = set()
        for backup in reversed(older):
            if backup.name in periodic and not self._is_listed(backup):
                allowance -= backup.size
                if allowance >= 0:
                    spared.add(backup.name)
        return spared

    def _is_listed(self, backup: Backup) -> bool:
        return any(after <= backup.index < last for after, last in self._listed_spans)


def _on_disk(size: int) -> int:
    return size + -size % _BLOCK_BYTES
