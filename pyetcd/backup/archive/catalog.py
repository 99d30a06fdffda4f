"""Lists the full backups in a backup location.

A *history* is one unbroken sequence of log entries. It is identified by a cluster ID together with
a generation number, because the ID alone stays the same after `--force-new-cluster` or a second
bootstrap. A restored or forced cluster has the same generation in all locations. Other generations
are counted in each location, so copies can bring together two histories that have the same one.
A cluster never deletes backups that belong to another history.
"""

import re
import time
from calendar import timegm
from collections.abc import Iterable, Iterator
from functools import cache, partial
from itertools import groupby
from operator import attrgetter
from typing import Final, NamedTuple, TypeAlias

from pyetcd.backup.archive.changes import CHANGES
from pyetcd.backup.archive.full_backup import Beginning, Summary, read_summary
from pyetcd.backup.archive.location import Location
from pyetcd.backup.errors import Archived
from pyetcd.backup.logs import Dates, Trace, are_copies, merge
from pyetcd.server.branches.ancestry import Ancestry, is_same_start

_TIME: Final = "%Y%m%dT%H%M%SZ"
_SUFFIX: Final = ".db"
_STEM: Final = re.compile(r"(\d{8}T\d{6}Z)-([0-9a-f]{1,16})-[\w.-]+", re.ASCII)
_NOT_IN_NAME: Final = re.compile(r"[^\w.-]", re.ASCII)
# Member names are truncated to this many characters so that file names do not get too long.
_MEMBER_CHARACTERS: Final = 100
# A backup that is this much older than the newest one is requested less often once it was refused.
_SETTLED_SECONDS: Final = 3600
# How many of the latest files contribute their positions to a trace
TRACED_FILES: Final = 100


class Name(NamedTuple):
    """The name shared by a full backup and the folder that holds its change files."""

    # The backup's Unix timestamp. The backup contains no writes made after this time.
    time: int
    cluster_id: int
    stem: str

    @staticmethod
    def create(moment: int, cluster_id: int, member: str) -> Name:
        stamp = time.strftime(_TIME, time.gmtime(moment))
        member = _NOT_IN_NAME.sub("_", member)[:_MEMBER_CHARACTERS]
        return Name(moment, cluster_id, f"{stamp}-{cluster_id:x}-{member}")

    @staticmethod
    def of_file(file: str) -> Name | None:
        """Parse the file name of a full backup. Return None for any other file."""
        return next(
            (name for name in _parse([file.removesuffix(_SUFFIX)]) if name.file == file), None
        )

    @property
    def file(self) -> str:
        """The path to the full backup, relative to the location."""
        return self.stem + _SUFFIX

    @property
    def folder(self) -> str:
        """The folder that holds this backup's change files, relative to the location."""
        return f"{CHANGES}/{self.stem}"


class Backup(NamedTuple):
    """A full backup whose summary is readable."""

    name: Name
    size: int
    summary: Summary
    # How many earlier histories in the location have the same cluster ID and generation
    namesakes: int = 0

    @property
    def history_id(self) -> HistoryId:
        return self.name.cluster_id, self.summary.generation, self.namesakes

    @property
    def index(self) -> int:  # type: ignore[override]
        """The index of the last log entry in the backup."""
        return self.summary.position.index

    @property
    def directory(self) -> int:
        """Identifies the directory that it was saved in, by when its history began there."""
        return self.summary.beginning.time if self.summary.beginning else 0

    @property
    def last_complete_second(self) -> int:
        """The last Unix second that had ended when the backup began. Its name is rounded up."""
        return self.name.time - 2


# The backups of one history, in log order
History: TypeAlias = list[Backup]
HistoryId: TypeAlias = tuple[int, int, int]


class Listing(NamedTuple):
    """The full backups in a location."""

    # The readable backups, grouped by history and ordered by cluster ID and generation
    histories: list[History]
    # Maps each unreadable backup to the reason why it cannot be read.
    unreadable: dict[Name, str]

    @property
    def names(self) -> set[Name]:
        """The names of all full backups, readable or not."""
        return {*self.unreadable, *(one.name for history in self.histories for one in history)}

    def owners(self, name: Name) -> list[History]:
        """Return the histories that may have saved a backup that is now missing or unreadable."""
        siblings = [each for each in self.histories if each[0].name.cluster_id == name.cluster_id]
        begun = [history for history in siblings if began_at(history) <= name.time]
        latest = max(map(began_at, begun), default=0)
        return [history for history in begun if last_saved_at(history) >= latest]


def ancestry_of(history: History) -> Ancestry | None:
    """Return where a history branched, or None if it began empty or has no such record."""
    records = filter(None, (backup.summary.ancestry for backup in reversed(history)))
    # Prefer a complete record to one that was saved during a rollback.
    return max(records, key=lambda record: (record.first_revision, record.started_at), default=None)


def beginning_of(history: History) -> Beginning | None:
    """Return what the location held when a history began, or None if that was not recorded."""
    return next(filter(None, (backup.summary.beginning for backup in reversed(history))), None)


def began_at(history: History) -> int:
    """Return when a history's first backup was saved, even if that backup has been deleted."""
    oldest, beginning = min(backup.name.time for backup in history), beginning_of(history)
    return oldest if beginning is None else min(oldest, beginning.time)


def trace_of(history: History) -> Trace:
    positions = [backup.summary.position for backup in history[-TRACED_FILES:]]
    return merge([Trace(positions), history[-1].summary.trace])


def last_saved_at(history: History) -> int:
    return max(backup.name.time for backup in history)


class Catalog:
    """Lists full backups. It reads each summary once, because files never change."""

    def __init__(self, location: Location) -> None:
        self.location = location
        # Cached summaries by (name, size). For an unreadable file, the value is the error message.
        self._summaries: dict[tuple[Name, int], Summary | str] = {}
        # The refusals that may be temporary, which are forgotten at the next full backup
        self._refused: dict[Name, str] = {}

    def read(self, cluster_id: int | None = None) -> Listing:
        """List the backups of the given cluster, or of all clusters. Blocks; may raise OSError."""
        files = list_files(self.location).items()
        newest = max(files, default=None)
        refused = self._refused = self._refused if newest in self._summaries else {}
        known = self._summaries = {file: self._summaries.get(file, "") for file in files}
        histories: dict[tuple[int, int], list[Backup]] = {}
        unreadable: dict[Name, str] = {}
        for name, size in (file for file in files if cluster_id in (None, file[0].cluster_id)):
            try:
                if not (summary := known[name, size] or refused.get(name, "")):
                    summary = known[name, size] = self._summarize(name, size)
            except FileNotFoundError:
                continue  # Another member has just deleted the file.
            except PermissionError as error:
                summary = error.strerror or "permission denied"
                # A bucket can hold years of backups that are archived, or whose key is gone.
                if newest and name.time < newest[0].time - _SETTLED_SECONDS:
                    refused[name] = summary
                    known[name, size] = summary if isinstance(error, Archived) else ""
            if isinstance(summary, str):
                unreadable[name] = summary
            else:
                history = histories.setdefault((name.cluster_id, summary.generation), [])
                history.append(Backup(name, size, summary))
        ordered = [history for key in sorted(histories) for history in _separate(histories[key])]
        return Listing(ordered, unreadable)

    def _summarize(self, name: Name, size: int) -> Summary | str:
        try:
            return read_summary(cache(partial(self.location.read, name.file)), size)
        except ValueError as error:
            return str(error) or "it is damaged"


def list_files(location: Location) -> dict[Name, int]:
    """Return a mapping from each full backup's name to its size, oldest first. Raises OSError."""
    sizes = {
        name.removesuffix(_SUFFIX): size
        for name, size in location.files().items()
        if name.endswith(_SUFFIX)
    }
    return {name: sizes[name.stem] for name in _parse(sizes)}


def list_folders(location: Location) -> list[Name]:
    """Return the names of the folders for change files, oldest first. Raises OSError.

    Some may be empty, because a prefix in a versioned bucket can outlive its objects.
    """
    return _parse(location.folders(CHANGES))


def _separate(backups: list[Backup]) -> Iterator[History]:
    """Yield the histories among backups that were perhaps saved in different directories."""
    histories: list[History] = []
    directory_of = attrgetter("directory")
    for _, group in groupby(sorted(backups, key=directory_of), directory_of):
        saved = sorted(group, key=log_order)
        if history := next((known for known in histories if _are_copies(known, saved)), None):
            history[:] = sorted(history + saved, key=log_order)
        else:
            histories.append(saved)
    for number, history in enumerate(histories):
        yield [backup._replace(namesakes=number) for backup in history]


def _are_copies(one: History, other: History) -> bool:
    """Return whether the backups from two directories began as one log. It may fork later."""

    def facts(history: History) -> tuple[Trace, Dates]:
        dates, start = [(each.index, each.name.time) for each in history], ancestry_of(history)
        identifiers = {start.started_at if start else 0, *(each.summary.offset for each in history)}
        return history[0].summary.trace, Dates(dates, dates[-1], identifiers)

    is_same_branch = is_same_start(ancestry_of(one), ancestry_of(other)) or not beginning_of(one)
    return is_same_branch and are_copies(facts(one), facts(other))


def _parse(stems: Iterable[str]) -> list[Name]:
    names = []
    for stem in stems:
        if (found := _STEM.fullmatch(stem)) is not None:
            try:
                names.append(Name(timegm(time.strptime(found[1], _TIME)), int(found[2], 16), stem))
            except ValueError:
                continue  # an invalid date, such as month 13
    return sorted(names)


def log_order(backup: Backup) -> tuple[int, Name]:
    return backup.index, backup.name
