"""Deletes replaced branches from a backup location, without changing what a restore chooses.

A restore may infer that a branch was replaced, because `--from` can overrule it. A deletion is
final, so it needs either a record of the current cluster's descent or an explicit choice.
"""

from collections.abc import Container
from typing import Final, NamedTuple

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import (
    History,
    HistoryId,
    Name,
    began_at,
    last_saved_at,
    list_files,
    list_folders,
)
from pyetcd.backup.archive.changes import list_changes
from pyetcd.backup.archive.choice.best_copy import describe_choice, read_best, read_branch
from pyetcd.backup.archive.choice.descent import Contents, find_forks, read_contents
from pyetcd.backup.archive.choice.survey import Survey, current_histories
from pyetcd.backup.archive.location import Location
from pyetcd.backup.archive.markers import list_markers
from pyetcd.backup.archive.pool import Pool
from pyetcd.backup.archive.replay import Goal
from pyetcd.backup.errors import BackupError

# An idle cluster needs up to this long to notice a copy of itself, and to show that it still runs.
_NOTICE_SECONDS: Final = 300
# The reason to keep a branch whose records show that a remaining one was replaced
RULES_OUT_ANOTHER: Final = "a restore needs it to rule out another branch"


class Deletion(NamedTuple):
    """The files of one branch."""

    history: History
    # The size of each file except the newest full backup, in the order of deletion
    files: dict[str, int]
    folders: list[str]

    @property
    def size(self) -> int:
        return sum(self.files.values()) + self.history[-1].size

    def run(self, location: Location) -> None:
        """Delete the branch. Raises OSError.

        The newest full backup goes last, so that what an interruption leaves is still a replaced
        branch without gaps.
        """
        for file in self.files:
            location.delete(file)
        for folder in self.folders:
            location.delete_folder(folder)
        location.delete(self.history[-1].name.file)


class Plan(NamedTuple):
    current: History
    # These must run in order.
    deletions: list[Deletion]
    # The branches that are not deleted, or not yet, each with the reason
    kept: list[tuple[History, str]]
    # What each of all these branches holds, by history ID, or None if it is damaged
    contents: dict[HistoryId, Contents | None]


def plan_deletions(branches: Branches, named: list[str], now: float) -> Plan:
    """Plan to delete the branches that hold the `named` backups, or else the cluster's ancestors.

    Raises BackupError unless a current branch remains that is certain and can be restored, and
    OSError if the storage fails.
    """
    whole, histories = branches, branches.listing.histories
    named = [_surviving_file(branches, file) for file in named]
    for file in named:
        if not any(_holds(history, [file]) for history in histories):
            raise BackupError(
                f"{branches.location} has no readable full backup named {file}; pass --branch one"
                " of the .db files that `pyetcdctl snapshot status` lists"
            )
    candidates = current_histories(branches)
    current = _restorable_history(branches, candidates, named)
    others = sorted((history for history in histories if history is not current), key=began_at)
    for file in named:
        if not any(_holds(history, [file]) for history in others):
            raise BackupError(f"{file} is not a backup of a replaced branch in {branches.location}")
    survey, forks, pending = Survey([branches]), find_forks(branches, current), []
    own = read_contents(branches, current, None)
    plan = Plan(current, [], [], {current[0].history_id: own})
    for history in others:
        successors = survey.successors(history)
        if not (_holds(history, named) if named else successors):
            continue
        fork = forks.get(history[0].history_id)
        contents = plan.contents[history[0].history_id] = read_contents(branches, history, fork)
        is_ancestor = contents.is_ancestor_of(own) if contents and own else fork is not None
        if not (named or is_ancestor):
            reason = (
                "nothing shows that the current cluster descends from it; to delete it, add"
                f" --branch {history[-1].name.file}"
            )
        else:
            reason = _reason_to_wait(branches, history, successors, current, now)
        if reason:
            plan.kept.append((history, reason))
        else:
            pending.append(history)
    while history := next((one for one in pending if _can_go(one, branches, candidates)), []):
        plan.deletions.append(_list_files(whole, history, current))
        pending.remove(history)
        branches = branches.limited_to(
            [one for one in branches.listing.histories if one != history]
        )
    plan.kept.extend((history, RULES_OUT_ANOTHER) for history in pending)
    return plan


def _restorable_history(branches: Branches, candidates: list[History], named: list[str]) -> History:
    """Return the history that a restore chooses, once the `named` rivals have been deleted."""
    left = [history for history in candidates if not _holds(history, named)]
    if len(candidates) > 1 and len(left) != 1:
        pools = (Pool({branches.location: one}, branches.listing, one[-1]) for one in candidates)
        choices = [describe_choice(f"--branch {one.history[-1].name.file}", one) for one in pools]
        problem = (
            f"{branches.location} holds backups of several clusters, so nothing is deleted; select"
            " all but the one to keep with --branch FILE:"
        )
        raise BackupError("\n  ".join([problem, *choices]))
    try:
        if len(left) == 1:
            restored = read_branch([branches], [(branches, left[0])], Goal())
        else:
            restored = read_best([branches], Goal())
        if restored.problems:
            raise BackupError("; ".join(restored.problems))
    except BackupError as error:
        raise BackupError(f"nothing is deleted, because a restore would fail: {error}") from None
    return next(history for history in branches.listing.histories if restored.backup in history)


def _surviving_file(branches: Branches, file: str) -> str:
    """Return `file`, or the newest backup of its branch if an interrupted run has deleted it."""
    name = Name.of_file(file)
    if name is None or name in branches.listing.names:
        return file
    owners = branches.listing.owners(name)
    is_certain = len(owners) == 1 and name.time <= last_saved_at(owners[0])
    return owners[0][-1].name.file if is_certain else file


def _holds(history: History, files: Container[str]) -> bool:
    return any(backup.name.file in files for backup in history)


def _reason_to_wait(
    branches: Branches, history: History, successors: list[History], current: History, now: float
) -> str:
    urls = set(history[-1].summary.peer_urls)
    if not successors and now < branches.ended_at(history) + _NOTICE_SECONDS:
        return "it has just saved a file, so it may still be running; retry in five minutes"
    if successors and all(
        urls.isdisjoint(other[-1].summary.peer_urls) and now < began_at(other) + _NOTICE_SECONDS
        for other in successors
    ):
        return "it may still be running beside a copy that has just started; retry in five minutes"
    if last_saved_at(history) > last_saved_at(current):
        # After an interruption, a restore would take its remains for lost backups.
        cause = ", because a clock was wrong" if successors else "; retry after the next one"
        return f"it has a backup dated after the current cluster's newest{cause}"
    return ""


def _can_go(history: History, branches: Branches, candidates: list[History]) -> bool:
    """Return whether no other history becomes a candidate during or after the deletion of one."""
    during = [other[-1:] if other is history else other for other in branches.listing.histories]
    after = [other for other in branches.listing.histories if other is not history]
    return all(
        any(found[-1] == known[-1] for known in candidates)
        for histories in (during, after)
        for found in current_histories(branches.limited_to(histories))
    )


def _list_files(branches: Branches, history: History, current: History) -> Deletion:
    location, newest = branches.location, history[-1].name
    sizes = list_files(location)
    folders = list_folders(location)
    names = _own_names(branches, history, current, {*sizes, *folders})
    # Older full backups go first, because the newest one requires the changes between them.
    older = [*sorted(names & branches.listing.unreadable.keys()), *(one.name for one in history)]
    files = {name.file: sizes.get(name, 0) for name in older if name != newest}
    paths = [name.folder for name in folders if name in names]
    changes = sorted(
        (file for path in paths for file in list_changes(location, path)), reverse=True
    )
    files |= {file.name: file.size for file in changes}
    for path in paths:
        files |= {f"{path}/{name}": size for name, size in location.files(path).items()}
    for marker in list_markers(location):
        # A forced cluster has the ID of the branch that it replaced.
        is_earlier = marker.stop is not None and marker.time < began_at(current)
        is_foreign = marker.cluster_id != current[0].name.cluster_id
        if marker.cluster_id == newest.cluster_id and (is_foreign or is_earlier):
            files[marker.file] = 0
    return Deletion(history, files, paths)


def _own_names(
    branches: Branches, history: History, current: History, names: set[Name]
) -> set[Name]:
    """Return the names of a history's full backups, including those that are unreadable or gone.

    Forced branches share a cluster ID, so only their time tells whose such remains are. An
    unreadable backup after the last readable one is kept, because it may be a branch of its own.
    """
    listing, last = branches.listing, last_saved_at(history)
    return {backup.name for backup in history} | {
        name
        for name in names - {backup.name for other in listing.histories for backup in other}
        if listing.owners(name) == [history]
        and (
            name.time <= last or (name not in listing.unreadable and name.time < began_at(current))
        )
    }
