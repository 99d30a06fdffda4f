"""Provides read-only inspection of a server's files, and a way to truncate a corrupt log.

If the server is running, inspect its files twice before reporting corruption, because the first
pass may see a partially written record.
"""

import signal
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path

from raft.errors import CorruptRecord
from raft.interfaces import Recovered
from raft.storage.disk import FORKED, LOCK, OUTDATED, StorageConfig, check_format, lock_directories
from raft.storage.filesystem import TEMPORARY, DiskFiles, is_locked
from raft.storage.recovery import Unrecoverable, recover
from raft.storage.sample_file import read_samples
from raft.storage.segment import decode_head
from raft.storage.snapshots import Snapshots, read_snapshot, verify
from raft.storage.wal import SPARE, Segment, list_segments, load
from raft.types import SnapshotMeta


@dataclass(slots=True)
class Inspection:
    """A report on a server's files, including any problems that keep the server from starting."""

    # Whether a process holds the lock on the data or log directory.
    in_use: bool = False
    segments: list[Segment] = field(default_factory=list)
    # The intact snapshots, newest first.
    snapshots: list[SnapshotMeta] = field(default_factory=list)
    # The errors found in corrupt snapshots.
    broken: list[CorruptRecord] = field(default_factory=list)
    # Temporary files left by a crash, which are removed at the next startup.
    unfinished: list[Path] = field(default_factory=list)
    # The file and byte range of a torn final record, which is discarded at the next startup.
    torn: tuple[Path, int, int] | None = None
    # Log corruption that prevents the server from starting.
    damage: CorruptRecord | None = None
    # An inconsistency between the log and the snapshot that prevents the server from starting.
    contradiction: Unrecoverable | None = None
    # The state that the server would start with, or None if it cannot be recovered.
    recovered: Recovered | None = None
    # The application metadata passed to `DiskStorage.create`, or empty if the log is unreadable.
    metadata: bytes = b""
    # Whether the log is known to lack acknowledged entries. If so, the server refuses to start.
    is_outdated: bool = False
    # Whether the cluster is known to have another history. If so, the server refuses to start.
    is_forked: bool = False


def inspect_storage(config: StorageConfig) -> Inspection:
    """Check all of a server's files without changing them.

    Raises UnknownFormat if they were written by another program or in another format version, and
    FileNotFoundError if a running server removes a file during the check.
    """
    files = DiskFiles()
    check_format(files, config)
    found = Inspection(in_use=is_in_use(config))
    found.unfinished = sorted(
        path
        for directory in (config.snapshot_path, config.wal_path)
        for path in files.list_directory(directory)
        # Skip the log's preallocated spare file, which is not left over from a crash.
        if path.suffix == TEMPORARY and path.name != SPARE
    )
    snapshots = Snapshots(files, config.snapshot_path)
    for path in snapshots.list_files():
        try:
            found.snapshots.append(verify(files, path))
        except CorruptRecord as error:
            found.broken.append(error)
    found.segments = list_segments(files, config.wal_path)
    if found.segments:
        _inspect_log(files, config, found)
        names = {path.name for path in files.list_directory(config.wal_path)}
        found.is_outdated, found.is_forked = OUTDATED in names, FORKED in names
    return found


def lock_storage(
    config: StorageConfig, *, any_format: bool = False
) -> AbstractContextManager[object]:
    """Lock the directories, so that no server can start.

    Set `any_format` to skip the format check for files known to have an old format. Raises
    RaftError if that check fails or the directories are in use, and OSError if I/O fails.
    """
    return lock_directories(DiskFiles(), config, any_format=any_format)


def is_in_use(config: StorageConfig) -> bool:
    """Return whether any process holds the lock on the directories."""
    return _is_locked(config.directory) or _is_locked(config.wal_path)


def is_locked_by_killed_process(config: StorageConfig) -> bool:
    """Return whether a killed process still holds the lock because its last write is in progress.

    Also returns True if the holder is alive but not visible because it runs in another container.
    """
    return any(
        _is_locked(directory) and not _is_owner_running(directory)
        for directory in (config.directory, config.wal_path)
    )


def read_newest_snapshot(config: StorageConfig, meta: SnapshotMeta) -> Iterator[bytes]:
    """Read a snapshot listed in `Inspection.snapshots`. Raises CorruptRecord or OSError."""
    return read_snapshot(Snapshots(DiskFiles(), config.snapshot_path).path(meta))[1]


def truncate_log(config: StorageConfig, damage: CorruptRecord, backup: Path) -> list[Path]:
    """Truncate the log just before the corruption. Call this inside `lock_storage`.

    The corrupt file and all later ones are first copied to `backup`, a new directory, and the
    copies are returned. Raises CorruptRecord if no log would be left, and OSError if I/O fails.
    """
    files = DiskFiles()
    segments = list_segments(files, config.wal_path)
    at = next(i for i, segment in enumerate(segments) if str(segment.path) == damage.path)
    begin, size = _extent(segments[at].path)
    keep = damage.offset >= begin
    if not keep and at == 0:
        raise damage
    backup.mkdir(mode=0o700, parents=True)
    copies = [backup / segment.path.name for segment in segments[at:]]
    for segment, copy in zip(segments[at:], copies, strict=True):
        _write(files, files.create(copy), files.read(segment.path), 0)
    files.flush_directory(backup)
    if config.samples_path in files.list_directory(config.samples_path.parent):
        # It would report the truncated log as incomplete.
        files.remove(config.samples_path)
        files.flush_directory(config.samples_path.parent)
    # Remove the newest file first, so that a crash cannot leave a gap in the file numbers. Any
    # files before a gap would be ignored at startup.
    for segment in reversed(segments[at + keep :]):
        files.remove(segment.path)
        files.flush_directory(config.wal_path)
    if keep:
        path = segments[at].path
        _write(files, files.open(path), bytes(size - damage.offset), damage.offset)
    return copies


def _inspect_log(files: DiskFiles, config: StorageConfig, found: Inspection) -> None:
    newest = found.snapshots[0] if found.snapshots else None
    try:
        image, reader = load(files, found.segments, newest.index if newest is not None else 0)
        torn = reader.find_torn()
    except CorruptRecord as error:
        found.damage = error
        return
    if torn is not None:
        found.torn = (Path(reader.path), *torn)
    found.metadata = reader.head.metadata
    try:
        recovered, replaced = recover(image, newest, reader.head.metadata)
        read_samples(files, config.samples_path, recovered, is_logged=not replaced)
        found.recovered = recovered
    except Unrecoverable as error:
        found.contradiction = error


def _is_locked(directory: Path) -> bool:
    return is_locked(directory / LOCK)


def _is_owner_running(directory: Path) -> bool:
    """Return whether the directory's lock is held by a live process that is visible from here."""
    if sys.platform != "linux":
        # Other kernels don't reveal who holds a lock, so assume that the holder is alive.
        return True
    try:
        inode = (directory / LOCK).stat().st_ino
        for line in Path("/proc/locks").read_text().splitlines():
            # For example "1: FLOCK ADVISORY WRITE 1234 08:01:131 0 EOF".
            _, kind, _, _, pid, file, *_ = line.split()
            if kind == "FLOCK" and file.endswith(f":{inode}"):
                status = Path(f"/proc/{pid}/status").read_text()
                fields = dict(field.split(":", 1) for field in status.splitlines())
                is_killed = int(fields["SigPnd"], 16) >> signal.SIGKILL - 1 & 1
                return not is_killed and "zombie" not in fields["State"]
    except OSError:
        pass  # There is no /proc, or the process has exited in the meantime.
    return False


def _extent(path: Path) -> tuple[int, int]:
    """Return the offset of the first record, and the expected size of the file.

    If the header is corrupt, the offset is past the end of the file.
    """
    data = path.read_bytes()
    try:
        head, begin = decode_head(data, str(path), any_size=True)
    except CorruptRecord:
        return len(data) + 1, len(data)
    return begin, head.file_bytes


def _write(files: DiskFiles, descriptor: int, data: bytes, offset: int) -> None:
    try:
        files.write(descriptor, data, offset)
        files.flush(descriptor)
    finally:
        files.close(descriptor)
