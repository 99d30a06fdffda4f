"""Decides which backups of one history to keep, and deletes the others."""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from pyetcd.config.backups import BackupConfig
from pyetcd.maintenance.archive.catalog import Backup, Listing, Name, list_folders
from pyetcd.maintenance.archive.location import Location

_DAY: Final = 86_400
_WEEK: Final = 7 * _DAY
# 1970 began on a Thursday, and weeks begin on Monday.
_WEEK_OFFSET: Final = 3 * _DAY
# No upload takes this long.
_ABANDONED_SECONDS: Final = _DAY


def retained(
    history: Sequence[Backup], config: BackupConfig, now: float
) -> tuple[set[Name], set[Name]]:
    """Return the backups to keep, and those of them whose changes are kept as well.

    Nothing expires by age, because a clock that jumps ahead would expire everything. The rules
    count backups in the order of the log, and only days and weeks that have one.
    """
    if not config.max_files:
        return {it.name for it in history}, {it.name for it in history}
    # Either this clock or the one that dated these is wrong, so they neither count nor expire.
    future = {it.name for it in history if it.name.time > now + 1}
    names = [it.name for it in history if it.name not in future]
    # Extra backups can follow each other quickly, and must not displace the scheduled ones.
    recent = {*names[-config.max_files :], *_scheduled(names, config)}
    with_changes = {*recent, *future, *_before_mass_deletion(history)}
    daily = _last_of_periods(names, config.max_daily, _DAY, 0)
    weekly = _last_of_periods(names, config.max_weekly, _WEEK, _WEEK_OFFSET)
    return with_changes | daily | weekly, with_changes


def prune(
    location: Location, listing: Listing, history: list[Backup], config: BackupConfig, now: float
) -> Iterator[str]:
    """Delete what is not retained of a history, and yield the name of each deleted file.

    Blocks, and raises OSError.
    """
    location.delete_abandoned(now - _ABANDONED_SECONDS)
    if not history:
        return
    kept, with_changes = retained(history, config, now)
    own, existing = {it.name for it in history}, listing.names
    # A failed full backup leaves a folder of changes without a file.
    orphaned_before = min(now - _ABANDONED_SECONDS, history[-1].name.time)
    for name in list_folders(location):
        is_own_cluster = name.cluster_id == history[-1].name.cluster_id
        is_orphan = is_own_cluster and name not in existing and name.time < orphaned_before
        if name in own - with_changes or (is_orphan and config.max_files):
            # From the end, so that an interruption leaves no gap.
            for file in sorted(location.files(name.folder), reverse=True):
                location.delete(f"{name.folder}/{file}")
                yield f"{name.folder}/{file}"
            location.delete_folder(name.folder)
    for name in sorted(own - kept):
        location.delete(name.file)
        yield name.file


def _scheduled(names: Sequence[Name], config: BackupConfig) -> list[Name]:
    """Return the first backup of each of the most recent slots of the schedule."""
    slots = groupby(names, key=lambda it: it.time // config.interval_seconds)
    return [next(backups) for _, backups in slots][-config.max_files :]


def _last_of_periods(names: Sequence[Name], count: int, seconds: int, offset: int) -> set[Name]:
    """Return the last backup of each of the most recent days or weeks."""
    last: dict[int, Name] = {}
    for name in reversed(names):
        if len(last) < count:
            last.setdefault((name.time + offset) // seconds, name)
    return set(last.values())


def _before_mass_deletion(history: Sequence[Backup]) -> list[Name]:
    """Return the last backup with more than half as many keys as the largest one.

    Normally, that is the newest backup. After most keys were deleted, it is the last good one,
    which stays until the data is back or an operator removes it.
    """
    most = max((it.summary.keys for it in history), default=0)
    return [it.name for it in history if 2 * it.summary.keys > most][-1:]
