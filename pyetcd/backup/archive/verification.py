"""Verifies the change files in a backup location and finds the restorable time ranges."""

import math
from collections import defaultdict
from collections.abc import Callable, Container, Iterator
from itertools import chain
from typing import Final, NamedTuple

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import Catalog, History, HistoryId
from pyetcd.backup.archive.changes import ChangeFile, clock_offsets, read_ahead
from pyetcd.backup.archive.choice.best_copy import list_locations, read_best
from pyetcd.backup.archive.location import Location
from pyetcd.backup.archive.plan import Plan, plan_restore
from pyetcd.backup.archive.pool import Pool
from pyetcd.backup.archive.replay import Goal
from pyetcd.backup.errors import Archived, BackupError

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
    periods: dict[HistoryId, list[Period]]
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
        places = " and ".join(map(str, restored.locations))
        plan = f"it would load {restored.backup.name.file}, and replay {restored.entries} entries"
        return f"{places}: {cluster} {restored.describe()}\n{plan}", restored.problems

    return _until_stable(restore)


def _until_stable[T](check: Callable[[], tuple[T, list[str]]]) -> tuple[T, list[str]]:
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
        periods, problems, count = defaultdict[HistoryId, list[Period]](list), list[str](), 0
        pools = (Pool({location: history}, listing).logs() for history in listing.histories)
        for pool in (pool for pool in chain.from_iterable(pools) if pool.history):
            history = pool.history
            files, folders = pool.changes[location], {backup.name.folder for backup in history}
            self._read(files)
            own = [file for file in files if file.folder in folders]
            problems += [self._errors[file] for file in own if file in self._errors]
            count += len(own)
            for first, last in (plan.gap for plan in _plans(pool, files) if plan.gap):
                folder = [backup for backup in history if backup.index < first][-1].name.folder
                problems.append(f"entries {first} to {last} are missing in {location}/{folder}")
            intact = [file for file in files if file in self._shipped_at]
            plans = _plans(pool, intact, self._damaged)
            found = (self._period(plan, history, pool.last_index) for plan in plans)
            periods[history[0].history_id] += [one for one in found if one.first <= one.last]
        return Verified(Branches(location, listing), periods, count, len(self._archived)), problems

    def _read(self, files: list[ChangeFile]) -> None:
        unread = [change_file for change_file in files if change_file not in self._shipped_at]
        for file, content in read_ahead((self._location, file) for file in unread):
            try:
                changes = content.result()
                self._shipped_at[file] = changes.shipped_at
                self._offsets[file] = clock_offsets(changes)
                self._errors.pop(file, None)
            except ValueError as error:
                self._errors[file] = str(error)
            except Archived:
                self._archived.add(file)
            except PermissionError as error:
                self._errors[file] = f"{self._location}/{file.name}: {error.strerror}"

    def _period(self, plan: Plan, history: History, last_index: int) -> Period:
        """Return the times that a plan can restore. The branch's changes end at `last_index`."""
        summary, last = plan.backup.summary, 0
        offset, is_dated = summary.offset or summary.clock, bool(summary.offset)
        # A backup's name is too early if the member's clock was behind the leader's.
        dated = (summary.position.time + offset) // _SECOND if offset else 0
        start = max(plan.backup.name.time, dated)
        for file in plan.changes:
            offsets = self._offsets[file]
            if offsets and not is_dated:
                # A restore dates the entries up to here by their shipment, however late.
                start, is_dated = max(start, math.floor(self._shipped_at[file])), True
            # Like a restore, date the last entry by the offset that precedes it.
            earlier = [value for index, value in offsets.items() if index < file.last.index]
            offset = earlier[-1] if earlier else offset
            last = self._last_complete_second(file, offset)
            offset = offsets.get(file.last.index, offset)
        if plan.reach.index >= max(last_index, history[-1].index):
            last = max(last, history[-1].last_complete_second)
        return Period(start, last)

    def _last_complete_second(self, file: ChangeFile, offset: int) -> int:
        """Return the last second in which no entry that follows `file` can have been written.

        The next entry may fall in the same second as the file's last one, even if the storage was
        slow and the file was shipped much later.
        """
        second = math.floor(self._shipped_at[file])
        return (min(second, (file.last.time + offset) // _SECOND) if offset else second) - 1


def _plans(pool: Pool, files: list[ChangeFile], damaged: Container[str] = ()) -> Iterator[Plan]:
    """Yield a plan for each unbroken run of changes that begins at a full backup."""
    reached = -1
    for backup in (one for one in pool.history if one.name.file not in damaged):
        if backup.summary.has_changes and backup.index > reached:
            yield (plan := plan_restore(pool.history, files, [backup], pool.shipped))
            reached = plan.reach.index
