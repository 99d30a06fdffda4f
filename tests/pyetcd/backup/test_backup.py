"""Tests of backups and restores without a cluster."""

import json
import os
import shutil
from hashlib import sha256
from pathlib import Path
from typing import NoReturn
from zlib import crc32

import pytest

from pyetcd.backup.backup import backup, check, digest_of
from pyetcd.backup.creating import SKIPPED_REVISIONS, Target, require_empty
from pyetcd.backup.errors import BackupError
from pyetcd.backup.reading import NoObserver
from pyetcd.backup.status import Status, read_status
from pyetcd.config import parse
from pyetcd.member.bootstrap import Identity
from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.server.apply import Applier
from pyetcd.server.branches.ancestry import Ancestry
from pyetcd.server.branches.revision_floor import Bump
from pyetcd.server.cluster.membership import Membership, member_id
from pyetcd.server.startup.data_dir import UNFINISHED
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.database import DatabaseFile
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.machine.users import V3Auth
from pyetcd.v3.store import Store
from raft import (
    Configuration,
    DiskStorage,
    HardState,
    Recovered,
    SnapshotMeta,
    StorageConfig,
    Write,
    encode_snapshot,
)
from tests.pyetcd.backup.restoring import restore
from tests.pyetcd.backup.sample_member import IDENTITY, ME, NOW, URLS, applied, log

NEW = {"x": ("http://x:1",), "y": ("http://y:1",)}


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """The directory of a member that was killed before it marked its last entry as committed."""
    path = tmp_path / "data"
    disk = DiskStorage.create(StorageConfig(path), IDENTITY.encode())
    disk.write_blocking(Write(HardState(1, ME.id, 1), log(), None, []))
    disk.close()
    return path


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """A backup file, as `save` writes it."""
    path = tmp_path / "file"
    meta = SnapshotMeta(2, 1, Configuration(voters=(ME.id,)), NOW)
    path.write_bytes(b"".join(encode_snapshot(meta, applied().capture())))
    return path


def opened(directory: Path, wal_dir: Path | None = None) -> tuple[Identity, Recovered, Applier]:
    """Return what a member would start with."""
    disk, recovered = DiskStorage.open(StorageConfig(directory, wal_dir))
    applier = Applier([V2State(), V3State()], Membership(1), NoObserver())
    assert recovered.snapshot is not None
    applier.restore(recovered.snapshot, disk.read_snapshot(recovered.snapshot))
    disk.close()
    return Identity.decode(recovered.metadata), recovered, applier


def value(applier: Applier) -> tuple[str, int]:
    """Return the value and the TTL of the key."""
    shown = json.loads(applier.states[0].store.get("/a", applier.time).body())["node"]
    return shown["value"], shown["ttl"]


def test_backup_has_the_last_entry_and_new_ids(data_dir: Path, tmp_path: Path) -> None:
    copy, wal = tmp_path / "copy", tmp_path / "wal"
    made = backup(data_dir, copy, backup_wal_dir=wal)
    identity, recovered, applier = opened(copy, wal)
    assert identity == made
    assert identity.member_id != ME.id
    assert identity.cluster_id != IDENTITY.cluster_id
    assert (identity.name, identity.token, identity.member.peer_urls) == ("infra0", "t", URLS)
    assert list(applier.cluster.members) == [identity.member_id]
    assert recovered.hard_state == HardState(1, 0, 2)
    assert value(applier) == ("value", 60)
    assert applier.ancestry == Ancestry(IDENTITY.cluster_id, 2, 1, 1)
    assert backup(data_dir, tmp_path / "other").member_id != identity.member_id


def test_status_of_backup_counts_its_keys(file: Path) -> None:
    data = file.read_bytes()
    assert read_status(file) == Status(crc32(data), revision=1, keys=1, size_bytes=len(data))
    file.write_bytes(data[:-1])
    with pytest.raises(BackupError, match="is damaged, incomplete or not a backup"):
        read_status(file)


def test_restored_members_form_the_same_new_cluster(file: Path, tmp_path: Path) -> None:
    """Each machine creates its own directory."""
    assert check(file).raft_index == 2
    told: list[int] = []
    (x,) = restore(file, [Target("x", tmp_path / "x")], initial_cluster=NEW, progress=told.append)
    (y,) = restore(file, [Target("y", tmp_path / "sub" / "y")], initial_cluster=NEW)
    assert sum(told) > 100
    assert (x.members, x.cluster_id) == (y.members, y.cluster_id)
    assert x.member_id != member_id(NEW["x"], "etcd-cluster")
    states = [opened(tmp_path / "x"), opened(tmp_path / "sub" / "y")]
    for identity, (stored, recovered, applier) in zip((x, y), states, strict=True):
        assert stored == identity
        assert recovered.snapshot is not None
        assert recovered.snapshot.configuration.voters == tuple(m.id for m in x.members)
        assert value(applier) == ("value", 60)
        assert applier.ancestry == Ancestry(0, 2, 1, 1, bump=Bump(1, 1))
        # Clients may have seen later ones in the old cluster.
        assert applier.states[0].store.index == 1 + SKIPPED_REVISIONS
        assert applier.states[1].store.revision == 1 + SKIPPED_REVISIONS
        with pytest.raises(V3Error, match="compacted"):
            applier.states[1].store.range(RangeRequest(b"a", revision=1))
    assert sorted(path.name for path in tmp_path.iterdir()) == ["file", "sub", "x"]


def test_etcd_snapshot_is_restored(tmp_path: Path) -> None:
    store = Store()
    store.grant_lease(7, 60, now=0)
    store.put(PutRequest(b"a", b"1", lease=7))
    file = DatabaseFile(store.freeze(), V3Auth(), Membership(1), raft_index=12, term=3)
    for _ in file.prepare():
        pass
    database = b"".join(file.chunks())
    path = tmp_path / "file"
    for digest, skips_check in ((b"", True), (bytes(32), True), (sha256(database).digest(), False)):
        path.write_bytes(database + digest)
        data_dir = tmp_path / f"digest-{digest.hex()}"
        restore(path, [Target("x", data_dir)], initial_cluster=NEW, skip_hash_check=skips_check)
        _, recovered, applier = opened(data_dir)
        assert recovered.snapshot.id == SnapshotMeta(12, 3, Configuration()).id
        restored = applier.states[1].store
        assert restored.range(RangeRequest(b"a")).kvs == store.range(RangeRequest(b"a")).kvs
        assert restored.revision == 2 + SKIPPED_REVISIONS
        assert restored.next_expiration() == applier.time + 60 * 10**9
    for content, problem in (
        (database, "missing hash but --skip-hash-check=false"),
        (database[:-100], "missing hash but --skip-hash-check=false"),
        (database + bytes(32), "^expected sha256 0000"),
        (bytes(512) + database[512:] + sha256(database).digest(), "^expected sha256"),
    ):
        path.write_bytes(content)
        with pytest.raises(BackupError, match=problem):
            restore(path, [Target("y", tmp_path / "y")], initial_cluster=NEW)
    with pytest.raises(BackupError, match="specify one of them: "):
        restore(tmp_path, [Target("y", tmp_path / "y")], initial_cluster=NEW)
    assert not (tmp_path / "y").exists()


def test_damaged_backup_file_is_refused_without_changes(file: Path, tmp_path: Path) -> None:
    good = file.read_bytes()
    for bad in (good.replace(b"value", b"valuf"), good[:-1], good + b"x", b"etcd", b""):
        file.write_bytes(bad)
        with pytest.raises(BackupError, match=r"file is (damaged, incomplete|empty)"):
            restore(file, [Target("x", tmp_path / "x")], initial_cluster=NEW)
    meta = SnapshotMeta(2, 1, Configuration(voters=(ME.id,)))
    for head in (b"", b"\xc1", b"\x93\xa1a\x01\x02", b"\x93\xa8pyetcd/0\x01\x02"):
        file.write_bytes(b"".join(encode_snapshot(meta, [head])))
        with pytest.raises(BackupError):
            check(file)
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


def test_backup_of_another_format_is_refused_with_advice(tmp_path: Path) -> None:
    path = tmp_path / "file"
    meta = SnapshotMeta(2, 1, Configuration(voters=(ME.id,)))
    path.write_bytes(b"".join(encode_snapshot(meta, [b"\x92\xa8pyetcd/0\x90"])))
    for use in (check, lambda source: restore(source, [], initial_cluster=NEW)):
        with pytest.raises(BackupError, match=r"file: .* use the release that wrote it"):
            use(path)


def test_restore_with_invalid_arguments_changes_nothing(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_: Path) -> NoReturn:
        raise PermissionError

    (tmp_path / "x").mkdir()
    (tmp_path / "y").mkdir()
    (tmp_path / "y" / "kept").touch()
    targets = [Target("x", tmp_path / "x"), Target("y", tmp_path / "y")]
    with pytest.raises(BackupError, match="y exists and is not empty"):
        restore(file, targets, initial_cluster=NEW)
    with pytest.raises(FileNotFoundError):
        restore(tmp_path / "missing", targets, initial_cluster=NEW)
    with pytest.raises(BackupError, match="add z=PEER-URL to --initial-cluster"):
        restore(file, [Target("z", tmp_path / "z")], initial_cluster=NEW)
    with pytest.raises(BackupError, match="two members have the same peer URLs"):
        restore(file, targets[:1], initial_cluster={"x": URLS, "y": URLS})
    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", refuse)
        with pytest.raises(PermissionError):
            restore(file, targets[:1], initial_cluster=NEW)
    assert list((tmp_path / "x").iterdir()) == []
    restore(file, targets[:1], initial_cluster=NEW)
    assert opened(tmp_path / "x")


def test_backup_into_empty_subdirectories_works(data_dir: Path, tmp_path: Path) -> None:
    """The backup service of CoreOS creates member/snap before, and volumes have lost+found."""
    copy, wal = tmp_path / "copy", tmp_path / "wal"
    for directory in (copy / "member" / "snap", copy / "lost+found", wal / "lost+found"):
        directory.mkdir(parents=True)
    made = backup(data_dir, copy, backup_wal_dir=wal)
    assert opened(copy, wal)[0] == made


def test_leftover_lock_file_does_not_count_as_data(file: Path, tmp_path: Path) -> None:
    target = Target("x", tmp_path / "x")
    (identity,) = restore(file, [target], initial_cluster=NEW)
    shutil.rmtree(target.data_dir / "member")
    assert (target.data_dir / "LOCK").exists()
    assert restore(file, [target], initial_cluster=NEW) == [identity]


def test_incomplete_directory_left_by_a_crash_is_replaced(file: Path, tmp_path: Path) -> None:
    left = tmp_path / "x" / UNFINISHED
    left.mkdir(parents=True)
    (left / "half").touch()
    restore(file, [Target("x", tmp_path / "x")], initial_cluster=NEW)
    assert not left.exists()


@pytest.mark.slow
def test_backup_of_an_unusable_data_dir_is_refused(data_dir: Path, tmp_path: Path) -> None:
    with pytest.raises(BackupError, match="is not a data directory"):
        backup(tmp_path / "none", tmp_path / "copy")
    (path,) = (data_dir / "member" / "wal").glob("*.wal")
    path.write_bytes(path.read_bytes().replace(b"value", b"valuf"))
    with pytest.raises(BackupError, match="see pyetcdctl doctor"):
        backup(data_dir, tmp_path / "copy")
    for name, metadata in (("strange", b"strange"), ("empty", IDENTITY.encode())):
        DiskStorage.create(StorageConfig(tmp_path / name), metadata).close()
        with pytest.raises(BackupError, match=r"no valid member identity|nothing to back up"):
            backup(tmp_path / name, tmp_path / "copy")
    assert not (tmp_path / "copy").exists()


def test_restore_that_fails_removes_incomplete_directories(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:

    def fail(*_: object) -> None:
        raise OSError("no space left on device")

    monkeypatch.setattr(DiskStorage, "write_blocking", fail)
    with pytest.raises(OSError, match="no space left"):
        restore(file, [Target("x", tmp_path / "x", tmp_path / "wal")], initial_cluster=NEW)
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


def test_audit_log_neither_blocks_a_restore_nor_changes_its_ids(tmp_path: Path) -> None:
    digest = digest_of(tmp_path)
    audit = parse([f"--data-dir={tmp_path}", "--audit-log"], {}).audit
    assert audit is not None
    Path(audit.output).mkdir()
    Path(audit.output, "admin.log").write_text("{}\n")
    require_empty(Target("m", tmp_path))
    assert digest_of(tmp_path) == digest


def test_ids_do_not_depend_on_the_order_in_which_files_are_listed(tmp_path, monkeypatch) -> None:
    """Each member restores its own copy of a data directory, and all must derive the same IDs."""
    for name in ("0.wal", "1.wal"):
        (tmp_path / name).write_text(name)
    digest, iterdir = digest_of(tmp_path), Path.iterdir
    monkeypatch.setattr(Path, "iterdir", lambda path: reversed([*iterdir(path)]))
    assert digest_of(tmp_path) == digest
