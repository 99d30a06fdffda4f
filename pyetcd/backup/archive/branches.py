"""Reads where the histories in a backup location began and ended.

Every full backup records its `Ancestry`, and its `Beginning`, which says how far the other
histories had reached by then. `pyetcd/backup/branch_choice.py` draws the conclusions.
"""

from collections.abc import Callable
from contextlib import suppress
from operator import attrgetter
from typing import TypeAlias

from pyetcd.backup.archive.catalog import (
    History,
    Listing,
    list_folders,
    newest_chain,
    newest_folder,
)
from pyetcd.backup.archive.changes import ChangeFile, read_changes
from pyetcd.backup.archive.full_backup import UNREADABLE, Beginning, End
from pyetcd.backup.archive.location import Location
from pyetcd.server.branches.ancestry import Ancestry
from pyetcd.server.branches.revision_floor import SKIPPED_REVISIONS, Revisions

_Lister: TypeAlias = Callable[[Location, History], list[ChangeFile]]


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


def _end(history: History, files: list[ChangeFile]) -> End:
    newest = history[-1]
    index = max([newest.summary.position.index, *(file.last.index for file in files)])
    return End(*newest.history_id, index, max(backup.name.time for backup in history))


class Branches:
    """Relates the histories in a listing to each other. Methods block, and may raise OSError."""

    def __init__(self, location: Location, listing: Listing) -> None:
        self.location = location
        self.listing = listing
        self._chains: dict[tuple[_Lister, tuple[int, int]], list[ChangeFile]] = {}
        self._shipped_at: dict[ChangeFile, float] = {}

    def limited_to(self, histories: list[History]) -> "Branches":
        """Return the relations that would hold if the location had only these histories."""
        limited = Branches(self.location, self.listing._replace(histories=histories))
        limited._chains, limited._shipped_at = self._chains, self._shipped_at
        return limited

    def chain(self, history: History) -> list[ChangeFile]:
        """Return the history's `newest_chain`, which is listed only once."""
        return self._list(newest_chain, history)

    def end_of(self, history: History) -> End:
        return _end(history, self.chain(history))

    def ends(self) -> tuple[End, ...]:
        """Return where each history ends, counting backups that are unreadable for now."""
        times = {name.cluster_id: name.time for name in sorted(self.listing.unreadable)}
        unreadable = (End(cluster_id, UNREADABLE, 0, time) for cluster_id, time in times.items())
        return *map(self.end_of, self.listing.histories), *unreadable

    def follows(self, later: History, earlier: History) -> bool:
        """Return whether `later` began after the last file of `earlier` was saved."""
        if later is earlier:
            return False
        if (beginning := beginning_of(later)) is None:
            return self.ended_at(earlier) < later[0].name.time
        # Ends recorded up to release 1.4 ignore the changes in earlier folders, so those cannot
        # count here. Members ship there for only a few seconds after a new backup appears.
        end = _end(earlier, self._list(newest_folder, earlier))
        return any(seen.includes(end) for seen in beginning.others)

    def highest_revisions(
        self, cluster_id: int, raft_index: int = 0, revision: int = 0
    ) -> Revisions:
        """Estimate how far the location reaches, counting one revision for each shipped entry.

        Counting starts at the last entry whose revision is known: that of a full backup, a recorded
        fork, or `raft_index` of the cluster `cluster_id`, where it had `revision`.
        """
        forks = (ancestry.fork for ancestry in map(ancestry_of, self.listing.histories) if ancestry)
        known = [(cluster_id, raft_index, revision), *((id, at, had) for id, at, _, had in forks)]
        highest = Revisions(0, revision)
        for history in self.listing.histories:
            newest, end = history[-1].summary, self.end_of(history).raft_index
            index, reached = newest.position.index, newest.revision
            v2_index = (reached if newest.v2_index is None else newest.v2_index) + end - index
            for known_id, at, had in known:
                if known_id == history[-1].name.cluster_id and index <= at and reached <= had:
                    index, reached = at, had
            highest = highest.merge(Revisions(v2_index, reached + end - index))
        # A cluster with no readable full backup may itself have come from a restore, which skips
        # revisions, so leave a margin for each such cluster.
        names = (*self.listing.unreadable, *list_folders(self.location))
        unknown = {name.cluster_id for name in names if not self._of_cluster(name.cluster_id)}
        margin = 2 * SKIPPED_REVISIONS * len(unknown - {cluster_id})
        return Revisions(highest.v2_index + margin, highest.revision + margin)

    def revisions_after(self, cluster_id: int, raft_index: int, revision: int) -> int:
        """Estimate how far the highest revision in the location is ahead of the given state."""
        return self.highest_revisions(cluster_id, raft_index, revision).revision - revision

    def _of_cluster(self, cluster_id: int) -> list[History]:
        return [
            history
            for history in self.listing.histories
            if history[0].name.cluster_id == cluster_id
        ]

    def _list(self, lister: _Lister, history: History) -> list[ChangeFile]:
        key = lister, history[0].history_id
        if key not in self._chains:
            self._chains[key] = lister(self.location, history)
        return self._chains[key]

    def ended_at(self, history: History) -> float:
        """Return when the last file of a history was saved."""
        saved_at = history[-1].name.time
        for file in sorted(self.chain(history), key=attrgetter("last"), reverse=True):
            with suppress(ValueError, PermissionError):
                if file not in self._shipped_at:
                    self._shipped_at[file] = read_changes(self.location, file).shipped_at
                return max(saved_at, self._shipped_at[file])
        return saved_at
