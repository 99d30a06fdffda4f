"""Creates entries, and loads a write-ahead log with small segments."""

from pathlib import Path

from raft.storage.recovery import LogImage
from raft.storage.wal import Wal
from raft.types import NORMAL, Entry
from tests.raft.storage.crash_files import UnflushedFiles

SEGMENT = 8192


def entries(first: int, count: int, size: int = 30, term: int = 1) -> list[Entry]:
    return [Entry(i, term, NORMAL, b"\xab" * size) for i in range(first, first + count)]


def load(directory: Path, snapshot_index: int = 0) -> LogImage:
    wal, image, metadata = Wal.open(UnflushedFiles(), directory, snapshot_index, SEGMENT)
    wal.close()
    assert metadata == b"me"
    return image
