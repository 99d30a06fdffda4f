"""The file that describes the log as of the newest snapshot.

It keeps the log's samples, and says whether the log on disk had reached the snapshot. Earlier
releases ignore the file, and may replace the log beside it. So it names its snapshot, and is used
only if the log has that snapshot's last entry. Without the file, a server merely detects less.
"""

import logging
from pathlib import Path

from raft.codec import DecodeError, decode_samples, pack, unpack
from raft.interfaces import Recovered
from raft.storage.checksum import crc32
from raft.storage.filesystem import TEMPORARY, Files
from raft.storage.recovery import Unrecoverable
from raft.types import Sample, SnapshotMeta

log = logging.getLogger(__name__)


def write_samples(
    files: Files, path: Path, meta: SnapshotMeta, samples: list[Sample], *, is_logged: bool
) -> None:
    """Replace the file with the samples up to a snapshot. Raises OSError.

    `is_logged` says whether the snapshot's last entry is durable in this server's log.
    """
    payload = pack((meta.index, meta.term, meta.time, is_logged, samples))
    temporary = path.with_suffix(TEMPORARY)
    if temporary in files.list_directory(path.parent):
        files.remove(temporary)
    descriptor = files.create(temporary)
    try:
        files.write(descriptor, crc32(payload).to_bytes(4, "little") + payload, 0)
        files.flush(descriptor)
    finally:
        files.close(descriptor)
    files.rename(temporary, path)
    files.flush_directory(path.parent)


def read_samples(
    files: Files, path: Path, recovered: Recovered, *, is_logged: bool
) -> list[Sample]:
    """Return the samples up to the recovered snapshot, or none if the file is for another log.

    Raises Unrecoverable if the snapshot's last entry was logged, but `is_logged` is false now.
    """
    snapshot = recovered.snapshot
    if snapshot is None or path not in files.list_directory(path.parent):
        return []
    try:
        last, was_logged, samples = _decode(files.read(path))
    except (OSError, DecodeError) as error:
        log.warning("ignoring %s, which the next snapshot replaces: %s", path, error)
        return []
    if last == (snapshot.index, snapshot.term, snapshot.time):
        if was_logged and not is_logged:
            raise Unrecoverable(
                f"the log once reached the snapshot at index {snapshot.index}, but now ends before"
                " it, so its newest file is missing or damaged; put that file back, or to continue"
                f" from the snapshot and lose all later writes, delete {path}"
            )
    # The file is written first, so after a crash it can be ahead of the snapshot.
    elif not any(last == (entry.index, entry.term, entry.time) for entry in recovered.entries):
        return []
    return [sample for sample in samples if sample.index <= snapshot.index]


def _decode(data: bytes) -> tuple[object, bool, list[Sample]]:
    row = unpack(data[4:]) if data[:4] == crc32(data[4:]).to_bytes(4, "little") else None
    if type(row) is not tuple or len(row) < 5:
        raise DecodeError("the file is damaged")
    return row[:3], row[3] is True, decode_samples(row[4])
