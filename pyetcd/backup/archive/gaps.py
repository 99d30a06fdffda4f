"""Tells changes that are missing from those that were deleted on purpose or never saved."""

from collections.abc import Iterator
from itertools import pairwise

from pyetcd.backup.archive.catalog import Backup, History
from pyetcd.backup.archive.changes import ChangeFile


def find_gaps(
    history: History, files: list[ChangeFile], folders: list[list[ChangeFile]]
) -> Iterator[tuple[int, int]]:
    """Yield the first and last index of each run of entries that is missing.

    Entries should exist up to the last file in each folder, and in every range kept by retention.
    `files` must be sorted, and `folders` lists those of each backup in `history`.
    """
    expected = [
        (_index(backup), max(change_file.last.index for change_file in folder))
        for backup, folder in zip(history, folders, strict=True)
        if folder
    ]
    expected += [
        (max(after, _index(backup)), min(last, _index(following)))
        for backup, following in pairwise(history)
        for after, last in history[-1].summary.kept_changes
        # Later spans belong to another full backup, which an operator may have deleted.
        if after <= _index(backup)
    ]
    reached, remaining = 0, iter(files)
    file = next(remaining, None)
    for after, last in sorted(gap for gap in expected if gap[0] < gap[1]):
        reached = max(reached, after)
        while reached < last:
            if file is not None and file.first_index <= reached + 1:
                reached, file = max(reached, file.last.index), next(remaining, None)
            else:
                gap_end = last if file is None else min(last, file.first_index - 1)
                yield reached + 1, gap_end
                reached = gap_end


def _index(backup: Backup) -> int:
    return backup.summary.position.index
