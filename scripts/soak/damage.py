"""Finds and damages data in the files of a stopped member."""

import random
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raft.codec import decode_batch
from raft.errors import CorruptRecord
from raft.storage.filesystem import DiskFiles
from raft.storage.segment import SegmentReader
from raft.storage.wal import list_segments


class Place(NamedTuple):
    """A range of bytes in a file, with one kind of data."""

    kind: str
    path: Path
    start: int
    stop: int


def places(data_dir: Path) -> list[Place]:
    """Return all data in the log and the snapshots of a member."""
    found: list[Place] = []
    for segment in list_segments(DiskFiles(), data_dir / "member" / "wal"):
        # An earlier fault can have damaged a file that the member no longer needs.
        with suppress(CorruptRecord):
            found += _of_segment(segment.path)
    for path in snapshots(data_dir):
        size = path.stat().st_size
        found.append(Place("snapshot", path, 8, size - 8))
        found.append(Place("snapshot's end", path, size - 8, size))
    return found


def _of_segment(path: Path) -> list[Place]:
    data = path.read_bytes()
    reader = SegmentReader(data, str(path))
    # Without the zeros at the end, which are not checked.
    found = [Place("head", path, 0, len(data[: reader.end].rstrip(b"\0")))]
    for payload in reader.read():
        batch = decode_batch(payload)
        kind = "entries" if batch.entries else "hard state"
        if batch.snapshot is not None:
            kind = "snapshot marker"
        # A record begins with a head of 16 bytes.
        found.append(Place(kind, path, reader.end, reader.end + 16 + len(payload)))
    if len(found) > 1:
        found[-1] = found[-1]._replace(kind="last record")
    return found


def snapshots(data_dir: Path) -> list[Path]:
    """Return the snapshots, oldest first."""
    return sorted((data_dir / "member" / "snap").glob("*.snap"))


def segments(data_dir: Path) -> list[Path]:
    """Return the log files, oldest first."""
    return [segment.path for segment in list_segments(DiskFiles(), data_dir / "member" / "wal")]


def flip_bit(place: Place, rng: random.Random) -> int:
    """Flip a random bit, and return its offset in the file."""
    offset = rng.randrange(place.start, place.stop)
    with place.path.open("r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ 1 << rng.randrange(8)]))
    return offset


def truncate(path: Path, rng: random.Random) -> int:
    """Truncate a file at a random offset, and return the offset."""
    size = rng.randrange(path.stat().st_size)
    with path.open("r+b") as file:
        file.truncate(size)
    return size
