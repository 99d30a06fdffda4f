"""Decides which backups of one history to keep, and deletes the others."""

from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from typing import Final, TypeAlias

from pyetcd.backup.archive.catalog import Backup, Listing, Name, list_folders
from pyetcd.backup.archive.location import Location
from pyetcd.config.backups import BackupConfig

_DAY: Final = 86_400
_WEEK: Final = 7 * _DAY
# Added to a Unix time so that weeks begin on Monday, since the epoch fell on a Thursday
_WEEK_OFFSET: Final = 3 * _DAY
# The age at which an unfinished upload counts as abandoned, set longer than any upload can take
_ABANDONED_SECONDS: Final = _DAY

# A range of log indexes, as an (exclusive start, inclusive end) pair
Span: TypeAlias = tuple[int, int]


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


def kept_changes(
    history: Sequence[Backup], shipped: Sequence[Span], config: BackupConfig, now: float
) -> tuple[Span, ...]:
    """Return the parts of `shipped` that survive pruning and should therefore have no gaps."""
    with_changes = retained(history, config, now)[1]
    # Eviction skips the backup before a mass deletion, whose span must therefore end with it.
    skipped = set(before_mass_deletions(history))
    ends = {
        later.summary.position.index
        for backup, later in pairwise(history)
        if backup.name in skipped
    }
    kept: list[Span] = []
    for backup, following in pairwise(history):
        for span in sorted(shipped) if backup.name in with_changes else ():
            after = max(span[0], backup.summary.position.index)
            last = min(span[1], following.summary.position.index)
            if after < last and kept and after <= kept[-1][1] and after not in ends:
                kept[-1] = kept[-1][0], max(last, kept[-1][1])
            elif after < last:
                kept.append((after, last))
    return tuple(kept)


def prune(
    location: Location, listing: Listing, history: list[Backup], config: BackupConfig, now: float
) -> Iterator[str]:
    """Delete the files in a history that are not retained, and yield their names.

    Blocks, and raises OSError if the storage fails.
    """
    location.delete_abandoned(now - _ABANDONED_SECONDS)
    if not history:
        return
    kept, with_changes = retained(history, config, now)
    own, existing = {backup.name for backup in history}, listing.names
    # A failed full backup leaves behind a change folder with no matching backup file.
    orphaned_before = min(now - _ABANDONED_SECONDS, history[-1].name.time)
    for name in list_folders(location):
        is_own_cluster = name.cluster_id == history[-1].name.cluster_id
        is_orphan = is_own_cluster and name not in existing and name.time < orphaned_before
        if name in own - with_changes or (is_orphan and config.max_files):
            # Delete from the end, so that an interruption leaves no gap.
            for file in sorted(location.files(name.folder), reverse=True):
                location.delete(f"{name.folder}/{file}")
                yield f"{name.folder}/{file}"
            location.delete_folder(name.folder)
    for name in sorted(own - kept):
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
