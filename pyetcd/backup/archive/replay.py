"""Point-in-time restore: reads a full backup, and applies the log entries shipped after it.

The entries go through the same state machine as on a member, so the result is a state that the
cluster really had. If a file is damaged or missing, the replay stops there and reports the gap.
"""

import logging
import math
from collections import deque
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import Final, NamedTuple

import raft
from pyetcd.backup.access import with_access_salt
from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import (
    Backup,
    History,
    Name,
    last_index,
    list_folders,
    newest_chain,
)
from pyetcd.backup.archive.changes import (
    ChangeFile,
    Position,
    list_changes,
    read_ahead,
    read_changes,
)
from pyetcd.backup.archive.full_backup import State, count_keys, read_state
from pyetcd.backup.archive.gaps import find_gaps
from pyetcd.backup.archive.location import Location
from pyetcd.backup.errors import BackupError
from pyetcd.backup.etcd.files import Data, ignore
from pyetcd.backup.reading import Progress, apply_entry
from pyetcd.base.parsers.moment import show_moment, show_with_offset
from pyetcd.moved import logger_name
from pyetcd.server.cluster.membership import Member

log = logging.getLogger(logger_name(__name__))

# How far the clocks of two members may differ without a warning
_SKEW_SECONDS: Final = 5
_SECOND: Final = 1_000_000_000
# How many recent writes are tracked so that their times can be corrected. This is enough because a
# leader commits fewer writes than this between a clock jump and the entry that announces the jump.
_RECENT_WRITES: Final = 10_000


class Goal(NamedTuple):
    """Which state to restore, and how to read it."""

    # The state at the end of this Unix second
    moment: float = math.inf
    # The file name of the newest full backup to consider, or ""
    start: str = ""
    # The last entry to apply, if another machine has already made this restore
    last_index: int | None = None
    skip_hash_check: bool = False
    # Whether earlier revisions are needed, as they are for a planned move
    keeps_history: bool = False
    progress: Progress = ignore


class Restored(NamedTuple):
    data: Data
    location: Location
    backup: Backup
    # The first full backup after the requested moment, if any
    next_backup: Backup | None
    # How many log entries were applied after the full backup
    entries: int
    # Unix time of the last replayed entry, or of the full backup if no entries were replayed
    time: int
    # When the last file that was applied in full had been saved
    shipped_at: float
    # Whether the location continues past the goal, which proves that nothing before it is missing
    has_reached_goal: bool
    # Errors about data that is missing or in doubt because of damage, gaps or clock errors
    problems: list[str]
    # Remarks that do not make the restore fail
    warnings: list[str]
    # An estimate of how far the highest backed-up revision is ahead of the restored revision
    later_revisions: int
    # The old cluster's members in the restored state
    members: Sequence[Member]

    @property
    def salt(self) -> str:
        """A fingerprint of the data, from which every machine derives the same new IDs."""
        last, _, v3 = self.data
        return with_access_salt(f"{self.backup.name.cluster_id:x}-{last.index}-{last.time}", v3)

    def describe(self) -> str:
        last, _, v3 = self.data
        time = show_with_offset(self.time)
        return f"as of {time}: revision {v3.store.revision}, log entry {last.index}"

    def log_warnings(self) -> None:
        for warning in self.warnings:
            log.warning("%s", warning)


def read_history(
    branches: Branches, history: History, candidates: list[Backup], goal: Goal
) -> Restored:
    """Restore the first usable backup among `candidates`. Raises BackupError or OSError."""
    location, moment, start = branches.location, goal.moment, goal.start
    candidates = _prefer_continuous(location, candidates)
    unusable = {} if start else find_unusable(branches, candidates[0].name.cluster_id)
    damaged = {name: reason for name, reason in unusable.items() if name.time <= moment}
    for backup in candidates:
        try:
            replay = _Replay(location, backup, goal)
        except BackupError as error:
            damaged[backup.name] = str(error)
            continue
        if not replay.is_past_moment or backup is candidates[-1]:
            break
        del replay.state  # Free the memory before loading the next backup.
    else:
        raise BackupError(
            next(damaged[candidate.name] for candidate in candidates if candidate.name in damaged)
        )
    files, known_index = change_files(branches, history, backup)
    replay.run(files, known_index)
    problems, warnings = replay.problems, list[str]()
    # Only a request for an earlier state can settle for less than the newest full backup.
    is_earlier = bool(start) or moment < history[-1].name.time
    if replay.is_cut_short and is_earlier and _is_period_over(location, history, files, replay):
        warnings.append(
            f"the changes after {show_moment(replay.time)} have expired or were never saved;"
            " restoring the state at that time, without any later writes"
        )
    elif replay.is_cut_short:
        reason = replay.damage or f"the changes after entry {replay.position.index} are missing"
        problems.append(
            f"{reason}; stopped before this gap, so the changes after"
            f" {show_moment(replay.time)} are not restored"
        )
    elif backup.summary.has_changes and not problems and not replay.has_reached_moment:
        last_second = replay.time - 1 if replay.position != backup.summary.position else 0
        last_second = max(last_second, history[-1].last_complete_second)
        if last_second < moment < math.inf:
            warnings.append(
                f"{show_moment(moment)} is past the end of the backups, which are complete up to"
                f" {show_moment(last_second)}; any later writes may be missing"
            )
    if replay.is_undated and not problems:
        warnings.append(
            f"the cluster recorded no timestamps at {show_moment(moment)}, because a member had"
            " never started or ran release 1.0; restoring the changes that were backed up by"
            f" {show_moment(math.ceil(replay.shipped_at))}, so any later writes are missing"
        )
    indexes = {listed.name: listed.summary.position.index for listed in history}
    for name, reason in damaged.items():
        if name in indexes:
            is_covered = replay.position.index >= indexes[name]
        elif name.time >= backup.name.time:
            is_covered = replay.shipped_at >= name.time
        else:
            continue
        warnings.append(f"{reason}; using the backup before it, {location}/{backup.name.file}")
        if not is_covered:
            problems.append(f"changes that only {location}/{name.file} holds may be missing")
    last, v2, v3, applier = replay.state
    if (dated := v3.revision_times.time_of(v3.store.revision)) > moment:
        problems.append(
            f"revision {v3.store.revision} is dated {show_moment(dated)}, after the requested time,"
            " because a clock was wrong"
        )
    # Alarms belong to the members of the old cluster.
    v3.alarms.clear()
    # Add a nanosecond, so that the new cluster's log position differs from the old cluster's.
    # Otherwise, the new cluster could continue the old chain of change files.
    meta = raft.SnapshotMeta(last.index, last.term, raft.Configuration(), last.time + 1)
    following = next((listed for listed in history if listed.name.time > moment), None)
    count = last.index - backup.summary.position.index
    later = branches.revisions_after(backup.name.cluster_id, last.index, v3.store.revision)
    return Restored(
        (meta, v2, v3),
        location,
        backup,
        following,
        count,
        replay.time,
        replay.shipped_at,
        replay.has_reached_moment,
        problems,
        warnings,
        later,
        applier.cluster.in_order(),
    )


def _is_period_over(
    location: Location, history: History, files: list[ChangeFile], replay: "_Replay"
) -> bool:
    """Return whether a replay ran out of changes because its restorable period ends there."""
    index = replay.position.index
    if replay.damage or index >= history[-1].summary.position.index:
        return False
    folders = [list_changes(location, backup.name.folder) for backup in history]
    return not any(first <= index + 1 <= last for first, last in find_gaps(history, files, folders))


def find_unusable(branches: Branches, cluster_id: int) -> dict[Name, str]:
    """Map each unreadable backup, and each missing backup of another cluster, to an error."""
    location, names = branches.location, branches.listing.names
    return {
        name: f"{location}/{name.file} is damaged: {reason}"
        for name, reason in branches.listing.unreadable.items()
    } | {
        name: f"{location}/{name.file} is missing"
        for name in list_folders(location)
        if name not in names and name.cluster_id != cluster_id
    }


def has_no_keys(branches: Branches, history: History) -> bool:
    """Return whether a history has no keys. If it is damaged, return False to be safe."""
    if any(backup.summary.keys for backup in history):
        return False
    try:
        replay = _replay(branches, history)
    except (BackupError, PermissionError):
        return False
    is_damaged = replay.problems or replay.is_cut_short
    return not (is_damaged or count_keys(replay.state.v2, replay.state.v3))


def replay_to(branches: Branches, history: History, last_index: int | None = None) -> State:
    """Return a history's last state, or its last one up to a log entry after its oldest backup.

    The replay stops silently at a gap. Raises BackupError or OSError if the backup is unreadable.
    """
    return _replay(branches, history, last_index).state


def newest_members(branches: Branches, history: History) -> list[Member]:
    """Return a history's final member list. Raises BackupError or OSError if it is unreadable."""
    return list(replay_to(branches, history).applier.cluster.in_order())


def _replay(branches: Branches, history: History, last_index: int | None = None) -> "_Replay":
    limit = math.inf if last_index is None else last_index
    backup = next(saved for saved in reversed(history) if saved.summary.position.index <= limit)
    replay = _Replay(branches.location, backup, Goal(last_index=last_index))
    replay.run(*change_files(branches, history, backup))
    return replay


def _prefer_continuous(location: Location, candidates: list[Backup]) -> list[Backup]:
    """Move an earlier backup to the front if its changes reach past the newest backup.

    This happens when the newest backup was saved by a member without continuous backup (for
    example, one running release 1.1) and the other members keep shipping to the earlier folder.
    """
    newest = candidates[0]
    earlier = next((backup for backup in candidates if backup.summary.has_changes), newest)
    if earlier is newest:
        return candidates
    files = newest_chain(location, candidates[::-1])
    if last_index(files, earlier.summary.position.index) <= newest.summary.position.index:
        return candidates
    return [earlier, *(backup for backup in candidates if backup is not earlier)]


def change_files(
    branches: Branches, history: History, backup: Backup
) -> tuple[list[ChangeFile], int]:
    """Return the files that may continue a backup, and the last index that they should reach."""
    location, place = branches.location, history.index(backup)
    if not backup.summary.has_changes:
        return [], max(
            (file.last.index for file in newest_chain(location, history[:place])), default=0
        )
    others = {listed.name for each in branches.listing.histories for listed in each}
    # Change folders whose full backup is damaged, deleted or incomplete
    orphans: list[Name] = [
        name
        for name in list_folders(location)
        if name not in others and name.cluster_id == backup.name.cluster_id and name > backup.name
    ]
    names = [later.name for later in history[place + 1 :]] + orphans
    files = newest_chain(location, history[: place + 1])
    files += [file for name in names for file in list_changes(location, name.folder)]
    known_index = max([history[-1].summary.position.index, *(file.last.index for file in files)])
    return (
        sorted(file for file in files if file.last.index > backup.summary.position.index),
        known_index,
    )


class _Replay:
    """Loads a full backup and applies change files to it, up to a target time."""

    def __init__(self, location: Location, backup: Backup, goal: Goal) -> None:
        """Load the full backup. Raises BackupError if it is damaged."""
        self._location = location
        self._backup = backup
        self._goal = goal
        self._moment = goal.moment
        # If a clock correction shows that the replay went past the target time, these hold the
        # index of the last entry to apply and the corrected time of the entry after it.
        self._last_index, self._late_second = math.inf, 0
        # Whether the changes ran out too early, and the error if a bad file was the cause
        self.is_cut_short, self.damage = False, ""
        self._load()

    @property
    def position(self) -> Position:
        return Position(self.state.last.index, self.state.last.time)

    @property
    def has_reached_moment(self) -> bool:
        """Whether the replay stopped at a later entry, rather than by running out of entries."""
        return self._next is not None

    @property
    def is_past_moment(self) -> bool:
        """Whether the last entry is after the target time, going by the leader's clock.

        That clock may disagree with the time in the backup's name, which comes from the member that
        saved the backup.
        """
        offset = self.state.v3.revision_times.offset
        return offset is not None and (self.state.last.time + offset) // _SECOND > self._moment

    @property
    def is_undated(self) -> bool:
        """Whether the replay stopped at an entry of which only the shipping time is known."""
        return self.has_reached_moment and self._offset is None and self._moment < math.inf

    @property
    def _offset(self) -> int | None:
        """Unix time minus cluster time, or None unless the leaders were keeping it up to date.

        Up to release 1.4, a restored cluster did not do so until every member had started.
        """
        _, _, v3, applier = self.state
        is_current = applier.cluster.command_version >= v3.command_version
        return v3.revision_times.offset if is_current else None

    def run(self, files: Sequence[ChangeFile], known_index: int) -> None:
        """Apply the files, and record whether the entries run out before `known_index`."""
        self.damage = self._apply_files(files)
        if self._last_index < self.position.index:
            del self.state  # Free the memory before reloading the backup.
            self._load()
            self.damage = self._apply_files(files)
        if self._next is not None and not self.problems and self._goal.last_index is None:
            self._check_next(files[-1], *self._next)
        self.is_cut_short = self._next is None and self.position.index < known_index

    def _load(self) -> None:
        name, goal = self._backup.name, self._goal
        with self._location.local_copy(name.file) as path:
            try:
                state = read_state(path, goal.progress, skip_hash_check=goal.skip_hash_check)
            except BackupError as error:
                shown = str(error).replace(str(path), f"{self._location}/{name.file}")
                raise BackupError(shown) from None
        self.state: State = state
        self.time = name.time
        self.shipped_at = float(name.time)
        self.problems: list[str] = []
        # (entry, timestamp) for the first entry after the target time, or None if not yet reached
        self._next: tuple[raft.Entry, int] | None = None
        # The entries at the start of a term, collected until the new leader publishes its clock
        self._undated: list[raft.Entry] | None = None
        # The index and resulting revision of each recent entry that raised the revision
        self._writes: deque[tuple[int, int]] = deque(maxlen=_RECENT_WRITES)

    def _apply_files(self, files: Sequence[ChangeFile]) -> str:
        """Apply the files in order. Return an error message if a bad file ended the replay."""
        damage = ""
        with closing(read_ahead(self._location, files)) as contents:
            for file, content in contents:
                if self._next is not None or file.first_index > self.position.index + 1:
                    break
                if file.last.index <= self.position.index:
                    continue
                try:
                    changes = content.result()
                except ValueError as error:
                    damage = str(error)  # An overlapping file may still have these entries.
                    continue
                self._goal.progress(file.size)
                entries = changes.after(self.position)
                if entries is None:
                    damage = f"{self._location}/{file.name} belongs to another history"
                else:
                    damage = ""
                    self._apply(entries, changes.shipped_at)
        return damage

    def _apply(self, entries: list[raft.Entry], shipped_at: float) -> None:
        applier, times = self.state.applier, self.state.v3.revision_times
        last, store = self.state.last, self.state.v3.store
        for entry in entries:
            offset, revision = self._offset, store.revision
            second = int(shipped_at) if offset is None else (entry.time + offset) // _SECOND
            if self._goal.last_index is not None and entry.index > self._goal.last_index:
                self._next = entry, second
                break
            if entry.index > self._last_index:
                second = self._late_second
            if second > self._moment:
                self._stop(entry, second, shipped_at)
                break
            if entry.term != last.term:
                self._undated = []
            try:
                apply_entry(applier, entry)
            except ValueError as error:
                raise BackupError(f"{error}; restore with the release that saved it") from None
            last, self.time = entry, second
            if store.revision != revision:
                self._writes.append((entry.index, store.revision))
            if self._undated is not None:
                self._date_again(entry, offset, self._offset)
            elif self._offset != offset:
                # The leader's clock has jumped, possibly several writes before this entry announced
                # the jump, so recheck the times of the recent writes.
                self._stop_before(
                    [(index, times.time_of(written)) for index, written in self._writes]
                )
        else:
            self.shipped_at = shipped_at
        self.state = self.state._replace(last=last)

    def _date_again(self, entry: raft.Entry, before: int | None, offset: int | None) -> None:
        """Recheck a term's first entries against the target time, once their times are known.

        Cluster time stands still without a leader, so these entries appear older than they are
        until the new leader publishes its clock.
        """
        assert self._undated is not None, "all entries are dated"
        if offset is None:
            self._undated = None
            return
        self._undated.append(entry)
        if offset != before:
            self._stop_before(
                [(write.index, (write.time + offset) // _SECOND) for write in self._undated]
            )
            self.time = (entry.time + offset) // _SECOND
            self._undated = None

    def _stop_before(self, dates: list[tuple[int, int]]) -> None:
        """Stop before the first of these (index, second) pairs that is past the target time."""
        for index, second in dates:
            if second > self._moment and index <= self._last_index:
                self._last_index, self._late_second = index - 1, second

    def _check_next(self, newest: ChangeFile, entry: raft.Entry, second: int) -> None:
        """Report a problem if the newest file shows that the first omitted entry is misdated.

        Cluster time never runs faster than real time, so `entry` was written no later than the
        file's shipping time minus the cluster time between `entry` and the file's last entry.
        """
        with suppress(ValueError):  # Damage after the target time does not affect this restore.
            shipped_at = read_changes(self._location, newest).shipped_at
            latest = shipped_at - (newest.last.time - entry.time) / _SECOND
            if latest <= self._moment and second > latest + _SKEW_SECONDS:
                self.problems.append(
                    f"the next change is dated {show_moment(second)}, but a later clock dates it"
                    f" {show_moment(latest)}; a clock was wrong, so earlier changes may be missing"
                )

    def _stop(self, entry: raft.Entry, second: int, shipped_at: float) -> None:
        self._next = entry, second
        if second > shipped_at + _SKEW_SECONDS:
            self.problems.append(
                f"the next change is dated {show_moment(second)}, but was shipped at"
                f" {show_moment(shipped_at)}; a clock was wrong, so earlier changes may be missing"
            )
