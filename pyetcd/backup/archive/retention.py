"""Decides which backups of one history stay restorable, and deletes what those do not need."""

import math
from collections.abc import Container, Iterator, Sequence
from itertools import groupby, pairwise
from typing import Final

from pyetcd.backup.archive.catalog import Backup, History, Listing, Name, list_folders
from pyetcd.backup.archive.changes import list_changes
from pyetcd.backup.archive.location import Location
from pyetcd.backup.archive.plan import Plan, plan_restore, recorded_end
from pyetcd.config.backups import BackupConfig

_DAY: Final = 86_400
_WEEK: Final = 7 * _DAY
# Added to a Unix time so that weeks begin on Monday, since the epoch fell on a Thursday
_WEEK_OFFSET: Final = 3 * _DAY
# The age at which an unfinished upload counts as abandoned, set longer than any upload can take
_ABANDONED_SECONDS: Final = _DAY
# The most spans that a summary lists, since `--max-backups=0` keeps any number of them
_LISTED_SPANS: Final = 200


def retained(
    history: Sequence[Backup], config: BackupConfig, now: float
) -> tuple[set[Name], set[Name]]:
    """Return the backups to keep, and the subset whose change files are also kept.

    Nothing expires by age, because a clock that jumps ahead would expire everything. Instead, the
    rules count backups in log order, and skip days and weeks that have no backup.
    """
    if not config.max_files:
        return {backup.name for backup in history}, {backup.name for backup in history}
    # A backup dated in the future indicates a wrong clock. Keep it, but exempt it from the limits.
    future = {backup.name for backup in history if backup.name.time > now + 1}
    names = [backup.name for backup in history if backup.name not in future]
    # Keep the last `max_files` backups, and also the last `max_files` scheduled ones, which a burst
    # of unscheduled backups would otherwise displace.
    recent = {*names[-config.max_files :], *_scheduled(names, config)}
    with_changes = {*recent, *future, *before_mass_deletions(history)}
    return with_changes | daily_and_weekly(names, config), with_changes


def daily_and_weekly(names: Sequence[Name], config: BackupConfig) -> set[Name]:
    """Return the backups that are kept for `--max-daily-backups` and `--max-weekly-backups`."""
    daily = _last_of_periods(names, config.max_daily, _DAY, 0)
    return daily | _last_of_periods(names, config.max_weekly, _WEEK, _WEEK_OFFSET)


def most_scheduled(config: BackupConfig) -> int:
    """Return the maximum number of scheduled backups kept, assuming `--max-backups` is not 0."""
    seconds = config.interval_seconds

    def periods(count: int, step: float, period: int) -> int:
        """Return the fewest periods that `count` backups taken `step` seconds apart can span."""
        return min(count, int((count - 1) * step // period) + 1)

    days = periods(config.max_files, seconds, _DAY)
    weeks = max(
        periods(config.max_files, seconds, _WEEK),
        periods(config.max_daily, max(seconds, _DAY), _WEEK),
    )
    return config.max_files + max(config.max_daily - days, 0) + max(config.max_weekly - weeks, 0)


def describe_retention(config: BackupConfig) -> str:
    """Return a log message that describes the retention policy."""
    if not config.max_files:
        return "keeping all backups (--max-backups=0)"
    return (
        f"keeping up to {most_scheduled(config)} scheduled backups"
        f" (--max-backups={config.max_files} --max-daily-backups={config.max_daily}"
        f" --max-weekly-backups={config.max_weekly}), plus up to {config.max_files} unscheduled"
        " ones and the last one before each mass deletion"
    )


def plan_from(location: Location, backup: Backup) -> Plan:
    """Return the plan for a backup with the changes in its own folder. Raises OSError."""
    return plan_restore([backup], list_changes(location, backup.name.folder))


def kept_changes(
    history: History, new: Backup, plans: Sequence[Plan], config: BackupConfig, now: float
) -> tuple[tuple[int, int], ...]:
    """Return the spans of changes before `new` that exist, and that pruning will keep.

    `plans` show what has been shipped since the previous backup recorded its spans.
    """
    reached = {plan.backup.name: plan.reach.index for plan in plans}
    with_changes, spans = retained([*history, new], config, now)[1], []
    for backup, following in pairwise([*history[-_LISTED_SPANS:], new]):
        last = max(recorded_end(history, backup.index), reached.get(backup.name, 0))
        if backup.name in with_changes and backup.index < (last := min(last, following.index)):
            spans.append((backup.index, last))
    return tuple(spans)


def unneeded_changes(
    location: Location, name: Name, history: History, kept: Container[Name]
) -> tuple[dict[str, int], bool]:
    """Return the files in a folder that no plan of a `kept` backup needs, and whether that is all.

    Members ship to the newest backup that they know of, so a folder can hold the only copy of the
    changes after a later backup. The files come with their sizes, and from the end, so that an
    interrupted deletion leaves no gap. Raises OSError.
    """
    # List these first, so that a file that arrives meanwhile is not deleted unexamined.
    sizes = {f"{name.folder}/{file}": size for file, size in location.files(name.folder).items()}
    files, needed = list_changes(location, name.folder), set[str]()
    continuous = [backup for backup in history if backup.summary.has_changes]
    ends = [*(backup.index for backup in continuous[1:]), math.inf]
    for backup, end in zip(continuous, ends, strict=False):
        if backup.name in kept:
            useful = [
                one for one in files if backup.index < one.last.index and one.first_index <= end
            ]
            if useful and (reach := plan_from(location, backup).reach.index) < end:
                needed.update(file.name for file in useful if file.last.index > reach)
    return {path: sizes[path] for path in sorted(sizes.keys() - needed, reverse=True)}, not needed


def find_orphans(location: Location, listing: Listing, history: History) -> list[Name]:
    """Return a history's folders whose full backup failed or was deleted. Raises OSError."""
    names, own = listing.names, [history[0].history_id]
    return [
        name
        for name in list_folders(location)
        if name not in names and [owner[0].history_id for owner in listing.owners(name)] == own
    ]


def prune(
    location: Location, listing: Listing, history: History, config: BackupConfig, now: float
) -> Iterator[str]:
    """Delete the files in a history that are not retained, and yield their names.

    Blocks, and raises OSError if the storage fails.
    """
    location.delete_abandoned(now - _ABANDONED_SECONDS)
    if not history or not config.max_files:
        return
    kept, with_changes = retained(history, config, now)
    if not history[-1].summary.has_changes:
        for backup in [backup for backup in history if backup.summary.has_changes][-1:]:
            if plan_from(location, backup).reach.index > history[-1].index:
                with_changes.add(backup.name)
    own, folders = [backup.name for backup in history], set(list_folders(location))
    # A recent folder without a backup may belong to an upload in progress.
    limit = min(now - _ABANDONED_SECONDS, history[-1].name.time)
    orphans = [name for name in find_orphans(location, listing, history) if name.time < limit]
    for name in (name for name in (*orphans, *own) if name not in with_changes):
        if name in kept and name not in folders:
            continue
        paths, is_all = unneeded_changes(location, name, history, with_changes)
        for path in paths:
            location.delete(path)
            yield path
        if is_all:
            location.delete_folder(name.folder)
        # The full backup shows which history the remaining changes belong to.
        if is_all and name in own and name not in kept:
            location.delete(name.file)
            yield name.file


def _scheduled(names: Sequence[Name], config: BackupConfig) -> list[Name]:
    """Return the first backup in each of the last `max_files` non-empty schedule slots."""
    slots = groupby(names, key=lambda name: name.time // config.interval_seconds)
    return [next(backups) for _, backups in slots][-config.max_files :]


def _last_of_periods(names: Sequence[Name], count: int, seconds: int, offset: int) -> set[Name]:
    """Return the last backup in each of the last `count` days or weeks that have any backups."""
    last: dict[int, Name] = {}
    for name in reversed(names):
        if len(last) < count:
            last.setdefault((name.time + offset) // seconds, name)
    return set(last.values())


def before_mass_deletions(history: Sequence[Backup]) -> Iterator[Name]:
    """Yield each backup that has at least twice as many keys as every later one.

    Such a backup is the last good one before a mass deletion, so it is kept until the key count
    recovers or an operator removes it. The total is bounded: together, these backups have fewer
    than twice as many keys as the largest of them.
    """
    most = 0
    for backup in reversed(history):
        if backup.summary.keys >= max(2 * most, 1):
            yield backup.name
        most = max(most, backup.summary.keys)
