"""Pools the files of one branch from any number of locations, so that copies complete others."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cached_property
from operator import attrgetter
from typing import Final, TypeAlias

from pyetcd.backup.archive.catalog import Backup, History, Listing, list_folders, log_order
from pyetcd.backup.archive.changes import ChangeFile, list_changes, read_changes
from pyetcd.backup.archive.location import Location
from pyetcd.backup.archive.markers import list_markers
from pyetcd.backup.archive.plan import Plan, plan_restore

# The changes of this many backups before a restore's start are listed, of possibly years of them.
_EARLIER_BACKUPS: Final = 100

# Returns whether a full backup, given by its location and file name, is cheap to start from.
Preference: TypeAlias = Callable[[Location, str], bool]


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
        others = [other for other in listing.histories if other[0] not in pooled]
        listing = listing._replace(histories=[self.history, *others])
        end = self.history.index(start) if start else 0
        names = {backup.name for backup in self.history[max(end - _EARLIER_BACKUPS, 0) :]}
        readable = {backup.name for history in listing.histories for backup in history}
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
        stops = [(one.cluster_id, one.stop) for at in self.changes for one in list_markers(at)]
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

    def find_rival(self, starts: Sequence[Backup]) -> Backup | None:
        """Return the backup that was saved last, if a plan would pass it over for another log.

        Raises OSError.
        """
        latest = max(starts, key=attrgetter("name"))
        is_passed_over = latest.name.time != starts[-1].name.time
        return latest if is_passed_over and self.contradicts(latest) else None

    def contradicts(self, backup: Backup) -> bool:
        """Return whether a change file belongs to another log than a backup. Raises OSError.

        Machines that are rolled back repeat their branch's ID and indexes. A wrong clock also dates
        backups out of order, so only a different entry at the same index is proof.
        """
        for location, files in self.changes.items():
            for file in (one for one in files if one.first_index <= backup.index <= one.last.index):
                with suppress(ValueError, PermissionError):
                    if read_changes(location, file).after(backup.summary.position) is None:
                        return True
        return False

    def locate(self, files: Sequence[ChangeFile], preferred: Location) -> list[Location]:
        """Return a location for each file."""
        places = {
            file: location
            for location in (*reversed(self.changes), preferred)
            for file in self.changes[location]
        }
        return [places[file] for file in files]
