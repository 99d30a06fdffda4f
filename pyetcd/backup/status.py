"""Summarizes a pyetcd or etcd snapshot, as `etcdutl` does."""

from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from zlib import crc32

from crc32c import crc32c

from pyetcd.backup.errors import BackupError
from pyetcd.backup.etcd.files import ignore, is_snapshot_file, open_snapshot_file
from pyetcd.backup.reading import Progress, read, unreadable
from pyetcd.base.bbolt import Database
from pyetcd.v3.machine.database import key_of_row, read_compact_revision, read_storage_version


@dataclass(frozen=True, slots=True)
class Status:
    # The hash that `etcdutl` prints for an etcd snapshot, or the CRC-32 of a pyetcd file
    hash: int
    # The v3 revision
    revision: int
    # The number of live keys
    keys: int
    size_bytes: int
    # etcd's storage version, or "" before etcd 3.6
    version: str = ""


@dataclass(frozen=True, slots=True)
class HistoryHash:
    """The hash of all keys and their history, up to a revision."""

    hash: int
    revision: int
    # The revision of the last compaction, or -1 if there has been none
    compact_revision: int


def read_status(path: Path, progress: Progress = ignore) -> Status:
    """Verify and summarize a snapshot. Raises BackupError or OSError."""
    if is_snapshot_file(path):
        try:
            with open_snapshot_file(path, progress=progress) as database:
                return _status_of(database)
        except ValueError as error:
            raise unreadable(path, error) from None
    _, v2, v3 = read(path, progress=progress)
    data = path.read_bytes()
    count = v3.store.key_count + sum(node.value is not None for node in v2.store.nodes())
    return Status(crc32(data), v3.store.revision, count, len(data))


def _status_of(database: Database) -> Status:
    checksum = revision = 0
    keys: set[bytes] = set()
    for bucket in database.buckets():
        checksum = crc32c(bucket, checksum)
        for page in database.pages(bucket):
            # Checksumming a whole page at once is faster than doing it row by row.
            checksum = crc32c(b"".join(chain.from_iterable(page)), checksum)
            if bucket == b"key":
                revision = _revision_of(page[-1][0])
                for row, value in page:
                    key, is_deletion = key_of_row(row, value)
                    (keys.discard if is_deletion else keys.add)(key)
    return Status(checksum, revision, len(keys), database.size, read_storage_version(database))


def read_history_hash(path: Path, revision: int = 0, progress: Progress = ignore) -> HistoryHash:
    """Hash a snapshot's keys up to `revision` (0 for the latest), as `etcdutl hashkv` does.

    Raises BackupError or OSError.
    """
    if not is_snapshot_file(path):
        raise BackupError(
            f"{path} is not a snapshot of etcd 3; save one with etcdctl snapshot save"
        )
    try:
        with open_snapshot_file(path, progress=progress) as database:
            return _hash_of(database, revision)
    except ValueError as error:
        raise unreadable(path, error) from None


def _hash_of(database: Database, revision: int) -> HistoryHash:
    compacted = read_compact_revision(database)
    last = max(compacted, 1)
    # Maps each key to the row of its newest change, or to None if that change is a deletion.
    newest: dict[bytes, bytes | None] = {}
    for row, value in database.rows(b"key"):
        last = max(last, _revision_of(row))
        if last <= (revision or last):
            key, is_deletion = key_of_row(row, value)
            newest[key] = None if is_deletion else row
    if revision and not compacted <= revision <= last:
        raise BackupError(f"--rev must be a revision from {max(compacted, 1)} to {last}")
    revision = revision or last
    kept = {row for row in newest.values() if row is not None}
    checksum = crc32c(b"key")
    for row, value in database.rows(b"key"):
        changed = _revision_of(row)
        # Like etcd, skip compacted rows, so that deleting them later does not change the hash.
        is_compacted = changed <= compacted and kept and row not in kept
        is_last_deletion = changed == compacted and key_of_row(row, value)[1]
        if changed <= revision and not is_compacted and not is_last_deletion:
            checksum = crc32c(value, crc32c(row, checksum))
    return HistoryHash(checksum, revision, compacted)


def _revision_of(row: bytes) -> int:
    return int.from_bytes(row[:8], "big")
