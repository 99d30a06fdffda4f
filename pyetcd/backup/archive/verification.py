"""Verifies the change files in a backup location and finds the restorable time ranges."""

import math
from collections.abc import Callable, Container, Iterator
from typing import Final, NamedTuple, TypeVar

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import Backup, Catalog, History, list_folders
from pyetcd.backup.archive.changes import (
    UNSHIPPED,
    ChangeFile,
    clock_offsets,
    list_changes,
    read_ahead,
)
from pyetcd.backup.archive.choice.best_copy import list_locations, read_best
from pyetcd.backup.archive.gaps import find_gaps
from pyetcd.backup.archive.location import Location
from pyetcd.backup.archive.replay import Goal
from pyetcd.backup.errors import Archived, BackupError

T = TypeVar("T")

_SECOND: Final = 1_000_000_000
# The maximum number of attempts at a check, which can fail spuriously as files are added or deleted
_MAX_ATTEMPTS: Final = 4


class Period(NamedTuple):
    """A range of Unix times, `first` to `last`, in which every second can be restored exactly."""

    first: int
    last: int


class Verified(NamedTuple):
    branches: Branches
    # The restorable periods of each history, keyed by history ID
    periods: dict[tuple[int, int], list[Period]]
    change_files: int
    # The number of change files that could not be read because they are archived
    archived: int


def verify_changes(location: Location, damaged: Container[str] = ()) -> tuple[Verified, list[str]]:
    """Verify all change files. Return the result, and a message for each damaged file or gap.

    `damaged` names the full backups that cannot be restored. Raises OSError if the storage fails.
    """
    return _until_stable(_Verification(location, damaged).run)


def rehearse_restore(*locations: Location) -> tuple[str, list[str]]:
    """Restore the newest state in memory. Return its description, and a real restore's problems.

    The description is empty if nothing can be restored. Raises OSError if a storage fails.
    """

    def restore() -> tuple[str, list[str]]:
        try:
            restored = read_best(list_locations(locations), Goal())
        except (BackupError, FileNotFoundError) as error:
            return "", [str(error)]
        cluster = f"cluster {restored.backup.name.cluster_id:x}"
        return f"{restored.location}: {cluster} {restored.describe()}", restored.problems

    return _until_stable(restore)


def _until_stable(check: Callable[[], tuple[T, list[str]]]) -> tuple[T, list[str]]:
    """Repeat a check until it passes or reports the same problems twice in a row."""
    result, problems = check()
    for _ in range(_MAX_ATTEMPTS - 1):
        if not problems:
            break
        earlier, (result, problems) = problems, check()
        if problems == earlier:
            break
    return result, problems


class _Verification:
    """Verifies a location, caching results so that repeated runs read each intact file once."""

    def __init__(self, location: Location, damaged: Container[str]) -> None:
        self._location = location
        self._catalog = Catalog(location)
        self._damaged = damaged
        self._shipped_at: dict[ChangeFile, float] = {}
        # The offsets from cluster time to Unix time that each file sets, by the entry's index
        self._offsets: dict[ChangeFile, dict[int, int]] = {}
        self._errors: dict[ChangeFile, str] = {}
        self._archived: set[ChangeFile] = set()

    def run(self) -> tuple[Verified, list[str]]:
        location, listing = self._location, self._catalog.read()
        folders = {name: list_changes(location, name.folder) for name in list_folders(location)}
        readable = {backup.name for history in listing.histories for backup in history}
        periods, problems = {}, []
        for history in listing.histories:
            # A restore also uses the changes of full backups that are damaged or missing.
            names = [backup.name for backup in history] + [
                name
                for name in folders.keys() - readable
                if name.cluster_id == history[0].name.cluster_id
            ]
            own = [file for backup in history for file in folders.get(backup.name, [])]
            files = sorted(file for name in names for file in folders.get(name, []))
            self._read(files)
            problems += [self._errors[name] for name in own if name in self._errors]
            for first, last in find_gaps(
                history, files, [folders.get(backup.name, []) for backup in history]
            ):
                owner = next(
                    backup for backup in reversed(history) if backup.summary.position.index < first
                )
                folder = owner.name.folder
                # Entries are shipped in order, unless the folder is marked.
                has_continued = any(file.first_index == last + 1 for file in files)
                if not _was_pending(history, first, last) or (
                    has_continued and UNSHIPPED not in location.files(folder)
                ):
                    problems.append(f"entries {first} to {last} are missing in {location}/{folder}")
            periods[history[0].history_id] = list(self._periods(history, files))
        count = sum(len(folders.get(name, [])) for name in listing.names)
        return Verified(Branches(location, listing), periods, count, len(self._archived)), problems

    def _read(self, files: list[ChangeFile]) -> None:
        unread = [change_file for change_file in files if change_file not in self._shipped_at]
        for file, content in read_ahead(self._location, unread):
            try:
                changes = content.result()
                self._shipped_at[file], self._offsets[file] = (
                    changes.shipped_at,
                    clock_offsets(changes),
                )
                self._errors.pop(file, None)
            except ValueError as error:
                self._errors[file] = str(error)
            except Archived:
                self._archived.add(file)
            except PermissionError as error:
                self._errors[file] = f"{self._location}/{file.name}: {error.strerror}"

    def _periods(self, history: History, files: list[ChangeFile]) -> Iterator[Period]:
        """Yield a period for each unbroken run of changes that begins at a full backup."""
        known_index = max([_index(history[-1]), *(change_file.last.index for change_file in files)])
        intact = [change_file for change_file in files if change_file in self._shipped_at]
        backups = [backup for backup in history if backup.summary.has_changes]
        backups = [backup for backup in backups if backup.name.file not in self._damaged]
        while backups:
            first, reached, last = backups[0], _index(backups[0]), 0
            offset = first.summary.offset or first.summary.clock
            # A backup's name is too early if the member's clock was behind the leader's.
            start = max(
                first.name.time, (first.summary.position.time + offset) // _SECOND if offset else 0
            )
            is_dated = bool(first.summary.offset)
            for file in intact:
                if file.first_index <= reached + 1 <= file.last.index:
                    offsets, reached = self._offsets[file], file.last.index
                    if offsets and not is_dated:
                        # A restore dates the entries up to here by their shipment, however late.
                        start, is_dated = max(start, math.floor(self._shipped_at[file])), True
                    # Like a restore, date the last entry by the offset that precedes it.
                    earlier = [value for index, value in offsets.items() if index < reached]
                    offset = earlier[-1] if earlier else offset
                    last = self._last_complete_second(file, offset)
                    offset = offsets.get(reached, offset)
            if reached >= known_index:
                last = max(last, backups[-1].last_complete_second)
            backups = [backup for backup in backups if _index(backup) > reached]
            if start <= last:
                yield Period(start, last)

    def _last_complete_second(self, file: ChangeFile, offset: int) -> int:
        """Return the last second in which no entry that follows `file` can have been written.

        The next entry may fall in the same second as the file's last one, even if the storage was
        slow and the file was shipped much later.
        """
        second = math.floor(self._shipped_at[file])
        return (min(second, (file.last.time + offset) // _SECOND) if offset else second) - 1


def _was_pending(history: History, first: int, last: int) -> bool:
    """Return whether the entries in a gap were still to be shipped when a full backup began.

    A crash at that point loses only the ability to restore to the last moments before the backup.
    """
    following = next((backup for backup in history if _index(backup) == last), None)
    if following is None:
        return False
    if (shipped_index := following.summary.shipped_index) is not None:
        return first > shipped_index
    # For a backup from release 1.3, at least notice that a whole folder is missing.
    return all(_index(backup) != first - 1 for backup in history)


def _index(backup: Backup) -> int:
    return backup.summary.position.index
