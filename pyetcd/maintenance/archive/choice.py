"""Chooses the history from which to restore, among the backups in a location."""

import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from pyetcd.maintenance.archive.catalog import Backup, Listing, newest_chain
from pyetcd.maintenance.archive.changes import read_changes
from pyetcd.maintenance.archive.location import Location
from pyetcd.maintenance.backup import SKIPPED_REVISIONS
from pyetcd.maintenance.errors import BackupError
from pyetcd.parsers.moment import show_moment

log = logging.getLogger(__name__)

# Only a restore makes the revision jump this far.
_RESTORED_REVISIONS: Final = SKIPPED_REVISIONS // 2

# Tells whether a history has no keys, neither in its full backups nor after its changes.
IsEmpty = Callable[[list[Backup]], bool]


def choose(
    location: Location, listing: Listing, moment: float, start: str, is_empty: IsEmpty
) -> tuple[list[Backup], list[Backup]]:
    """Return a history, and its backups without writes after `moment`, the newest first.

    `start` is the file name of the newest backup to consider, or "". Raises BackupError if there
    is no such backup, or if the choice is ambiguous.
    """
    if not listing.histories:
        for name, reason in listing.unreadable.items():
            raise BackupError(f"no backup is readable: {location}/{name.file} is damaged: {reason}")
        raise BackupError(f"{location} has no backups that a member has saved (--backup-dir)")
    choices = [(history, _until(history, start)) for history in listing.histories]
    eligible = [backup for _, backups in choices for backup in backups]
    if not eligible:
        raise BackupError(f"{location} has no readable backup named {start}")
    choices = [(it, [b for b in backups if b.name.time <= moment]) for it, backups in choices]
    choices = [(history, backups) for history, backups in choices if backups]
    if not choices:
        oldest = show_moment(min(it.name.time for it in eligible))
        raise BackupError(f"the oldest backup in {location} is from {oldest}, which is later")
    histories = [history for history, _ in choices]
    choices = [it for it in choices if not _is_obsolete(location, it[0], histories, is_empty)]
    if len(choices) > 1:
        flags = " or ".join(
            f"--from {backups[-1].name.file} (revision {backups[-1].summary.revision})"
            for _, backups in choices
        )
        raise BackupError(f"{location} has backups of several clusters; choose one with {flags}")
    history, backups = choices[0]
    return history, backups[::-1]


def _until(history: list[Backup], start: str) -> list[Backup]:
    if not start:
        return history
    files = [it.name.file for it in history]
    return history[: files.index(start) + 1] if start in files else []


def _is_obsolete(
    location: Location, history: list[Backup], others: list[list[Backup]], is_empty: IsEmpty
) -> bool:
    """Tell whether a history was replaced by a restore, or is an accidental empty restart."""
    last = history[-1]
    for other in others:
        if _was_restored_from(other[0], last) and _ended_at(location, history) < other[0].name.time:
            return True
        is_same_cluster = other[0].name.cluster_id == last.name.cluster_id
        if is_same_cluster and other is not history and is_empty(history) and not is_empty(other):
            log.warning(
                "ignoring %s/%s, which the cluster saved after it was bootstrapped without data",
                location,
                last.name.file,
            )
            return True
    return False


def _was_restored_from(later: Backup, earlier: Backup) -> bool:
    """Tell whether a restored cluster has taken the place of another, unlike a trial restore."""
    return later.summary.revision >= earlier.summary.revision + _RESTORED_REVISIONS and not set(
        later.summary.peer_urls
    ).isdisjoint(earlier.summary.peer_urls)


def _ended_at(location: Location, history: list[Backup]) -> float:
    """Return when the last file of a history was saved."""
    saved_at = history[-1].name.time
    for file in reversed(newest_chain(location, history)):
        with suppress(ValueError):
            return max(saved_at, read_changes(location, file).shipped_at)
    return saved_at
