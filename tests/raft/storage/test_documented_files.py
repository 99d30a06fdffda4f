"""The examples in raft/storage/format.md are valid files."""

import re
from pathlib import Path

from raft.storage.filesystem import DiskFiles
from raft.storage.snapshots import verify
from raft.storage.wal import Wal
from raft.types import Configuration, HardState, SnapshotMeta
from tests.raft.storage.crash_files import UnflushedFiles


def documented(number: int) -> bytes:
    """Return the bytes of an example in raft/storage/format.md."""
    text = (Path(__file__).parents[3] / "raft/storage/format.md").read_text()
    dumps = re.findall(r"(?:^    [0-9a-f]{4}  [0-9a-f]{2} .*\n)+", text, re.MULTILINE)
    return b"".join(bytes.fromhex(line[10:57]) for line in dumps[number].splitlines())


def test_documented_example_log_is_readable(tmp_path: Path) -> None:
    head = documented(0)
    path = tmp_path / "0000000000000001-0000000000000001.wal"
    path.write_bytes(head + bytes(8192 - len(head)))
    wal, image, metadata = Wal.open(UnflushedFiles(), tmp_path, 0)
    wal.close()
    assert metadata == b"member 1"
    assert image.hard_state == HardState(1, 1, 1)
    assert [entry.data for entry in image.entries] == [b"", b"hello", b"world"]
    assert [entry.time for entry in image.entries] == [0, 5, 9]


def test_documented_example_snapshot_is_readable(tmp_path: Path) -> None:
    path = tmp_path / "0000000000000001-0000000000000002.snap"
    path.write_bytes(documented(1))
    assert verify(DiskFiles(), path) == SnapshotMeta(2, 1, Configuration(voters=(1,)), time=5)
