"""Deletes the oldest backups of one history early, because their directory is short of space.

Verification expects the changes that the newest backup lists in `kept_changes`, but only after full
backups that exist. To leave no gap if it is interrupted, eviction therefore deletes a listed backup
before its changes. A backup that is not listed can stay, and lose its changes from the end.
"""

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from pyetcd.backup.archive.branches import began_at
from pyetcd.backup.archive.catalog import (
    Backup,
    History,
    Listing,
    Name,
    last_index,
    list_folders,
)
from pyetcd.backup.archive.changes import list_changes
from pyetcd.backup.archive.location import Location
from pyetcd.backup.archive.retention import before_mass_deletions, daily_and_weekly
from pyetcd.config.backups import BackupConfig

# Even the smallest file occupies a block.
_BLOCK_BYTES: Final = 4096


class _Step(NamedTuple):
    """Deletes the changes after a full backup, and possibly that backup."""

    name: Name
    includes_backup: bool


class Inventory:
    """The files of one history, and the space they occupy. Methods block, and may raise OSError."""

    def __init__(
        self,
        location: Location,
        listing: Listing,
        history: History,
        config: BackupConfig,
        previous: "Inventory | None",
    ) -> None:
        """Measure the files, reusing the `previous` sizes of folders that no longer grow."""
        self._location = location
        self._config = config
        self.history = list(history)
        self._listed_spans = history[-1].summary.kept_changes
        # These may hold the only copy of deleted keys.
        self._before_deletions = set(before_mass_deletions(history))
        folders = set(list_folders(location))
        self._orphans = _orphans(folders, listing, history)
        names = [backup.name for backup in history]
        # The folder before the newest one still receives the entries that lead up to that backup.
        self._complete = set(names[: max(history.index(self.newest) - 1, 0)])
        self._folder_bytes = dict.fromkeys([*self._orphans, *names], 0)
        for name in self._folder_bytes.keys() & folders:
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
            index, following = backup.summary.position.index, since.summary.position.index
            if backup.summary.has_changes:
                files = list_changes(self._location, backup.name.folder)
                if last_index(files, index) < following:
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
        older, kept = self.history[:end], self.history[end]
        spared = self._spared(older, allowance // 2)
        self._delete_until(allowance, self._ordinary_steps(older, kept, spared))
        # Nothing valuable is given up for the newest changes, which the next backup replaces.
        most = min(allowance + self.bytes_of_changes(self.newest), limit)
        self._delete_until(most, self._last_resorts(older, spared))

    def delete_changes(self, name: Name, size: int) -> None:
        """Delete `size` bytes from the end of a backup's changes."""
        files, left = self._location.files(name.folder), self._folder_bytes[name] - size
        for file in sorted(files, reverse=True):
            if 0 < self._folder_bytes[name] <= left:
                return
            self._location.delete(f"{name.folder}/{file}")
            self._folder_bytes[name] -= _on_disk(files[file])
        self._folder_bytes[name] = 0
        self._location.delete_folder(name.folder)

    def _delete_until(self, size: int, steps: Iterator[_Step]) -> None:
        for step in steps:
            if self.total_bytes <= size:
                return
            if step.includes_backup:
                self._location.delete(step.name.file)
                self.history = [backup for backup in self.history if backup.name != step.name]
            self.delete_changes(step.name, self._folder_bytes[step.name])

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

    def _ordinary_steps(self, older: History, kept: Backup, spared: set[Name]) -> Iterator[_Step]:
        orphans = list(self._orphans)
        for backup in [*older, kept]:
            while orphans and orphans[0] < backup.name:
                yield _Step(orphans.pop(0), includes_backup=False)
            if backup is not kept and backup.name not in self._before_deletions:
                yield _Step(backup.name, includes_backup=backup.name not in spared)

    def _last_resorts(self, older: History, spared: set[Name]) -> Iterator[_Step]:
        for backup in older:
            if backup.name in spared - self._before_deletions:
                yield _Step(backup.name, includes_backup=True)
        for backup in older:
            if backup.name in self._before_deletions and not self._is_listed(backup):
                yield _Step(backup.name, includes_backup=False)

    def _is_listed(self, backup: Backup) -> bool:
        index = backup.summary.position.index
        return any(after <= index < last for after, last in self._listed_spans)


def _orphans(folders: set[Name], listing: Listing, history: History) -> list[Name]:
    """Return the history's folders whose full backup failed or was evicted, oldest first."""
    began, cluster_id = began_at(history), history[0].name.cluster_id
    if any(other is not history and other[-1].name.time >= began for other in listing.histories):
        return []  # They may belong to another cluster that has the same ID.
    unowned = folders - listing.names
    return sorted(name for name in unowned if name.cluster_id == cluster_id and name.time >= began)


def _on_disk(size: int) -> int:
    return size + -size % _BLOCK_BYTES
