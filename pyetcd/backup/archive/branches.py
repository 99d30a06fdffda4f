"""Reads where the histories in a backup location began and ended.

Every full backup records its `Ancestry`, and its `Beginning`, which says how far the other
histories had reached by then. `pyetcd/backup/branch_choice.py` draws the conclusions.
"""

from contextlib import suppress
from operator import attrgetter

from pyetcd.backup.archive.catalog import (
    Backup,
    History,
    Listing,
    Name,
    ancestry_of,
    began_at,
    beginning_of,
    last_saved_at,
    list_folders,
)
from pyetcd.backup.archive.changes import ChangeFile, read_changes
from pyetcd.backup.archive.full_backup import UNREADABLE, End
from pyetcd.backup.archive.location import Location
from pyetcd.backup.archive.plan import plan_restore
from pyetcd.backup.archive.pool import Pool
from pyetcd.server.branches.revision_floor import SKIPPED_REVISIONS, Revisions


def _end(history: History, files: list[ChangeFile]) -> End:
    newest = history[-1]
    index = max([newest.index, *(file.last.index for file in files)])
    return End(*newest.history_id[:2], index, last_saved_at(history))


def _seen_by(history: History) -> set[End]:
    beginnings = filter(None, (backup.summary.beginning for backup in history))
    return {end for beginning in beginnings for end in beginning.others}


def _has_seen(history: History, other: History) -> bool:
    own_id, began = other[0].history_id[:2], began_at(other)
    return any(end[:2] == own_id and end.time >= began for end in _seen_by(history))


class Branches:
    """Relates the histories in a listing to each other. Methods block, and may raise OSError."""

    def __init__(self, location: Location, listing: Listing) -> None:
        self.location = location
        self.listing = listing
        self._chains: dict[Name, list[ChangeFile]] = {}
        self._shipped_at: dict[ChangeFile, float] = {}

    def limited_to(self, histories: list[History]) -> Branches:
        """Return the relations that would hold if the location had only these histories."""
        limited = Branches(self.location, self.listing._replace(histories=histories))
        limited._chains, limited._shipped_at = self._chains, self._shipped_at
        return limited

    def chain(self, history: History) -> list[ChangeFile]:
        """Return the sorted files that continue a history's newest continuous backup."""
        continuous = [backup for backup in history if backup.summary.has_changes]
        if continuous and continuous[-1].name not in self._chains:
            self._chains[continuous[-1].name] = self._read_chain(history, continuous[-1])
        return self._chains[continuous[-1].name] if continuous else []

    def _read_chain(self, history: History, start: Backup) -> list[ChangeFile]:
        # Listing a day of files takes too long. At most one backup per member is saved at a time.
        settled = history[: history.index(start)][: -1 - len(start.summary.peer_urls)]
        first_index = settled[-1].index if settled else 0
        pool = Pool({self.location: history}, self.listing, start, first_index)
        files = [file for file in pool.changes[self.location] if file.last.index > start.index]
        own, reach = {backup.name.folder for backup in history}, start.summary.position
        for file in plan_restore(history, files, [start]).changes:
            # A folder without a full backup may be that of a forced cluster, which has the same ID.
            with suppress(ValueError, PermissionError):
                if file.folder in own or read_changes(self.location, file).after(reach):
                    own.add(file.folder)
            reach = file.last
        return [file for file in files if file.folder in own]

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
        if beginning_of(later) is None:
            return self.ended_at(earlier) < later[0].name.time
        # The ends in old summaries ignore the changes in earlier folders, so those cannot
        # count here. Members ship there for only a few seconds after a new backup appears.
        folders = [backup.name.folder for backup in earlier if backup.summary.has_changes][-1:]
        end = _end(earlier, [file for file in self.chain(earlier) if file.folder in folders])
        if any(seen.includes(end) for seen in _seen_by(later)):
            return True
        # The record covers only the directory in which `later` began. Clocks decide about files
        # that were copied here from others, as they do between locations.
        is_copied = not _has_seen(later, earlier) or len({one.directory for one in earlier}) > 1
        is_in_order = self.ended_at(earlier) <= began_at(later)
        return is_copied and is_in_order and not _has_seen(earlier, later)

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
        counted = {cluster_id, *(history[0].name.cluster_id for history in self.listing.histories)}
        unknown = {name.cluster_id for name in self.listing.unreadable} - counted
        for name in list_folders(self.location):
            if name.cluster_id not in counted | unknown and self.location.files(name.folder):
                unknown.add(name.cluster_id)
        margin = 2 * SKIPPED_REVISIONS * len(unknown)
        return Revisions(highest.v2_index + margin, highest.revision + margin)

    def revisions_after(self, cluster_id: int, raft_index: int, revision: int) -> int:
        """Estimate how far the highest revision in the location is ahead of the given state."""
        return self.highest_revisions(cluster_id, raft_index, revision).revision - revision

    def ended_at(self, history: History) -> float:
        """Return when the last file of a history was saved."""
        saved_at = history[-1].name.time
        for file in sorted(self.chain(history), key=attrgetter("last"), reverse=True):
            with suppress(ValueError, PermissionError):
                if file not in self._shipped_at:
                    self._shipped_at[file] = read_changes(self.location, file).shipped_at
                return max(saved_at, self._shipped_at[file])
        return saved_at
