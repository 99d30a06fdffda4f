"""Restores from the best of one or more backup locations.

That is the location whose copy of the current branch reaches furthest. A listing cannot show
damage, so the copies are tried in turn until none of the others can do better.
"""

import logging
import math
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

from pyetcd.backup.archive.branches import Branches, began_at
from pyetcd.backup.archive.catalog import Backup, Catalog, History, Name, last_index
from pyetcd.backup.archive.choice.survey import Survey
from pyetcd.backup.archive.full_backup import count_keys
from pyetcd.backup.archive.location import Location
from pyetcd.backup.archive.replay import (
    Goal,
    Restored,
    change_files,
    find_unusable,
    read_history,
    replay_to,
)
from pyetcd.backup.branch_choice import Branch, Copy
from pyetcd.backup.errors import BackupError
from pyetcd.base.parsers.moment import show_moment
from pyetcd.moved import logger_name

log = logging.getLogger(logger_name(__name__))


class _Score(NamedTuple):
    """How good the result from one copy is. Higher is better."""

    is_exact: bool
    raft_index: int
    is_intact: bool
    has_no_warnings: bool


def list_locations(locations: Iterable[Location]) -> list[Branches]:
    """List each location once, in a fixed order. Raises OSError if one cannot be read."""
    by_name = {str(location): location for location in locations}
    return [Branches(by_name[name], Catalog(by_name[name]).read()) for name in sorted(by_name)]


def read_archive(location: Location, moment: float = math.inf, *, start: str = "") -> Restored:
    """Call `read_best` for one location."""
    return read_best(list_locations([location]), Goal(moment, start))


def read_best(listed: Sequence[Branches], goal: Goal) -> Restored:
    """Return the requested state from the location that holds it best.

    Raises BackupError if no backup can be restored or an operator has to choose one, and OSError if
    a storage fails.
    """
    filled = [branches for branches in listed if branches.listing.names]
    if not filled and len(listed) > 1:
        raise BackupError("no location has backups that a member has saved (--backup-dir)")
    usable = filled or listed
    if not any(branches.listing.histories for branches in usable):
        location = usable[0].location
        for name, reason in usable[0].listing.unreadable.items():
            raise BackupError(f"no backup is readable: {location}/{name.file} is damaged: {reason}")
        raise BackupError(f"{location} has no backups that a member has saved (--backup-dir)")
    survey, only = Survey(usable), usable[0].location if len(usable) == 1 else None
    restored = _read_branch(survey, _choose_branch(survey, goal, only), goal)
    last, _, v3 = restored.data
    state = restored.backup.name.cluster_id, last.index, v3.store.revision
    others = [branches for branches in listed if branches.location is not restored.location]
    if not goal.start:
        restored.problems.extend(_doubts(restored, listed, others, goal.moment))
    return restored._replace(
        later_revisions=max(branches.revisions_after(*state) for branches in listed),
    )


def read_same(
    listed: Sequence[Branches], goal: Goal, is_expected: Callable[[str], bool]
) -> Restored:
    """Repeat another member's restore, from its backup or from any other that leads to its state.

    `is_expected` recognizes that state's salt. If no backup leads there, return the last attempt,
    for the caller to reject. Raises BackupError or OSError.
    """
    named = Name.of_file(goal.start)
    attempts = [(listed, goal)]
    for branches in listed:
        for history in reversed(branches.listing.histories):
            if named is None or named.cluster_id == history[0].name.cluster_id:
                files = [
                    backup.name.file
                    for backup in history
                    if backup.summary.position.index <= (goal.last_index or 0)
                ]
                # The log entry alone determines the state, whenever this member saved its backup.
                if files and goal.start not in files:
                    attempts.append(([branches], goal._replace(start=files[-1], moment=math.inf)))
    for attempt in attempts[:-1]:
        with suppress(BackupError):
            if is_expected((restored := read_best(*attempt)).salt):
                return restored
            del restored  # Free the memory before loading the next copy.
    return read_best(*attempts[-1])


def _choose_branch(survey: Survey, goal: Goal, only: Location | None) -> Branch:
    """Return the branch to restore. `only` is the location, unless there are several."""
    locations = survey.locations
    if goal.start:
        found = [
            branch
            for branch in locations.branches
            if any(_has_backup(survey.source_of(copy)[1], goal.start) for copy in branch)
        ]
        if not found:
            subject = f"{only} has no" if only else "none of the locations has a"
            raise BackupError(f"{subject} readable backup named {goal.start}")
    else:
        # If no branch had begun yet, the oldest one explains that.
        found = locations.current(goal.moment) or locations.branches[:1]
    if len(found) > 1:
        if only:  # Within a location, generations give a better order than clocks.
            found = sorted(found, key=lambda branch: survey.source_of(branch[0])[1][0].history_id)
        flags = " or ".join(
            describe_choice("--from", *survey.source_of(branch[0]), not only) for branch in found
        )
        subject = f"{only} has" if only else "the locations have"
        raise BackupError(f"{subject} backups of several clusters; choose one with {flags}")
    if not goal.start:
        for copy, *_ in locations.false_starts(goal.moment):
            text = "ignoring %s/%s, which the cluster saved after it was bootstrapped without data"
            log.warning(text, copy.location, copy.file)
        for copy, *_ in locations.presumably_replaced(goal.moment):
            text = "ignoring %s/%s, which may be of an unrelated cluster; --from selects it"
            log.warning(text, copy.location, copy.file)
    return found[0]


def describe_choice(flag: str, branches: Branches, history: History, show_location: bool) -> str:
    """Return `flag` with the file that selects a history, and a summary of its last state."""
    flag += f" {history[-1].name.file}"
    try:
        _, v2, v3, _ = replay_to(branches, history)
    except (BackupError, PermissionError):
        return f"{flag} (unreadable)"
    written = v3.revision_times.time_of(v3.store.revision)
    last_write = f", last write: {show_moment(written)}" if written else ""
    urls = history[-1].summary.peer_urls
    peers = f", peer URLs: {' '.join(urls)}" if urls else ""
    place = f", location: {branches.location}" if show_location else ""
    state = f"keys: {count_keys(v2, v3)}, revision: {v3.store.revision}"
    return f"{flag} ({state}{last_write}{peers}{place})"


def _read_branch(survey: Survey, branch: Branch, goal: Goal) -> Restored:
    def read(copy: Copy) -> Restored:
        branches, history = survey.source_of(copy)
        candidates = _backups_until(branches, history, goal.moment, goal.start)
        return read_history(branches, history, candidates, goal)

    copies = _eligible(survey, branch, goal)
    scores: dict[Copy, _Score] = {}
    errors: list[str] = []
    loaded: dict[Copy, Restored] = {}
    for copy in copies:
        best = max(scores.values(), default=_Score(False, 0, False, False))
        # The changes after an unreadable backup may reach beyond the end that the listing shows.
        has_unreadable = bool(survey.source_of(copy)[0].listing.unreadable)
        has_more = has_unreadable or copy.end.raft_index > best.raft_index
        if best.is_intact and best.has_no_warnings and (best.is_exact or not has_more):
            continue
        loaded.clear()  # Free the memory before loading the next copy.
        try:
            loaded[copy] = read(copy)
        except BackupError as error:
            errors.append(str(error))
        else:
            scores[copy] = _score(loaded[copy])
    if not scores:
        raise BackupError("; ".join(errors))
    chosen = max(scores, key=scores.__getitem__)
    if chosen not in loaded:
        loaded.clear()
    restored = loaded.get(chosen) or read(chosen)
    restored.log_warnings()
    furthest, score = copies[0], scores[chosen]
    has_failed = furthest not in scores or not scores[furthest].is_intact
    is_short = chosen.end.saved_at <= goal.moment and score.raft_index < furthest.end.raft_index
    if has_failed and is_short and score.is_intact and not score.is_exact:
        restored.problems.append(
            f"{restored.location} ends at log entry {score.raft_index}, and the later changes in"
            f" {furthest.location} are damaged or do not cover the requested time"
        )
    return restored


def _backups_until(branches: Branches, history: History, moment: float, start: str) -> list[Backup]:
    """Return the backups up to `moment` and `start`, newest first. Raises BackupError if none."""
    files = [backup.name.file for backup in history]
    eligible = history[: files.index(start) + 1] if start in files else history
    if backups := [backup for backup in eligible if backup.name.time <= moment]:
        return backups[::-1]
    oldest = show_moment(min(backup.name.time for backup in eligible))
    histories = branches.listing.histories
    is_one_of_several = len(histories) > 1 and (
        start in files or min(map(began_at, histories)) <= moment
    )
    owner = f" of cluster {history[0].name.cluster_id:x}" if is_one_of_several else ""
    raise BackupError(
        f"the oldest backup{owner} in {branches.location} is from {oldest}, "
        f"after the requested time, {show_moment(moment)}"
    )


def _score(restored: Restored) -> _Score:
    is_intact = not restored.problems
    is_exact = is_intact and restored.has_reached_goal
    return _Score(is_exact, restored.data[0].index, is_intact, not restored.warnings)


def _eligible(survey: Survey, branch: Branch, goal: Goal) -> list[Copy]:
    """Return the copies that may be restored.

    `--from` selects a branch, unless no changes continue the named backup. It then asks for the
    state in that file, which other copies lack.
    """
    if not goal.start:
        return branch
    holders = [copy for copy in branch if _has_backup(survey.source_of(copy)[1], goal.start)]
    is_continued = any(_is_continued(*survey.source_of(copy), goal.start) for copy in holders)
    return branch if is_continued and goal.last_index is None else holders


def _is_continued(branches: Branches, history: History, start: str) -> bool:
    """Return whether changes lead from the backup `start` to the newest one in `history`."""
    backup = next(backup for backup in history if backup.name.file == start)
    reached = last_index(change_files(branches, history, backup)[0], backup.summary.position.index)
    return backup.summary.has_changes and reached >= history[-1].summary.position.index


def _has_backup(history: History, file: str) -> bool:
    return any(backup.name.file == file for backup in history)


def _doubts(
    restored: Restored, listed: Sequence[Branches], others: Sequence[Branches], moment: float
) -> list[str]:
    """Describe the unusable backups in `others` that may be newer than the restored state."""
    histories = [history for branches in listed for history in branches.listing.histories]
    readable = {backup.name for history in histories for backup in history}
    return [
        f"{reason}; changes that only this backup holds may be missing"
        for branches in others
        for name, reason in find_unusable(branches, restored.backup.name.cluster_id).items()
        if name not in readable and restored.shipped_at < name.time <= moment
        if not (restored.has_reached_goal and name.cluster_id == restored.backup.name.cluster_id)
    ]
