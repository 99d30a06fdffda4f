"""Verifies a backup, or one or more backup locations, for `snapshot status`.

Import this module lazily: it loads `pyetcd.backup`, which would slow `--help` and completion.
"""

import errno
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from pyetcd.backup.archive.choice.survey import Survey
from pyetcd.backup.archive.location import open_location
from pyetcd.backup.archive.overview import describe_branches
from pyetcd.backup.archive.verification import Verified, rehearse_restore, verify_changes
from pyetcd.backup.errors import Archived, BackupError
from pyetcd.backup.status import Status, read_status
from pyetcd.base.parsers.backup_location import S3Url
from pyetcd.base.system import probe
from pyetcd.ctl.archive import (
    PASS_ALL_LOCATIONS,
    check_without_backups,
    describe_unreadable,
    full_backups,
    is_file,
    local_path,
)
from pyetcd.ctl.long_work import progress, text_of


class _Unread(NamedTuple):
    """The full backups in a location that could not be verified."""

    # An error message for each damaged file
    damaged: dict[str, str]
    archived: list[str]


class Inspection:
    """Call `read_backups`, then `check_locations`. Both may raise BackupError or OSError."""

    def __init__(self, sources: Sequence[Path | S3Url]) -> None:
        self._sources = sources
        self._is_several = len(sources) > 1
        self._locations: dict[Path | S3Url, _Unread] = {}
        self._has_unreadable = False
        self.problems: list[str] = []

    def read_backups(self) -> list[tuple[str, Status]]:
        """Return the name and status of each intact full backup. A single file has no name."""
        found: list[tuple[str, Status]] = []
        for source in self._sources:
            with self._reading(source):
                is_location = (
                    probe.is_dir(source) if isinstance(source, Path) else not is_file(source)
                )
                if not (is_location or self._is_several):
                    return [("", _read_status(source, ""))]
                found += self._read_location(source)
        if not self._locations and not self.problems:
            subject = "no location has" if self._is_several else f"{source} has no"
            raise BackupError(f"{subject} backups that a member has saved (--backup-dir)")
        return found

    def check_locations(self) -> Iterator[str]:
        """Verify the change files, rehearse a restore, and yield lines that describe the result."""
        checked: dict[Path | S3Url, Verified] = {}
        for source, (damaged, _) in self._locations.items():
            with self._reading(source):
                verified, problems = verify_changes(open_location(source), damaged)
                # Ignore errors for backups that were deleted by retention after being listed.
                self.problems += [damaged[name] for name in full_backups(source) if name in damaged]
                self.problems += problems
                checked[source] = verified
        if not checked:
            return
        survey = Survey(verified.branches for verified in checked.values())
        for source, verified in checked.items():
            if self._is_several:
                yield f"{source}:"
            yield from describe_branches(verified, survey)
            if archived := len(self._locations[source].archived) + verified.archived:
                yield f"files not verified, because they are archived: {archived}"
        result, problems = rehearse_restore(*map(open_location, checked))
        self.problems += [f"a restore would fail: {problem}" for problem in problems]
        if result:
            without = " without the unreadable locations" if self._has_unreadable else ""
            yield f"a restore{without} would use {result}"
        if not self._is_several:
            yield PASS_ALL_LOCATIONS
        if count := sum(verified.change_files for verified in checked.values()):
            yield (
                "the revisions and key counts describe only the full backups; a restore also"
                f" replays later writes (change files: {count})"
            )

    @contextmanager
    def _reading(self, source: Path | S3Url) -> Iterator[None]:
        """Record a storage failure as a problem if there are other locations to verify."""
        try:
            yield
        except OSError as error:
            if not self._is_several:
                raise
            self._has_unreadable = True
            self.problems.append(describe_unreadable(source, error))

    def _read_location(self, source: Path | S3Url) -> list[tuple[str, Status]]:
        if isinstance(source, Path):
            source.stat()
        found, unread, names = [], _Unread({}, []), full_backups(source)
        for name in names:
            shown = f"{source}/{name}" if self._is_several else name
            try:
                found.append((shown, _read_status(source, name)))
            except Archived:
                unread.archived.append(name)  # Not an error, unless a restore needs this backup.
            except (BackupError, OSError) as error:
                if isinstance(source, S3Url) and getattr(error, "errno", 0) == errno.EIO:
                    raise  # The store has failed, so do not repeat the retries for every backup.
                unread.damaged[name] = text_of(error)
        if names:
            self._locations[source] = unread
            return found
        try:
            check_without_backups(source, self._is_several)
        except BackupError as error:
            self._has_unreadable = True
            self.problems.append(str(error))
        return found


def _read_status(source: Path | S3Url, name: str) -> Status:
    with local_path(source, name) as file, progress("reading", file) as reading:
        return read_status(file, reading)
