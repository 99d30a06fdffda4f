"""Reads a backup or a `--backup-dir` for `snapshot restore` and `snapshot status`.

Import this module lazily: it loads `pyetcd.maintenance`, which would slow `--help` and completion.
"""

import errno
import logging
import math
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import click

from pyetcd.ctl.long_work import progress, text_of
from pyetcd.ctl.v3.connection import bad_arguments
from pyetcd.maintenance.archive.branches import Branches
from pyetcd.maintenance.archive.catalog import Catalog, Name, list_files
from pyetcd.maintenance.archive.latecomer import find_awaiting
from pyetcd.maintenance.archive.location import open_location
from pyetcd.maintenance.archive.overview import describe_branches
from pyetcd.maintenance.archive.replay import Restored, read_archive
from pyetcd.maintenance.archive.verification import rehearse_restore, verify_changes
from pyetcd.maintenance.backup import digest_of, new_identities, skip_past
from pyetcd.maintenance.errors import Archived, BackupError
from pyetcd.maintenance.etcd.files import Data
from pyetcd.maintenance.reading import Progress, read
from pyetcd.maintenance.status import Status, read_status
from pyetcd.parsers.backup_location import S3Url, parse_backup_location
from pyetcd.parsers.moment import parse_moment, show_moment, show_with_offset
from pyetcd.parsers.urls import UrlsMap

log = logging.getLogger("pyetcd.maintenance")


class Found(NamedTuple):
    """The data read from a restore source."""

    data: Data
    # A fingerprint of the data, from which the new cluster's IDs are derived
    salt: str
    # The source cluster's ID, and an estimate of how many revisions newer than `data` the backup
    # location holds. Both are 0 if the source is not in a backup location.
    cluster_id: int
    later_revisions: int
    # The highest revision in the backup location, or 0 if the source is not in one
    known_revision: int


def parse_source(text: str) -> Path | S3Url:
    """Parse an argument as a path or an S3 URL. Raises Failed if it is invalid."""
    try:
        return parse_backup_location(text)
    except ValueError as error:
        raise bad_arguments(str(error)) from None


def is_file(source: Path | S3Url) -> bool:
    """Return whether an argument names a single backup file."""
    return source.is_file() if isinstance(source, Path) else source.prefix.endswith(".db")


def full_backups(source: Path | S3Url) -> list[str]:
    """List the full backups in a backup location by file name. Raises BackupError or OSError."""
    if is_file(source) or (isinstance(source, Path) and not source.is_dir()):
        return []
    return [name.file for name in list_files(open_location(source))]


@contextmanager
def local_path(source: Path | S3Url, name: str = "") -> Iterator[Path]:
    """Yield a local path to `source`, or to the file `name` inside it.

    An S3 object is downloaded first. Raises BackupError or OSError if the download fails.
    """
    if isinstance(source, Path):
        yield source / name
        return
    if not name:
        source, name = _split(source)
    with open_location(source).local_copy(name) as path:
        try:
            yield path
        except BackupError as error:
            raise BackupError(str(error).replace(str(path), f"{source}/{name}")) from None


def read_source(source: Path | S3Url, at: str, start: str, *, skip_hash_check: bool) -> Found:
    """Read the data to restore. Raises Failed, BackupError or OSError."""
    if is_file(source):
        if at or start:
            flag = "--at" if at else "--from"
            raise bad_arguments(
                f"{flag} chooses a backup in a directory, and {source} is a file",
                f"omit {flag}",
            )
    elif at or start or isinstance(source, S3Url) or full_backups(source):
        with progress("reading") as reading:
            restored = _read_location(source, at, start, reading, skip_hash_check=skip_hash_check)
        cluster_id = restored.backup.name.cluster_id
        later, known = restored.later_revisions, restored.known_revision
        return Found(restored.data, restored.salt, cluster_id, later, known)
    with local_path(source) as path, progress("reading", path) as reading:
        data = read(path, skip_hash_check=skip_hash_check, progress=reading)
        return Found(data, digest_of(path), *_place_of_file(source, data))


def _place_of_file(source: Path | S3Url, data: Data) -> tuple[int, int, int]:
    """Return a full backup's cluster ID, and the later and highest revisions in its location.

    All are 0 if `source` is not named like a full backup. Raises BackupError or OSError.
    """
    parent, file = _split(source)
    if (name := Name.of_file(file)) is None:
        return 0, 0, 0
    location, (last, _, v3) = open_location(parent), data
    try:
        branches = Branches(location, Catalog(location).read())
        later = branches.revisions_after(name.cluster_id, last.index, v3.store.revision)
        known = branches.highest_revision()
    except OSError as error:
        later = known = 0  # Carry on, because a restore only needs the file itself.
        log.warning(
            "cannot read the other backups in %s: %s; if this one predates an earlier restore, pass"
            " a --bump-revision that exceeds the lost cluster's revision",
            location,
            error.strerror,
        )
    return name.cluster_id, later, known


def later_revisions(
    source: Path | S3Url, found: Found, name: str, urls_map: UrlsMap, token: str, step: int
) -> int:
    """Return how many revisions beyond `found.data` the restored cluster must skip.

    The cluster ID depends on this number. So if other members have already restored this data and
    are waiting for member `name`, return the number that they used.
    """

    def skipped_past(revision: int) -> int:
        steps = (revision - found.data[2].store.revision) // step
        return max(steps - 1, 0) * step

    def id_at(revision: int) -> int:
        _, salt = skip_past(skipped_past(revision), found.salt, step)
        return new_identities(urls_map, token, salt)[name].cluster_id

    revision = None
    if name and found.later_revisions >= step:
        location = open_location(_split(source)[0] if is_file(source) else source)
        with suppress(PermissionError):
            revision = find_awaiting(location, name, id_at)
    return found.later_revisions if revision is None else skipped_past(revision)


def _split(file: Path | S3Url) -> tuple[Path | S3Url, str]:
    if isinstance(file, Path):
        return file.parent, file.name
    prefix, _, name = file.prefix.rpartition("/")
    return S3Url(file.bucket, prefix), name


def read_statuses(
    source: Path | S3Url, names: list[str]
) -> tuple[list[tuple[str, Status]], dict[str, str], int]:
    """Read the status of each backup in `names`.

    Returns the statuses, an error for each damaged backup, and the number of archived backups.
    """
    found, damaged, archived = [], {}, 0
    for name in names:
        try:
            with local_path(source, name) as file, progress("reading", file) as reading:
                found.append((name, read_status(file, reading)))
        except (BackupError, OSError) as error:
            if name and isinstance(error, Archived):
                archived += 1  # Not an error, unless a restore would need this backup.
            elif isinstance(source, S3Url) and getattr(error, "errno", 0) == errno.EIO:
                raise  # The store has failed, so do not repeat the retries for every backup.
            else:
                damaged[name] = text_of(error)
    return found, damaged, archived


def check_location(
    source: Path | S3Url, damaged: set[str], archived: int
) -> tuple[list[str], list[str]]:
    """Verify the change files, and return notes and problems. Raises BackupError or OSError.

    `damaged` names the unreadable full backups, and `archived` counts those in archive storage.
    """
    location = open_location(source)
    verified, problems = verify_changes(location, damaged)
    notes = list(describe_branches(verified))
    if verified.change_files:
        notes.append(
            "the revisions and key counts describe only the full backups; a restore also replays"
            f" later writes (change files: {verified.change_files})"
        )
    if archived or verified.archived:
        notes.append(
            f"files not verified, because they are archived: {archived + verified.archived}"
        )
    problems += [f"a restore would fail: {it}" for it in rehearse_restore(location)]
    return notes, problems


def _read_location(
    source: Path | S3Url, at: str, start: str, reading: Progress, *, skip_hash_check: bool
) -> Restored:
    """Read the state as of `at`, and print which backup it is based on.

    Raises Failed if `at` is invalid, and BackupError or OSError if the state cannot be read.
    """
    now = time.time()
    try:
        moment = parse_moment(at, now) if at else now
    except ValueError as error:
        raise bad_arguments(f"--at: {error}") from None
    restored = read_archive(
        open_location(source),
        # Without --at, set no cutoff; otherwise a slow local clock would hide the newest backups.
        moment if at else math.inf,
        start=start.rpartition("/")[2],
        skip_hash_check=skip_hash_check,
        progress=reading,
    )
    name, later = restored.backup.name, restored.next_backup
    text = f"restoring {source}/{name.file}, which was saved {_duration(moment - name.time)}"
    text += f" before {show_moment(moment)}" if at else " ago"
    if later is not None:
        text += f"; the next one was saved {_duration(later.name.time - moment)} after it"
    click.echo(text)
    last, _, v3 = restored.data
    click.echo(
        f"the data is as of {show_with_offset(restored.time)}: revision {v3.store.revision}, log"
        f" entry {last.index}; entries replayed after the full backup: {restored.entries}",
        err=True,
    )
    for problem in restored.problems:
        log.error("%s", problem)
    return restored


def _duration(seconds: float) -> str:
    """Format a duration using its two largest units."""
    left = max(round(seconds), 0)
    parts: list[str] = []
    for unit, size in (("d", 86_400), ("h", 3600), ("min", 60), ("s", 1)):
        number, left = divmod(left, size)
        if number:
            parts.append(f"{number} {unit}")
    return " ".join(parts[:2]) or "0 s"
