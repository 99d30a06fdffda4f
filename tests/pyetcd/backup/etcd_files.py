"""Writes the files of an etcd member."""

import json
from collections.abc import Iterable
from pathlib import Path

from crc32c import crc32c

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.storage import (
    LogEntry,
    LogRecord,
    Snapshot,
    SnapshotFile,
    SnapshotMetadata,
)
from pyetcd.server.cluster.membership import Membership
from pyetcd.v3.machine.database import DatabaseFile
from pyetcd.v3.machine.users import V3Auth
from pyetcd.v3.store import Store

METADATA, ENTRY, CHECKSUM = 1, 2, 4
PERMANENT = "0001-01-01T00:00:00Z"


def log_file(records: Iterable[tuple[int, bytes]], checksum: int = 0) -> bytes:
    """Return a file of the log; `checksum` is that of the file before it."""
    file = b""
    for kind, data in [(CHECKSUM, b""), *records]:
        checksum = crc32c(data, checksum)
        record = LogRecord(kind, checksum, data).encode()
        padding = -len(record) % 8
        head = len(record) | (0x80 | padding) << 56 if padding else len(record)
        file += head.to_bytes(8, "little") + record + bytes(padding)
    return file + bytes(4096)


def entries(*requests: Message | bytes, first: int = 1) -> list[tuple[int, bytes]]:
    """Return the records of log entries with these requests."""
    return [
        (
            ENTRY,
            LogEntry(
                0, 3, index, request if isinstance(request, bytes) else request.encode()
            ).encode(),
        )
        for index, request in enumerate(requests, start=first)
    ]


def write_log(data_dir: Path, records: Iterable[tuple[int, bytes]]) -> Path:
    path = data_dir / "member" / "wal" / f"{0:016x}-{0:016x}.wal"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)  # Overwriting a file would make ext4 flush it.
    path.write_bytes(log_file(records))
    return path


def write_database(data_dir: Path, store: Store, raft_index: int, cluster=None) -> None:
    file = DatabaseFile(store.freeze(), V3Auth(), cluster or Membership(1), raft_index, 1)
    for _ in file.prepare():
        pass
    path = data_dir / "member" / "snap" / "db"
    path.parent.mkdir(parents=True)
    path.write_bytes(b"".join(file.chunks()))


def digests(directory: Path) -> dict[str, int]:
    """Return the checksum of each file below a directory, by relative path."""
    files = filter(Path.is_file, directory.rglob("*"))
    return {str(path.relative_to(directory)): crc32c(path.read_bytes()) for path in files}


def node(value: str | None = None, index: int = 1, expires: str = PERMANENT, **children) -> dict:
    """Return a node of the v2 store; a directory if there is no value."""
    return {
        "CreatedIndex": index,
        "ModifiedIndex": index,
        "ExpireTime": expires,
        "Value": value or "",
        "Children": None if value is not None else children,
    }


def write_v2_snapshot(data_dir: Path, raft_index: int, index: int, **roots: dict) -> Path:
    """Save a v2 store, whose root has a directory for keys, `_1`, and others."""
    children = {name.removeprefix("_"): root for name, root in roots.items()}
    store = json.dumps({"CurrentIndex": index, "Root": node(**children)}).encode()
    data = Snapshot(store, SnapshotMetadata(raft_index, 3)).encode()
    path = data_dir / "member" / "snap" / f"{3:016x}-{raft_index:016x}.snap"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(SnapshotFile(crc32c(data), data).encode())
    return path
