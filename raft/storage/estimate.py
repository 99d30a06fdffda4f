"""Estimates how much a restart must read, before it commits any memory to that."""

from itertools import pairwise
from typing import NamedTuple

from raft.storage.disk import StorageConfig
from raft.storage.filesystem import DiskFiles
from raft.storage.snapshots import Snapshots
from raft.storage.wal import list_segments, load


class StorageEstimate(NamedTuple):
    """The size of a server's newest snapshot, and roughly that of the log after it."""

    snapshot_bytes: int
    entries: int
    # The size of these entries on disk
    log_bytes: int


def estimate_storage(config: StorageConfig, *, reads_last_file: bool) -> StorageEstimate:
    """Estimate what `DiskStorage.open` would recover, from the names and sizes of the files.

    Only its content tells how full the last log file is, so it is left out unless
    `reads_last_file` is set. Raises RaftError or OSError.
    """
    files = DiskFiles()
    snapshot_index = snapshot_bytes = entries = log_bytes = 0
    for path in Snapshots(files, config.snapshot_path).list_files()[:1]:
        snapshot_index = int(path.stem.rpartition("-")[2], 16)
        snapshot_bytes = path.stat().st_size
    segments = list_segments(files, config.wal_path)
    for segment, following in pairwise(segments):
        count = following.base_index - segment.base_index
        needed = following.base_index - max(segment.base_index, snapshot_index)
        if needed > 0:
            entries += needed
            log_bytes += segment.path.stat().st_size * needed // count
    if reads_last_file and segments:
        image, reader = load(files, segments[-1:], snapshot_index)
        if needed := sum(entry.index > snapshot_index for entry in image.entries):
            entries += needed
            log_bytes += reader.end * needed // len(image.entries)
    return StorageEstimate(snapshot_bytes, entries, log_bytes)
