"""Pools the files of one branch from any number of locations, so that copies complete others."""

from collections.abc import Callable, Iterator, Sequence
from copy import copy
from functools import cached_property
from typing import Final, NamedTuple, TypeAlias

from pyetcd.backup.archive.catalog import (
    TRACED_FILES,
    Backup,
    History,
    Listing,
    list_folders,
    log_order,
    trace_of,
)
from pyetcd.backup.archive.changes import ChangeFile, Position, list_changes
from pyetcd.backup.archive.location import Location
from pyetcd.backup.archive.markers import list_markers
from pyetcd.backup.archive.plan import Plan, plan_restore
from pyetcd.backup.archive.traces import find_chains, trace_changes
from pyetcd.backup.logs import Trace, merge, separate

# The changes of this many backups before a restore's start are listed, of possibly years of them.
_EARLIER_BACKUPS: Final = 100

# Returns whether a full backup, given by its location and file name, is cheap to start from.
Preference: TypeAlias = Callable[[Location, str], bool]


class _Run(NamedTuple):
    """Change files that continue each other, and the full backup whose folder they are in."""

    location: Location
    backups: History
    files: list[ChangeFile]

    @property
    def positions(self) -> list[Position]:
        return [*(one.summary.position for one in self.backups), *(one.last for one in self.files)]


class Pool:
    def __init__(
        self,
        copies: dict[Location, History],
        listing: Listing,
        start: Backup | None = None,
        first_index: int = 0,
        is_preferred: Preference | None = None,
    ) -> None:
        """List the changes of each copy from `first_index`, best copy first. Raises OSError.

        `listing` has the backups of all these locations, and `start` is the newest one to be used.
        """
        self._is_preferred = is_preferred
        pooled = {backup for history in copies.values() for backup in history}
        self.history = sorted(pooled, key=log_order)
        self.backups = {location: list(history) for location, history in copies.items()}
        readable = {backup.name for history in listing.histories for backup in history}
        others = [other for other in listing.histories if other[0] not in pooled]
        listing = listing._replace(histories=[self.history, *others])
        end = self.history.index(start) if start else 0
        names = {backup.name for backup in self.history[max(end - _EARLIER_BACKUPS, 0) :]}
        self.changes = {
            location: sorted(
                file
                for name in list_folders(location)
                if name in names or (name not in readable and self.history in listing.owners(name))
                for file in list_changes(location, name.folder, first_index)
            )
            for location in copies
        }
        # The last entry that any file holds, even one that turns out to be damaged
        ends = (file.last.index for files in self.changes.values() for file in files)
        self.last_index = max(ends, default=0)

    @cached_property
    def shipped(self) -> int:
        """The last entry that a stopped member had found in these locations. Raises OSError."""
        own = {(one.name.cluster_id, one.directory) for one in self.history}
        holders = (location for location, held in self.backups.items() if held)
        stops = [(one.cluster_id, one.stop) for at in holders for one in list_markers(at)]
        ends = (stop.shipped for owner, stop in stops if stop and (owner, stop.began_at) in own)
        return max(ends, default=0)

    def plan(self, starts: Sequence[Backup]) -> tuple[Plan, Location] | None:
        """Return the best plan from one of `starts`, and the location that has its full backup.

        If one location is enough, the plan uses only that one. A preferred backup is chosen over a
        newer one, provided that it reaches as far.
        """
        best = self._plan_among(self.backups, starts)
        if best is None or self._is_preferred is None:
            return best
        preferred = {
            place: [backup for backup in held if self._is_preferred(place, backup.name.file)]
            for place, held in self.backups.items()
        }
        cheap = self._plan_among(preferred, starts)
        if cheap is None or cheap[0].reach != best[0].reach:
            return best
        whole, location = cheap
        # The other locations need only supply the changes that this one lacks.
        own = plan_restore(self.history, self.changes[location], [whole.backup])
        rest = [file for file in whole.changes if file.last.index > own.reach.index]
        return whole._replace(changes=own.changes + rest), location

    def _plan_among(
        self, candidates: dict[Location, list[Backup]], starts: Sequence[Backup]
    ) -> tuple[Plan, Location] | None:
        changes = sorted({file for files in self.changes.values() for file in files})
        usable = {
            location: held
            for location, backups in candidates.items()
            if (held := [backup for backup in starts if backup in backups])
        }
        if not usable:
            return None
        left = [start for start in starts if any(start in held for held in usable.values())]
        pooled = plan_restore(self.history, changes, left, self.shipped)
        plans = [
            (plan_restore(self.history, self.changes[location], held), location)
            for location, held in usable.items()
        ]
        plan, location = max(plans, key=lambda one: (one[0].reach.index, one[0].backup.index))
        if plan.reach.index < pooled.reach.index:
            return pooled, next(place for place in usable if pooled.backup in usable[place])
        return plan._replace(gap=pooled.gap), location

    def logs(self) -> list[Pool]:
        """Return a pool for each log among the files, longest first. Raises OSError."""
        runs = list(self._runs())
        ends = {run.positions[-1] for run in runs}
        ends -= {position for run in runs for position in run.positions[:-1]}
        traces = []
        for location, backups, files in runs:
            start = trace_of(backups) if backups else Trace()
            changes = Trace([file.last for file in files])
            # Usually the names show that all files lead to one end, and nothing has to be read.
            if files and len(ends) > 1:
                span = range(files[0].first_index - 1, files[-1].last.index + 1)
                if wanted := [index for index, _ in ends if index in span]:
                    changes = trace_changes(location, files, start, wanted)
            traces.append(merge([start, changes]))
        logs = separate(dict(enumerate(traces)))
        return [self._only([runs[at] for at in log]) for log in logs] if logs[1:] else [self]

    def _runs(self) -> Iterator[_Run]:
        owners = {backup.name.folder: [backup] for backup in self.history}
        for location, backups in self.backups.items():
            folders = {backup.name.folder: list[ChangeFile]() for backup in backups[-TRACED_FILES:]}
            for file in self.changes[location]:
                folders.setdefault(file.folder, []).append(file)
            if older := [backup for backup in backups if backup.name.folder not in folders]:
                yield _Run(location, older, [])
            for folder, files in folders.items():
                for chain in find_chains(location, files) if files else [files]:
                    yield _Run(location, owners.get(folder, []), chain)

    def _only(self, runs: list[_Run]) -> Pool:
        pool, backups = copy(self), {backup for run in runs for backup in run.backups}
        pool.history = sorted(backups, key=log_order)
        pool.backups, pool.changes = {}, {}
        for place, held in self.backups.items():
            pool.backups[place] = [backup for backup in held if backup in backups]
            files = {file for run in runs if run.location == place for file in run.files}
            pool.changes[place] = sorted(files)
        pool.last_index = max((file.last.index for run in runs for file in run.files), default=0)
        pool.shipped = 0  # A marker does not say which log it describes.
        return pool

    @property
    def positions(self) -> set[Position]:
        """The entries at which the files end."""
        ends = {file.last for files in self.changes.values() for file in files}
        return ends | {backup.summary.position for backup in self.history}

    def locate(self, files: Sequence[ChangeFile], preferred: Location) -> list[Location]:
        """Return a location for each file."""
        places = {
            file: location
            for location in (*reversed(self.changes), preferred)
            for file in self.changes[location]
        }
        return [places[file] for file in files]
