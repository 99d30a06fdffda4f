"""Verifies the change files in a backup location and finds the restorable time ranges."""

import math
from collections.abc import Callable, Container, Iterator
from itertools import pairwise
from typing import Final, NamedTuple, TypeVar

from pyetcd.maintenance.archive.branches import Branches
from pyetcd.maintenance.archive.catalog import Backup, Catalog, History, list_folders
from pyetcd.maintenance.archive.changes import ChangeFile, list_changes, read_ahead
from pyetcd.maintenance.archive.location import Location
from pyetcd.maintenance.archive.replay import read_archive
from pyetcd.maintenance.errors import Archived, BackupError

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


def rehearse_restore(location: Location) -> list[str]:
    """Restore the newest state in memory, and return the problems a real restore would hit."""

    def restore() -> tuple[None, list[str]]:
        try:
            return None, read_archive(location).problems
        except (BackupError, FileNotFoundError) as error:
            return None, [str(error)]

    return _until_stable(restore)[1]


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
        self._errors: dict[ChangeFile, str] = {}
        self._archived: set[ChangeFile] = set()

    def run(self) -> tuple[Verified, list[str]]:
        location, listing = self._location, self._catalog.read()
        folders = {it: list_changes(location, it.folder) for it in list_folders(location)}
        readable = {it.name for history in listing.histories for it in history}
        periods, problems = {}, []
        for history in listing.histories:
            # A restore also uses the changes of full backups that are damaged or missing.
            names = [it.name for it in history] + [
                it
                for it in folders.keys() - readable
                if it.cluster_id == history[0].name.cluster_id
            ]
            own = [file for it in history for file in folders.get(it.name, [])]
            files = sorted(file for name in names for file in folders.get(name, []))
            self._read(files)
            problems += [self._errors[it] for it in own if it in self._errors]
            for first, last in _gaps(history, files, [folders.get(it.name, []) for it in history]):
                owner = next(it for it in reversed(history) if it.summary.position.index < first)
                folder = f"{location}/{owner.name.folder}"
                problems.append(f"entries {first} to {last} are missing in {folder}")
            periods[history[0].history_id] = list(self._periods(history, files))
        count = sum(len(folders.get(name, [])) for name in listing.names)
        return Verified(Branches(location, listing), periods, count, len(self._archived)), problems

    def _read(self, files: list[ChangeFile]) -> None:
        unread = [it for it in files if it not in self._shipped_at]
        for file, content in read_ahead(self._location, unread):
            try:
                self._shipped_at[file] = content.result().shipped_at
                self._errors.pop(file, None)
            except ValueError as error:
                self._errors[file] = str(error)
            except Archived:
                self._archived.add(file)
            except PermissionError as error:
                self._errors[file] = f"{self._location}/{file.name}: {error.strerror}"

    def _periods(self, history: History, files: list[ChangeFile]) -> Iterator[Period]:
        """Yield a period for each unbroken run of changes that begins at a full backup."""
        known_index = max([_index(history[-1]), *(it.last.index for it in files)])
        intact = [it for it in files if it in self._shipped_at]
        backups = [it for it in history if it.summary.has_changes]
        backups = [it for it in backups if it.name.file not in self._damaged]
        while backups:
            first, reached, last_file = backups[0], _index(backups[0]), None
            for file in intact:
                if file.first_index <= reached + 1 <= file.last.index:
                    reached, last_file = file.last.index, file
            newest = [it for it in backups if _index(it) <= reached][-1]
            backups = [it for it in backups if _index(it) > reached]
            last = math.floor(self._shipped_at[last_file]) if last_file else 0
            if reached >= known_index:
                last = max(last, newest.name.time)
            elif last_file is not None:
                # Entries are missing after `last_file`, so end the period one second before its
                # last entry: the first missing entry may fall in the same second as that entry,
                # long before the file was shipped.
                offset = newest.summary.offset or newest.summary.clock
                last = min(last, (last_file.last.time + offset) // _SECOND) - 1
            if first.name.time < last:
                yield Period(first.name.time, last)


def _gaps(
    history: History, files: list[ChangeFile], folders: list[list[ChangeFile]]
) -> Iterator[tuple[int, int]]:
    """Yield the first and last index of each run of entries that is missing.

    Entries should exist up to the last file in each folder, and in every range kept by retention.
    """
    expected = [
        (_index(backup), max(it.last.index for it in folder))
        for backup, folder in zip(history, folders, strict=True)
        if folder
    ]
    expected += [
        (max(after, _index(backup)), min(last, _index(following)))
        for backup, following in pairwise(history)
        for after, last in history[-1].summary.kept_changes
        # Later spans belong to another full backup, which an operator may have deleted.
        if after <= _index(backup)
    ]
    reached, remaining = 0, iter(files)
    file = next(remaining, None)
    for after, last in sorted(it for it in expected if it[0] < it[1]):
        reached = max(reached, after)
        while reached < last:
            if file is not None and file.first_index <= reached + 1:
                reached, file = max(reached, file.last.index), next(remaining, None)
            else:
                gap_end = last if file is None else min(last, file.first_index - 1)
                yield reached + 1, gap_end
                reached = gap_end


def _index(backup: Backup) -> int:
    return backup.summary.position.index
