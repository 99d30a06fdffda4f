"""Bugs in the on-disk log and in snapshots."""

from pathlib import Path
from typing import Any

from raft.codec import Batch
from raft.consensus.follower import Follower
from raft.consensus.log import Log
from raft.errors import CorruptRecord
from raft.lab.mutants.mutant import FULL, RAFT, Patch, mutant, replaces
from raft.messages import Envelope, InstallSnapshot
from raft.storage import segment
from raft.storage.disk import DiskStorage
from raft.storage.filesystem import Files, NoRoom
from raft.storage.segment import SegmentReader
from raft.storage.snapshots import Snapshots
from raft.storage.wal import Wal
from raft.types import SnapshotMeta


@mutant(RAFT)
def write_the_log_without_flush(patch: Patch) -> None:
    """A log write completes only once the data is on disk."""
    _skip_flush(patch, Wal, "write_durably")


@mutant(RAFT)
def create_log_files_without_flush(patch: Patch) -> None:
    """The name of a new log file is on the disk before the file is used."""
    _skip_flush(patch, Wal, "flush_directory")


@mutant(RAFT)
def rename_snapshots_without_flush(patch: Patch) -> None:
    """A snapshot gets its name when its data is on the disk."""
    _skip_flush(patch, Snapshots, "flush")


@replaces(RAFT, Wal, "write")
def continue_after_a_failed_write(write: Any, wal: Wal, batch: Batch) -> None:
    """A failed write stops the server, because the contents of the disk are then unknown."""
    try:
        write(wal, batch)
    except NoRoom:
        raise
    except OSError:
        wal._is_unsure = False


@replaces(FULL, Log, "withdraw")
def take_refused_entries_for_written(_: Any, _log: Log, _first_index: int) -> None:
    """Entries that did not fit on a full disk do not count as written."""


@replaces(RAFT, DiskStorage, "begin_snapshot")
def purge_the_log_before_the_snapshot_is_durable(
    begin_snapshot: Any, disk: DiskStorage, meta: SnapshotMeta
) -> Any:
    """Log files are removed only when a durable snapshot replaces them."""
    disk._wal.purge(meta.index, 1)
    return begin_snapshot(disk, meta)


@replaces(RAFT, SegmentReader, "find_torn")
def discard_damaged_records(find_torn: Any, reader: SegmentReader) -> Any:
    """Recovery discards only a torn last write, and rejects any other corruption."""
    try:
        return find_torn(reader)
    except CorruptRecord:
        return reader.end, len(reader._data.rstrip(b"\0"))


@mutant(RAFT)
def ignore_checksums(patch: Patch) -> None:
    """A record counts only if its checksum is correct."""
    patch.setattr(segment, "crc32", lambda _data, _start=0: 0)


@replaces(RAFT, Follower, "step")
def restore_a_snapshot_without_its_configuration(
    step: Any, role: Follower, envelope: Envelope
) -> Any:
    """A snapshot replaces the configuration, too."""
    configuration = role.state.configuration
    transition = step(role, envelope)
    if isinstance(envelope.message, InstallSnapshot):
        role.state.configuration = configuration
    return transition


def _skip_flush(patch: Patch, user: type[Wal | Snapshots], operation: str) -> None:
    """Make the `Files` method named `operation` skip syncing when the class `user` calls it."""
    init = user.__init__

    class UnflushedFiles:
        def __init__(self, files: Files) -> None:
            self._files = files

        def __getattr__(self, name: str) -> Any:
            if name != operation:
                return getattr(self._files, name)
            return self._files.write if name == "write_durably" else lambda _: None

    def broken(self: Any, files: Files, directory: Path, *others: Any) -> None:
        init(self, UnflushedFiles(files), directory, *others)

    patch.setattr(user, "__init__", broken)
