"""Saves the result of a list of commands as each kind of source that a restore accepts."""

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from types import SimpleNamespace

import raft
from pyetcd.backup.archive import changes
from pyetcd.backup.archive.catalog import Name
from pyetcd.backup.archive.full_backup import capture_backup, summarize
from pyetcd.backup.creating import write_files
from pyetcd.backup.reading import NoObserver, apply_entry
from pyetcd.server.apply import Applier
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.commands import Command, encode
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.database import DatabaseFile
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.services.snapshot import capture, with_digest
from tests.pyetcd.backup.etcd_files import write_log
from tests.pyetcd.backup.sample_member import IDENTITY, ME, NOW, log

Log = Sequence[raft.Entry]


def log_of(commands: Iterable[Command]) -> list[raft.Entry]:
    """Return the log of a single member that has committed these commands."""
    numbered = enumerate(commands, start=2)
    return log()[:1] + [raft.Entry(n, 1, raft.NORMAL, encode(0, one), NOW) for n, one in numbered]


def state_after(entries: Log) -> Applier:
    applier = Applier([V2State(), V3State()], Membership(IDENTITY.cluster_id), NoObserver())
    for entry in entries:
        apply_entry(applier, entry)
    return applier


def _server(entries: Log) -> tuple[SimpleNamespace, V3State]:
    applier = state_after(entries)
    fields = {"cluster": applier.cluster, "raft_index": applier.raft_index, "term": 1}
    return SimpleNamespace(applier=applier, **fields), applier.states[1]


def _write(path: Path, file: DatabaseFile) -> Path:
    list(file.prepare())
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"".join(with_digest(file.chunks())))
    return path


def _meta(entries: Log) -> raft.SnapshotMeta:
    return raft.SnapshotMeta(len(entries), 1, raft.Configuration((ME.id,)), entries[-1].time)


def snapshot_file(path: Path, entries: Log, *, has_v2: bool = True) -> Path:
    server, v3 = _server(entries)
    return _write(path, capture(server, v3.store.freeze(), v3.auth, has_v2=has_v2))


def etcd_snapshot_file(path: Path, entries: Log) -> Path:
    return snapshot_file(path, entries, has_v2=False)


def etcd_data_dir(path: Path, entries: Log) -> Path:
    etcd_snapshot_file(path / "member" / "snap" / "db", entries)
    write_log(path, [])
    return path


def raft_snapshot_file(path: Path, entries: Log) -> Path:
    path.write_bytes(b"".join(raft.encode_snapshot(_meta(entries), state_after(entries).capture())))
    return path


def data_dir(path: Path, entries: Log) -> Path:
    """The first half of the entries is in a snapshot."""
    saved = entries[: (len(entries) + 1) // 2]
    hard_state = raft.HardState(1, 0, len(entries))
    state = raft.Recovered(IDENTITY.encode(), hard_state, _meta(saved), [*entries[len(saved) :]])
    write_files(raft.StorageConfig(path), state, state_after(saved).capture())
    return path


def full_backup(path: Path, entries: Log) -> Path:
    server, v3 = _server(entries)
    summary = summarize(server, v3, 0, has_changes=True)
    name = Name.create(10**9, IDENTITY.cluster_id, ME.name)
    return _write(path / name.file, capture_backup(server, v3, v3.store.freeze(), summary))


def backup_location(path: Path, entries: Log) -> Path:
    """The second half of the entries is in a change file."""
    saved = entries[: (len(entries) + 1) // 2]
    folder = path / Name.of_file(full_backup(path, saved).name).folder
    if rest := [*entries[len(saved) :]]:
        content = changes.Changes(changes.Position(len(saved), saved[-1].time), 1e9, rest)
        folder.mkdir(parents=True)
        (folder / changes.file_name(rest)).write_bytes(b"".join(changes.encode(content)))
    return path


SOURCES: list[Callable[[Path, Log], Path]] = [
    snapshot_file,
    etcd_snapshot_file,
    etcd_data_dir,
    raft_snapshot_file,
    data_dir,
    full_backup,
    backup_location,
]
