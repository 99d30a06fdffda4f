"""Creates catalog entries of backups without any files."""

from contextlib import AbstractContextManager
from unittest.mock import patch

import pytest

from pyetcd.backup.archive.catalog import Backup, Name
from pyetcd.backup.archive.changes import Position
from pyetcd.backup.archive.choice import replaced, survey
from pyetcd.backup.archive.full_backup import Beginning, End, Summary
from pyetcd.server.branches.ancestry import Ancestry


def backup(time: int, keys: int = 100, *, cluster: int = 1, revision: int = 9, url="a") -> Backup:
    summary = Summary(Position(1, 1), revision, keys, peer_urls=(url,))
    return Backup(Name.create(time, cluster, "m"), 1, summary)


def change_name(first: int, last: int) -> str:
    return f"{first:016d}-{last:016d}-1.changes"


def changed(base: Backup, **fields: object) -> Backup:
    """Return a backup with other values in its summary."""
    return base._replace(summary=base.summary._replace(**fields))


def recorded(base: Backup, *seen: Backup, parent: int | None = None, generation: int = 0) -> Backup:
    """Return the first backup of a history that began when the location held `seen`."""
    ends = tuple(
        End(*saved.history_id[:2], saved.summary.position.index, saved.name.time) for saved in seen
    )
    summary = base.summary._replace(
        generation=generation,
        ancestry=None if parent is None else Ancestry(parent, 1, 1, 9),
        beginning=Beginning(base.name.time, ends),
    )
    return base._replace(summary=summary)


def counting_keys() -> AbstractContextManager[object]:
    """Let the summary of these entries decide whether a history is empty."""
    return patch.object(survey, "has_no_keys", lambda _, history: not history[0].summary.keys)


def skip_replays(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `plan_deletions` work on these entries. It takes the last history for the current one."""
    monkeypatch.setattr(
        replaced, "_restorable_history", lambda found, *_: found.listing.histories[-1]
    )
    monkeypatch.setattr(replaced, "read_contents", lambda *_: None)
