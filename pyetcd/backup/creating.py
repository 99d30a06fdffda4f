"""Creates a member's data directory so that a crash never leaves it partially written.

Files are written to a staging subdirectory and moved into place once they are complete.
"""

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from pyetcd.backup.errors import BackupError
from pyetcd.base.step_size import StepSize
from pyetcd.base.system import probe
from pyetcd.base.system.files import flush_directory, rename, retry_while_held
from pyetcd.config.audit import AUDIT_DIRECTORY
from pyetcd.server.branches import revision_floor
from pyetcd.server.startup.data_dir import ETCD_ORIGINAL, SET_ASIDE, UNFINISHED
from pyetcd.server.startup.new_id import NAME as NEW_MEMBER_ID
from raft import DiskStorage, Entry, HardState, Recovered, StorageConfig, Write

# The step by which a restore raises the revision, unless `--bump-revision` sets another
SKIPPED_REVISIONS: Final = revision_floor.SKIPPED_REVISIONS

# Subdirectories that are ignored when looking for member data. They include lost+found, which
# exists if the data directory is a mount point and which only root can read.
_OF_NO_MEMBER: Final = (UNFINISHED, SET_ASIDE, ETCD_ORIGINAL, AUDIT_DIRECTORY, "lost+found")
# In old directories, "forced" records a start with --force-new-cluster.
_FILES_WITHOUT_DATA: Final = (NEW_MEMBER_ID, "forced", "LOCK")
_BATCH_ENTRIES: Final[StepSize] = 1000


@dataclass(frozen=True, slots=True)
class Target:
    name: str
    data_dir: Path
    wal_dir: Path | None = None


@contextmanager
def create(target: Target, state: Recovered, chunks: Iterator[bytes]) -> Iterator[StorageConfig]:
    """Create a member's data directory from `state` and the snapshot data in `chunks`.

    The block receives the staged files, which move into place unless it raises an exception. Raises
    BackupError if the directory is not empty, or OSError if writing fails.
    """
    require_empty(target)
    with stage(target.data_dir, target.wal_dir) as stages:
        write_files(StorageConfig(*stages), state, chunks)
        yield StorageConfig(*stages)
        # Publish the log last, because a member that finds a log expects its snapshot to exist.
        for each in filter(None, stages):
            _publish(each)


@contextmanager
def stage(data_dir: Path, wal_dir: Path | None) -> Iterator[tuple[Path, Path | None]]:
    """Provide empty staging directories, and remove them afterwards.

    Each is created inside its destination, because the destination may be a mount point and a
    rename cannot cross file systems.
    """
    with ExitStack() as opened:
        yield (
            opened.enter_context(_stage(data_dir)),
            opened.enter_context(_stage(wal_dir)) if wal_dir is not None else None,
        )


@contextmanager
def _stage(directory: Path) -> Iterator[Path]:
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        created = directory / UNFINISHED
        shutil.rmtree(created, ignore_errors=True)
        yield created
        shutil.rmtree(created, ignore_errors=True)
    except BaseException:
        shutil.rmtree(directory / UNFINISHED, ignore_errors=True)
        try:
            directory.rmdir()
        except OSError:
            pass  # The directory is not empty, or is a mount point.
        raise


def write_files(storage: StorageConfig, state: Recovered, chunks: Iterator[bytes]) -> None:
    """Write a member's log and snapshot into empty directories. Raises OSError."""
    disk = DiskStorage.create(storage, state.metadata)
    try:
        for write in _writes(state):
            if write.snapshot is not None:
                writer = disk.begin_snapshot(write.snapshot)
                for chunk in chunks:
                    writer.write(chunk)
                writer.commit()
            disk.write_blocking(write)
    finally:
        disk.close()


def _writes(state: Recovered) -> Iterator[Write]:
    hard_state, snapshot = state.hard_state, state.snapshot
    if snapshot is not None:
        yield Write(HardState(snapshot.term, 0, snapshot.index), [], snapshot, [])
    for start in range(0, len(state.entries), _BATCH_ENTRIES):
        batch: list[Entry] = state.entries[start : start + _BATCH_ENTRIES]
        commit = min(hard_state.commit, batch[-1].index)
        yield Write(hard_state._replace(commit=commit), batch, None, [])
    yield Write(hard_state, [], None, [])


def require_empty(target: Target) -> None:
    """Raise BackupError if the member's directories contain any files, at any depth."""
    for directory in (target.data_dir, target.wal_dir):
        if directory is not None and probe.exists(directory):
            if not probe.is_dir(directory) or any(_files_in(directory)):
                raise BackupError(
                    f"{directory} exists and is not empty; choose another directory, or move it"
                    " aside"
                )


def _files_in(directory: Path) -> Iterator[str]:
    """Yield the names of all files under a directory, except those that hold no member data.

    Raises OSError for an unreadable directory, because it could contain a member's log.
    """
    for _, directories, files in os.walk(directory, onerror=_raise):
        yield from (name for name in files if name not in _FILES_WITHOUT_DATA)
        directories[:] = (name for name in directories if name not in _OF_NO_MEMBER)


def _raise(error: OSError) -> None:
    raise error


def _publish(staged: Path) -> None:
    """Durably move the staged files into place."""
    move_content(staged, staged.parent)
    retry_while_held(staged.rmdir)
    flush_directory(staged.parent.parent)


def move_content(source: Path, target: Path) -> None:
    """Move the contents of `source` into `target`, merging subdirectories with the same name."""
    for path in sorted(source.iterdir()):
        try:
            # Except on Windows, this also succeeds if the destination is an empty directory.
            rename(path, target / path.name)
        except OSError as error:
            if error.errno not in (errno.ENOTEMPTY, errno.EEXIST, errno.EBUSY):
                raise
            move_content(path, target / path.name)
            retry_while_held(path.rmdir)
    flush_directory(target)
