"""Read-only support for format 1, in which entries and snapshots have no cluster time.

Apart from that and the version in the magic bytes, the files are identical to format 2, so this
module reuses the normal readers and substitutes 0 for the missing time.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raft.codec import Batch, DecodeError, decode_batch, decode_meta, pack, unpack
from raft.errors import CorruptRecord
from raft.interfaces import Recovered
from raft.storage.disk import StorageConfig
from raft.storage.filesystem import DiskFiles
from raft.storage.recovery import recover
from raft.storage.segment import MAGIC as LOG_MAGIC
from raft.storage.snapshots import MAGIC as SNAPSHOT_MAGIC
from raft.storage.snapshots import Snapshots, read_frames
from raft.storage.wal import list_segments, load
from raft.types import SnapshotMeta

_LOG_MAGIC: Final = LOG_MAGIC[:-1] + b"\1"
_SNAPSHOT_MAGIC: Final = SNAPSHOT_MAGIC[:-1] + b"\1"


def read_storage_1(config: StorageConfig) -> tuple[Recovered, Iterator[bytes]] | None:
    """Read a directory in format 1, and return the server's state and its snapshot's chunks.

    Returns None for any other format. Raises CorruptRecord or Unrecoverable if the files are
    corrupt or inconsistent, and OSError if I/O fails.
    """
    files = _Files()
    segments = list_segments(files, config.wal_path)
    if not segments or not any(_begins_with(segment.path, _LOG_MAGIC) for segment in segments):
        return None
    snapshot, chunks = _newest_snapshot(files, config)
    index = snapshot.index if snapshot is not None else 0
    image, reader = load(files, segments, index, _decode_batch)
    reader.find_torn()
    return recover(image, snapshot, reader.head.metadata)[0], chunks


def read_snapshot_1(path: Path) -> tuple[SnapshotMeta, Iterator[bytes]] | None:
    """Read a snapshot file in format 1, and return its metadata and chunks.

    Returns None for any other format. Both the call and the iterator can raise CorruptRecord or
    OSError.
    """
    if not _begins_with(path, _SNAPSHOT_MAGIC):
        return None
    frames = read_frames(path.open("rb"), str(path), _SNAPSHOT_MAGIC)
    try:
        return decode_meta(pack(_with_time(unpack(next(frames, b""))))), frames
    except DecodeError as error:
        raise CorruptRecord(str(path), len(_SNAPSHOT_MAGIC), str(error)) from error


class _Files(DiskFiles):
    """Presents log files as format 2 by replacing the magic bytes, which no checksum covers."""

    def read(self, path: Path) -> bytes:
        data = super().read(path)
        is_known = data.startswith(_LOG_MAGIC)
        return LOG_MAGIC + data[len(LOG_MAGIC) :] if is_known else data


def _newest_snapshot(
    files: DiskFiles, config: StorageConfig
) -> tuple[SnapshotMeta | None, Iterator[bytes]]:
    for path in Snapshots(files, config.snapshot_path).list_files():
        try:
            if (found := read_snapshot_1(path)) is not None:
                for _ in found[1]:
                    pass
                return read_snapshot_1(path) or found
        except CorruptRecord:
            pass  # An older snapshot will do, provided that the log reaches back to it.
    return None, iter(())


def _decode_batch(data: memoryview) -> Batch:
    match unpack(data):
        case (snapshot, tuple(entries), hard_state):
            timed = [_with_time(entry) for entry in entries]
            meta = None if snapshot is None else _with_time(snapshot)
            return decode_batch(pack((meta, timed, hard_state)))
        case _:
            raise DecodeError("invalid batch: expected an array of 3 fields")


def _with_time(row: object) -> tuple[object, ...]:
    if not isinstance(row, tuple):
        raise DecodeError("invalid entry or snapshot metadata: expected an array")
    return (*row, 0)


def _begins_with(path: Path, magic: bytes) -> bool:
    with path.open("rb") as file:
        return file.read(len(magic)) == magic
