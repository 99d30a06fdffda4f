"""Decides what can be restored. Restores, the metric, verification and retention all ask here.

A plan depends only on the full backups' summaries and on the names of the change files. It makes no
difference which folder or location a file is in, because committed entries are the same everywhere.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from pyetcd.backup.archive.catalog import Backup
from pyetcd.backup.archive.changes import ChangeFile, Position


class Plan(NamedTuple):
    backup: Backup
    # The files to apply, in order, and the last entry that they lead to
    changes: list[ChangeFile]
    reach: Position
    # The first and the last of the entries after `reach` that should exist, if any are missing
    gap: tuple[int, int] | None


def plan_restore(
    history: Sequence[Backup],
    changes: Sequence[ChangeFile],
    starts: Sequence[Backup] = (),
    shipped: int = 0,
) -> Plan:
    """Return the plan that reaches furthest from one of `starts`, or else from any backup.

    The sequences belong to one branch, and are in log order. Entry `shipped` was once backed up.
    """
    starts = starts or history
    # No changes can be applied to a backup that was saved without continuous backup.
    continuous = [backup for backup in starts if backup.summary.has_changes]
    plans = (_follow(one, history, changes, shipped) for one in [starts[-1], *continuous[-1:]])
    return max(plans, key=lambda plan: plan.reach.index)


def recorded_end(history: Sequence[Backup], index: int) -> int:
    """Return how far changes continue from entry `index`, according to the newest backup."""
    before = max(backup.index for backup in history if backup.index <= index)
    following = next((backup for backup in history if backup.index > index), None)
    if following is None:
        return index
    # Old summaries also list the entries that had yet to be shipped.
    shipped = following.summary.shipped_index
    limit = min(following.index, following.index if shipped is None else shipped)
    # Later spans belong to another full backup, which an operator may have deleted.
    ends = [min(last, limit) for after, last in history[-1].summary.kept_changes if after <= before]
    return max([index, *ends])


def _follow(
    backup: Backup, history: Sequence[Backup], changes: Sequence[ChangeFile], shipped: int
) -> Plan:
    used, reach = [], backup.summary.position
    for file in changes if backup.summary.has_changes else ():
        if file.first_index <= reach.index + 1 <= file.last.index:
            used.append(file)
            reach = file.last
    later = [file for file in changes if file.last.index > reach.index]
    following = next((each.index for each in history if each.index > reach.index), math.inf)
    # Where a period ends, only the files that the next one needs can follow.
    folders = {each.name.folder for each in history if each.index <= reach.index}
    expected = [
        file.last.index
        for file in later
        if following == math.inf or (file.last.index <= following and file.folder in folders)
    ]
    shipped_end = shipped if following == math.inf else 0
    last = max([recorded_end(history, reach.index), *expected, shipped_end])
    if last == reach.index:
        return Plan(backup, used, reach, None)
    last = min([last, *(file.first_index - 1 for file in later[:1])])
    return Plan(backup, used, reach, (reach.index + 1, last))
