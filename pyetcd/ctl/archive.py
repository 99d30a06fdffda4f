"""`--backup-dir` support for `snapshot restore` and `snapshot status`.

`pyetcd.maintenance` is imported lazily, so that other commands start faster.
"""

import logging
import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from pyetcd.ctl.v3.connection import bad_arguments
from pyetcd.parsers.backup_location import S3Url, parse_backup_location
from pyetcd.parsers.moment import parse_moment, show_moment, show_with_offset

if TYPE_CHECKING:
    from pyetcd.maintenance.archive.replay import Restored
    from pyetcd.maintenance.etcd import Data


def parse_source(text: str) -> Path | S3Url:
    """Parse an argument as a path or an S3 URL. Raises Failed."""
    try:
        return parse_backup_location(text)
    except ValueError as error:
        raise bad_arguments(str(error)) from None


def is_file(source: Path | S3Url) -> bool:
    """Return whether an argument names a single backup file."""
    return source.is_file() if isinstance(source, Path) else source.prefix.endswith(".db")


def full_backups(source: Path | S3Url) -> list[str]:
    """Return the file names of a location's full backups. Raises BackupError or OSError."""
    from pyetcd.maintenance.archive.catalog import list_files
    from pyetcd.maintenance.archive.location import open_location

    if is_file(source) or (isinstance(source, Path) and not source.is_dir()):
        return []
    return [name.file for name in list_files(open_location(source))]


@contextmanager
def local_path(source: Path | S3Url, name: str = "") -> Iterator[Path]:
    """Provide a local copy of `source`, or of the file `name` in it.

    Raises BackupError or OSError.
    """
    from pyetcd.maintenance.archive.location import open_location
    from pyetcd.maintenance.errors import BackupError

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


def place_of_file(source: Path | S3Url, data: "Data") -> tuple[int, int]:
    """Return a full backup's cluster ID, and how many later revisions its location holds.

    Both are 0 for any other file. Raises BackupError or OSError.
    """
    from pyetcd.maintenance.archive.branches import Branches
    from pyetcd.maintenance.archive.catalog import Catalog, Name
    from pyetcd.maintenance.archive.location import open_location

    parent, file = _split(source)
    if (name := Name.of_file(file)) is None:
        return 0, 0
    location, (last, _, v3) = open_location(parent), data
    try:
        branches = Branches(location, Catalog(location).read())
        later = branches.revisions_after(name.cluster_id, last.index, v3.store.revision)
    except OSError as error:
        later = 0  # Access to the file alone is enough for a restore.
        logging.getLogger("pyetcd.maintenance").warning(
            "cannot read the other backups in %s: %s; if this one predates an earlier restore, pass"
            " a --bump-revision that exceeds the lost cluster's revision",
            location,
            error.strerror,
        )
    return name.cluster_id, later


def awaiting_revision(
    source: Path | S3Url, name: str, id_at_revision: Callable[[int], int]
) -> int | None:
    """Call `find_awaiting` for a location or a file in one. Raises BackupError or OSError."""
    from pyetcd.maintenance.archive.latecomer import find_awaiting
    from pyetcd.maintenance.archive.location import open_location

    location = open_location(_split(source)[0] if is_file(source) else source)
    try:
        return find_awaiting(location, name, id_at_revision)
    except PermissionError:
        return None


def _split(file: Path | S3Url) -> tuple[Path | S3Url, str]:
    """Split a file's path or URL into its location and name."""
    if isinstance(file, Path):
        return file.parent, file.name
    prefix, _, name = file.prefix.rpartition("/")
    return S3Url(file.bucket, prefix), name


def check_location(
    source: Path | S3Url, damaged: set[str], archived: int
) -> tuple[list[str], list[str]]:
    """Verify the changes; return notes and problems. Raises BackupError or OSError.

    `damaged` names the full backups that could not be read, and `archived` counts archived ones.
    """
    from pyetcd.maintenance.archive.location import open_location
    from pyetcd.maintenance.archive.overview import describe_branches
    from pyetcd.maintenance.archive.verification import rehearse_restore, verify_changes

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


def read_location(
    source: Path | S3Url,
    at: str,
    start: str,
    *,
    skip_hash_check: bool,
    progress: Callable[[int], None],
) -> "Restored":
    """Read and describe the state at a given time. Raises Failed, BackupError or OSError."""
    from pyetcd.maintenance.archive.location import open_location
    from pyetcd.maintenance.archive.replay import read_archive

    now = time.time()
    try:
        moment = parse_moment(at, now) if at else now
    except ValueError as error:
        raise bad_arguments(f"--at: {error}") from None
    restored = read_archive(
        open_location(source),
        # Ignore the local clock by default, so that it cannot hide the newest backups.
        moment if at else math.inf,
        start=start.rpartition("/")[2],
        skip_hash_check=skip_hash_check,
        progress=progress,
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
        logging.getLogger("pyetcd.maintenance").error("%s", problem)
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
