"""Opens, locks and writes a server's data directory.

    DIRECTORY/LOCK              locked by the process that uses the directory
    DIRECTORY/member/snap/      snapshots, see `raft.storage.snapshots`
    DIRECTORY/member/wal/       the log, see `raft.storage.wal`; it has a LOCK too
    DIRECTORY/member/wal/OUTDATED   exists if the log is known to lack acknowledged entries
    DIRECTORY/member/wal/FORKED     exists if the cluster is known to have another history
    DIRECTORY/member/samples        see `raft.storage.sample_file`

The log may be in a separate directory. All `DiskStorage` methods block. `write_blocking`,
`make_room` and `check_location` must be called from a single thread; the rest work from any thread.

When the disk fills up, old files are removed even if `StorageConfig` says to retain them.
"""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from threading import Lock
from typing import Final

from raft.codec import Batch
from raft.errors import (
    DirectoryOutdated,
    EtcdLog,
    HistoryForked,
    RaftError,
    UnknownFormat,
    UnrecognizedLog,
    describe_format,
)
from raft.interfaces import Recovered, Write
from raft.membership import ADD_VOTER, Change, ConfigChange, encode_change
from raft.storage.filesystem import TEMPORARY, DiskFiles, Files, NoRoom
from raft.storage.location import Location
from raft.storage.recovery import recover
from raft.storage.sample_file import read_samples, write_samples
from raft.storage.segment import MAGIC
from raft.storage.snapshots import MAGIC as SNAPSHOT_MAGIC
from raft.storage.snapshots import SnapshotReceiver, Snapshots, SnapshotWriter
from raft.storage.wal import SEGMENT_BYTES, Wal, list_segments
from raft.types import CONFIG, Entry, HardState, Sample, SnapshotMeta

LOCK: Final = "LOCK"
# The file that marks a log as outdated. It is empty so that it can be created on a full disk.
OUTDATED: Final = "OUTDATED"
# The file that marks a log whose committed entries the cluster contradicts. It is empty too.
FORKED: Final = "FORKED"
# Every etcd log file has these bytes at offset 8: the type and checksum of its first record.
_ETCD: Final = b"\x08\x04\x10"


class DirectoryInUse(RaftError):
    """Another process has locked the directory."""


class DirectoryNotNew(RaftError):
    """The directory for a new server already contains a server's files."""


@dataclass(slots=True)
class StorageConfig:
    """A server's directories, and how many old files it retains."""

    directory: Path
    # The directory where the log is stored. Defaults to `member/wal` under `directory`.
    wal_directory: Path | None = None
    # How many log files and snapshots to keep. Older files are removed once a restart no longer
    # needs them. 0 keeps all files.
    max_wals: int = 5
    max_snapshots: int = 5
    # The size of a log file.
    segment_bytes: int = SEGMENT_BYTES
    # The limit on the total size of the old snapshots that are kept, or 0 for no limit.
    max_old_snapshot_bytes: int = 0

    def make_absolute(self) -> None:
        """Make the paths absolute, so that changing the working directory does not affect them."""
        self.directory = self.directory.absolute()
        if self.wal_directory is not None:
            self.wal_directory = self.wal_directory.absolute()

    @property
    def wal_path(self) -> Path:
        """The directory where the log is stored."""
        return self.wal_directory or self.directory / "member" / "wal"

    @property
    def snapshot_path(self) -> Path:
        """The directory where snapshots are stored."""
        return self.directory / "member" / "snap"

    @property
    def lock_path(self) -> Path:
        """The file that locks the directory. It stays when the server stops."""
        return self.directory / LOCK

    @property
    def wal_lock_path(self) -> Path:
        """The file that locks the log's directory. It stays too."""
        return self.wal_path / LOCK

    @property
    def samples_path(self) -> Path:
        """The file with the samples of the compacted entries."""
        return self.directory / "member" / "samples"


class DiskStorage:
    """The log and the snapshots of a running server."""

    def __init__(
        self,
        config: StorageConfig,
        locks: ExitStack,
        wal: Wal,
        snapshots: Snapshots,
        newest: SnapshotMeta | None = None,
        files: Files | None = None,
    ) -> None:
        """Use `create` or `open` instead of calling this directly."""
        self._files = files
        self._config = config
        self._locks = locks
        self._snapshots = snapshots
        self._wal = wal
        # The newest durable snapshot. The files that it supersedes can be removed.
        self._newest = newest
        self._removing = Lock()
        snapshots.on_full = self._remove_old_files
        self._location: Location | None = None
        if isinstance(files, DiskFiles):
            self._location = Location(config.wal_path, config.snapshot_path)
            locks.callback(self._location.close)

    @staticmethod
    def exists(config: StorageConfig, files: Files | None = None) -> bool:
        """Return whether `create` has completed for these directories."""
        return bool(list_segments(files or DiskFiles(), config.wal_path))

    @classmethod
    def create(
        cls, config: StorageConfig, metadata: bytes, files: Files | None = None
    ) -> DiskStorage:
        """Create the files for a new server. This is atomic with respect to crashes.

        Raises DirectoryInUse if the directories are locked, DirectoryNotNew if they already contain
        a server's files, and OSError if I/O fails.
        """
        files = files or DiskFiles()
        _check_new(files, config)
        for path in (config.directory, config.wal_path):
            _make_directories(files, path)
        with lock_directories(files, config) as locks:
            # Check again under the lock, in case another process got there first.
            _check_new(files, config)
            # The snapshots' directory comes last, so that it proves that both locks were created.
            files.flush_directory(config.wal_path)
            _make_directories(files, config.snapshot_path)
            snapshots = Snapshots(files, config.snapshot_path)
            _remove_incomplete(files, config)
            cls.clear_outdated(config, files)
            wal = Wal.create(files, config.wal_path, metadata, config.segment_bytes)
            return cls(config, locks.pop_all(), wal, snapshots, None, files)

    @classmethod
    def open(
        cls, config: StorageConfig, files: Files | None = None, *, allow_outdated: bool = False
    ) -> tuple[DiskStorage, Recovered]:
        """Open an existing server's storage, and return it along with the recovered state.

        Raises DirectoryInUse if it is locked, and OSError if I/O fails. If the files are unusable,
        raises UnknownFormat, HistoryForked, DirectoryOutdated, CorruptRecord or Unrecoverable. Pass
        `allow_outdated` only to seed a new cluster, and call `clear_outdated` once that is done.
        """
        files = files or DiskFiles()
        with lock_directories(files, config) as locks:
            if not allow_outdated and _is_marked(files, config, FORKED):
                raise HistoryForked(
                    f"an earlier run found that the cluster has another history than"
                    f" {config.directory}, and recorded that in {config.wal_path / FORKED}. Keep"
                    " this directory: it may hold the only copy of acknowledged writes"
                )
            if not allow_outdated and _is_marked(files, config, OUTDATED):
                raise DirectoryOutdated(
                    f"{config.directory} is an old copy that lacks acknowledged entries, so it must"
                    " not vote again; replace it as if its disk were lost"
                )
            _make_directories(files, config.snapshot_path)
            snapshots = Snapshots(files, config.snapshot_path)
            _remove_incomplete(files, config)
            snapshot = snapshots.find_newest()
            # The previous process may have renamed a snapshot without syncing the directory.
            files.flush_directory(config.snapshot_path)
            wal, image, metadata = Wal.open(
                files,
                config.wal_path,
                snapshot.index if snapshot is not None else 0,
                config.segment_bytes,
            )
            try:
                recovered, replaced = recover(image, snapshot, metadata)
                recovered.samples = read_samples(
                    files, config.samples_path, recovered, is_logged=not replaced
                )
                if replaced:
                    wal.write(Batch(snapshot, [], recovered.hard_state))
            except BaseException:
                wal.close()
                raise
            return cls(config, locks.pop_all(), wal, snapshots, snapshot, files), recovered

    @staticmethod
    def mark_outdated(config: StorageConfig, files: Files | None = None) -> None:
        """Make `open` refuse this log from now on. Raises OSError."""
        _mark(files or DiskFiles(), config, OUTDATED)

    @staticmethod
    def clear_outdated(config: StorageConfig, files: Files | None = None) -> bool:
        """Undo `mark_outdated` and `record_fork`, so that this log can seed a new cluster.

        Returns whether the log was marked. Raises OSError.
        """
        files = files or DiskFiles()
        marks = [mark for mark in (OUTDATED, FORKED) if _is_marked(files, config, mark)]
        for mark in marks:
            files.remove(config.wal_path / mark)
            files.flush_directory(config.wal_path)
        return bool(marks)

    @staticmethod
    def is_forked(config: StorageConfig, files: Files | None = None) -> bool:
        """Return whether `record_fork` has marked the log. Raises OSError."""
        return _is_marked(files or DiskFiles(), config, FORKED)

    @property
    def is_outdated(self) -> bool:
        """Whether the log is marked as outdated. Raises OSError."""
        return _is_marked(self._files or DiskFiles(), self._config, OUTDATED)

    @property
    def wal_path(self) -> Path:
        """The directory where the log is stored."""
        return self._config.wal_path

    @property
    def snapshot_path(self) -> Path:
        """The directory where snapshots are stored."""
        return self._config.snapshot_path

    def write_blocking(self, write: Write) -> None:
        """Make `write` durable.

        Raises NoRoom if the disk is full, in which case the write can be retried later. After any
        other OSError, the log rejects all further writes.
        """
        batch = Batch(write.snapshot, write.entries, write.hard_state)
        try:
            self._wal.write(batch)
        except NoRoom:
            self._remove_old_files()
            self._wal.write(batch)

    @property
    def has_location(self) -> bool:
        """Whether the files are on a real disk, where other programs can delete or move them."""
        return self._location is not None

    def check_location(self) -> None:
        """Raise DirectoryLost if the files were deleted, moved or replaced. May raise OSError."""
        if self._location is not None:
            self._location.check(*self._wal.open_segment)

    def record_log_lost(self) -> None:
        """Mark this log as outdated, so that `open` refuses it from now on. Raises OSError."""
        self.mark_outdated(self._config, self._files)

    def record_fork(self) -> None:
        """Mark this log as another history than the cluster's, which `open` then refuses.

        Raises OSError.
        """
        _mark(self._files or DiskFiles(), self._config, FORKED)

    def save_samples(self, meta: SnapshotMeta, samples: list[Sample], *, is_logged: bool) -> None:
        """Describe the log as of a snapshot; see `raft.storage.sample_file`. Raises OSError."""
        files, path = self._files or DiskFiles(), self._config.samples_path
        write_samples(files, path, meta, samples, is_logged=is_logged)

    @property
    def wants_room(self) -> bool:
        """Whether `make_room` should be called now."""
        return self._wal.wants_room

    @property
    def is_short(self) -> bool:
        """Whether the disk is too full for new entries. Stays true until `make_room` succeeds."""
        return self._wal.is_short

    def make_room(self) -> bool:
        """Reserve disk space for the next log file.

        Returns False if the disk is too full for new entries. Raises OSError if the disk fails.
        """
        has_room = self._wal.make_room()
        if self._wal.wants_room:
            self._remove_old_files()
            has_room = self._wal.make_room()
        return has_room

    def begin_snapshot(self, meta: SnapshotMeta) -> SnapshotWriter:
        """Start writing a snapshot of this server's state. Raises OSError."""
        return self._snapshots.begin(meta)

    def read_snapshot(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Return the chunks of a snapshot. Raises CorruptRecord or OSError."""
        return self._snapshots.read(meta)

    def open_snapshot(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Return the contents of a snapshot file, to send to another server. Raises OSError."""
        return self._snapshots.open_raw(meta)

    def receive_snapshot(self, meta: SnapshotMeta) -> SnapshotReceiver:
        """Start receiving a snapshot from another server. Raises OSError."""
        return self._snapshots.receive(meta)

    def release(self, meta: SnapshotMeta) -> None:
        """Remove old files that are not needed to restart from the durable snapshot `meta`.

        This is safe to call while another thread writes to the log. Raises OSError if I/O fails.
        """
        with self._removing:
            self._newest = meta
            self._remove(meta, self._config.max_wals, self._config.max_snapshots)

    def close(self) -> None:
        """Close the files and unlock the directories. A second call does nothing."""
        self._wal.close()
        self._locks.close()

    def _remove_old_files(self) -> None:
        """Free space on a full disk by removing all files that are not needed for a restart."""
        with self._removing:
            if self._newest is not None:
                self._remove(
                    self._newest, min(self._config.max_wals, 1), min(self._config.max_snapshots, 1)
                )

    def _remove(self, newest: SnapshotMeta, max_wals: int, max_snapshots: int) -> None:
        if max_wals:
            self._wal.purge(newest.index, max_wals)
        if max_snapshots:
            self._snapshots.purge(newest, max_snapshots, self._config.max_old_snapshot_bytes)


def bootstrap(disk: DiskStorage, voters: Iterable[int], context: bytes = b"") -> Recovered:
    """Write a new cluster's first entry, which lists the voters, and return the initial state.

    The entry is committed without a leader, so it must be the same on all servers.
    """
    change = ConfigChange(tuple(Change(ADD_VOTER, voter) for voter in voters), context)
    entries = [Entry(1, 1, CONFIG, encode_change(change))]
    hard_state = HardState(term=1, vote=0, commit=1)
    disk.write_blocking(Write(hard_state, entries, None, []))
    return Recovered(hard_state=hard_state, entries=entries)


def lock_directories(files: Files, config: StorageConfig, *, any_format: bool = False) -> ExitStack:
    """Lock the directories until the returned stack is closed or the process exits.

    Raises DirectoryInUse if they are already locked, and OSError if I/O fails. Unless `any_format`
    is true, also raises UnknownFormat if the files are in an unsupported format.
    """
    if not any_format:
        check_format(files, config)
    with ExitStack() as locks:
        _lock(files, config.directory, locks)
        # Lock the log directory too, in case two servers are configured to share it by mistake.
        if not files.is_same(config.wal_path, config.directory):
            _lock(files, config.wal_path, locks)
        return locks.pop_all()


def _lock(files: Files, directory: Path, locks: ExitStack) -> None:
    try:
        locks.callback(files.close, files.lock(directory / LOCK))
    except BlockingIOError:
        raise DirectoryInUse(f"{directory} is in use by another process") from None


def check_format(files: Files, config: StorageConfig) -> None:
    """Raise UnknownFormat if the log was written by another program or format version.

    Call this before modifying anything, because etcd's files cannot be told from ours by name.
    """
    heads: list[bytes] = []
    for path in files.list_directory(config.wal_path):
        if path.suffix == ".wal":
            with files.open_for_reading(path) as file:
                heads.append(file.read(16))
    magics = [head[: len(MAGIC)] for head in heads]
    if MAGIC in magics or not any(magics):
        # The log is empty or has a file in the current format. Any log file with other magic bytes
        # is therefore corrupt, which will be reported when that file is read.
        _check_snapshots(files, config)
    elif any(head[8:11] == _ETCD for head in heads):
        raise EtcdLog(f"{config.wal_path} holds the log of etcd, which has a different format")
    else:
        # Prefer magic bytes from another version of this program, which give a more helpful error.
        magic = max(magics, key=lambda magic: magic[:-1] == MAGIC[:-1])
        error = UnknownFormat if magic[:-1] == MAGIC[:-1] else UnrecognizedLog
        raise error(f"the log in {config.wal_path} {describe_format(magic, MAGIC)}")


def _check_snapshots(files: Files, config: StorageConfig) -> None:
    """Raise UnknownFormat if a snapshot has another format version or was renamed by etcd.

    If etcd 2 is started on this directory, it appends ".broken" to the snapshots it cannot read.
    """
    for path in files.list_directory(config.snapshot_path):
        if path.name.endswith(".snap.broken"):
            raise UnknownFormat(
                f"etcd was started with {config.directory} and has renamed snapshots of this"
                f" program: remove .broken from names like {path}"
            )
        if path.suffix == ".snap" and not files.is_directory(path):
            with files.open_for_reading(path) as file:
                magic = file.read(len(SNAPSHOT_MAGIC))
            if magic != SNAPSHOT_MAGIC and magic[:-1] == SNAPSHOT_MAGIC[:-1]:
                raise UnknownFormat(f"{path} {describe_format(magic, SNAPSHOT_MAGIC)}")


def _is_marked(files: Files, config: StorageConfig, mark: str) -> bool:
    return config.wal_path / mark in files.list_directory(config.wal_path)


def _mark(files: Files, config: StorageConfig, mark: str) -> None:
    if not _is_marked(files, config, mark):
        files.close(files.create(config.wal_path / mark))
    files.flush_directory(config.wal_path)


def _check_new(files: Files, config: StorageConfig) -> None:
    """Raise DirectoryNotNew if a server has already used the directories."""
    has_log = bool(list_segments(files, config.wal_path))
    has_snapshots = any(
        path.suffix != TEMPORARY and not files.is_directory(path)
        for path in files.list_directory(config.snapshot_path)
    )
    if has_log or has_snapshots:
        raise DirectoryNotNew(
            f"{config.directory} already contains a server's data; its log "
            f"{'is in' if has_log else 'is missing from'} {config.wal_path}"
        )


def _make_directories(files: Files, path: Path) -> None:
    """Create a directory and its missing parents durably."""
    if not files.is_directory(path):
        _make_directories(files, path.parent)
        try:
            files.make_directory(path)
        except FileExistsError:
            # Members that start together can share a parent directory.
            if not files.is_directory(path):
                raise
    elif not files.may_be_new(path):
        return
    # Sync the parent even if `path` already existed, in case its creator was killed before syncing.
    files.flush_directory(path.parent)


def _remove_incomplete(files: Files, config: StorageConfig) -> None:
    for directory in (config.snapshot_path, config.wal_path):
        for path in sorted(files.list_directory(directory)):
            if path.suffix == TEMPORARY:
                files.remove(path)
