"""No confirmed write is lost in a crash, and damaged files are refused."""

import os
import random
import shutil
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from pathlib import Path

import pytest

from raft import DirectoryOutdated
from raft.errors import EtcdLog, UnknownFormat
from raft.interfaces import Recovered, Write
from raft.membership import ADD_VOTER, Change, ConfigChange, decode_change
from raft.sim.disk import SimulatedDisk
from raft.storage.disk import (
    DirectoryInUse,
    DirectoryNotNew,
    DiskStorage,
    StorageConfig,
    bootstrap,
)
from raft.storage.filesystem import DiskFiles
from raft.storage.inspection import (
    inspect_storage,
    is_locked_by_killed_process,
    lock_storage,
)
from raft.storage.recovery import Unrecoverable
from raft.types import CONFIG, NORMAL, Configuration, Entry, HardState, SnapshotMeta
from tests.raft.storage.crash_files import Keep, RecordingFiles, UnflushedFiles, cuts
from tests.raft.storage.memory_storage import MemoryStorage

pytestmark = pytest.mark.usefixtures("each_platform")

CONFIGURATION = Configuration(voters=(1, 2, 3))


def entries(first: int, last: int, term: int, size: int = 40) -> list[Entry]:
    return [Entry(i, term, NORMAL, b"%d." % i * (size // 4)) for i in range(first, last + 1)]


def meta(raft_index: int, term: int) -> SnapshotMeta:
    return SnapshotMeta(raft_index, term, CONFIGURATION)


def write(
    hard_state: HardState, some: list[Entry] | None = None, snapshot: SnapshotMeta | None = None
) -> Write:
    return Write(hard_state, some or [], snapshot, [])


def save(storage: DiskStorage, named: SnapshotMeta, chunks: list[bytes]) -> None:
    writer = storage.begin_snapshot(named)
    for chunk in chunks:
        writer.write(chunk)
    writer.commit()


def config(tmp_path: Path, max_wals: int = 5, max_snapshots: int = 5) -> StorageConfig:
    return StorageConfig(tmp_path / "data", None, max_wals, max_snapshots, segment_bytes=8192)


@pytest.fixture
def storage(tmp_path: Path) -> Iterator[DiskStorage]:
    created = DiskStorage.create(config(tmp_path), b"me", UnflushedFiles())
    yield created
    created.close()


def reopen(storage: DiskStorage, tmp_path: Path) -> Recovered:
    """Close the storage, open it again, and return its state."""
    storage.close()
    again, found = DiskStorage.open(config(tmp_path), UnflushedFiles())
    again.close()
    return found


# ------------------------------------------------------------------------------- create and open


def test_storage_exists_after_create(tmp_path: Path) -> None:
    where = config(tmp_path)
    assert not DiskStorage.exists(where)
    DiskStorage.create(where, b"", UnflushedFiles()).close()
    assert DiskStorage.exists(where)


def test_storage_is_not_readable_by_other_users(storage: DiskStorage, tmp_path: Path) -> None:
    for path in (tmp_path / "data").rglob("*"):
        mode = stat.S_IMODE(path.stat().st_mode)
        assert mode == (0o700 if path.is_dir() else 0o600), path


def test_log_can_have_its_own_directory(tmp_path: Path) -> None:
    where = StorageConfig(tmp_path / "data", wal_directory=tmp_path / "fast" / "log")
    created = DiskStorage.create(where, b"me", UnflushedFiles())
    created.write_blocking(write(HardState(1, 1, 0), entries(1, 3, 1)))
    created.close()
    assert list((tmp_path / "fast" / "log").glob("*.wal"))
    assert not (tmp_path / "data" / "member" / "wal").exists()
    again, found = DiskStorage.open(where, UnflushedFiles())
    again.close()
    assert found.entries == entries(1, 3, 1)


def test_log_and_storage_can_share_a_directory(tmp_path: Path) -> None:
    where = StorageConfig(tmp_path / "data", wal_directory=tmp_path / "data")
    DiskStorage.create(where, b"me", UnflushedFiles()).close()
    again, found = DiskStorage.open(where, UnflushedFiles())
    again.close()
    assert found.metadata == b"me"


def test_create_in_used_directory_fails(storage: DiskStorage, tmp_path: Path) -> None:
    storage.close()
    with pytest.raises(DirectoryNotNew, match=r"a server's data; its log is in"):
        DiskStorage.create(config(tmp_path), b"", UnflushedFiles())


def test_create_fails_if_snapshots_exist_without_a_log(
    storage: DiskStorage, tmp_path: Path
) -> None:
    save(storage, meta(1, 1), [b"state"])
    storage.close()
    where = StorageConfig(tmp_path / "data", wal_directory=tmp_path / "typo")
    with pytest.raises(DirectoryNotNew, match=r"is missing from .*typo"):
        DiskStorage.create(where, b"", UnflushedFiles())


def contents(directory: Path) -> dict[Path, bytes]:
    """Return the content of all files in a directory."""
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    ("head", "problem"),
    [
        (b"raftwal\x01", "has format version 1, but this program reads version 2: run the"),
        (b"raftwal\x09", "has format version 9, but this program reads version 2: run the"),
        (b"\x04\0\0\0\0\0\0\x84\x08\x04\x10\0", "holds the log of etcd, which has a different"),
        (b"another program", "was written by another program"),
    ],
)
def test_log_in_another_format_is_rejected_and_left_unchanged(
    tmp_path: Path, head: bytes, problem: str
) -> None:
    where = config(tmp_path)
    for path in (where.wal_path, where.snapshot_path):
        path.mkdir(parents=True)
        (path / "unfinished.tmp").write_bytes(b"half")
    (where.wal_path / "0000000000000001-0000000000000001.wal").write_bytes(head)
    (where.snapshot_path / "0000000000000001-0000000000000001.snap").write_bytes(b"other")
    before = contents(tmp_path)
    for access in (
        DiskStorage.open,
        lambda where: lock_storage(where).__enter__(),
        inspect_storage,
    ):
        with pytest.raises(EtcdLog if "etcd" in problem else UnknownFormat, match=problem):
            access(where)
    assert contents(tmp_path) == before


def test_snapshots_renamed_by_etcd_are_reported(storage: DiskStorage, tmp_path: Path) -> None:
    save(storage, meta(1, 1), [b"state"])
    storage.close()
    (path,) = (tmp_path / "data").rglob("*.snap")
    renamed = path.rename(path.with_name(path.name + ".broken"))
    with pytest.raises(UnknownFormat, match=r"etcd was started with .* remove .broken from names"):
        DiskStorage.open(config(tmp_path))
    assert renamed.exists()


def test_snapshot_of_another_version_is_rejected_and_left_unchanged(
    storage: DiskStorage, tmp_path: Path
) -> None:
    save(storage, meta(1, 1), [b"state"])
    storage.close()
    (path,) = (tmp_path / "data").rglob("*.snap")
    path.write_bytes(b"raftsnp\x09" + path.read_bytes()[8:])
    before = contents(tmp_path)
    with pytest.raises(UnknownFormat, match=r"\.snap has format version 9, but this program reads"):
        DiskStorage.open(config(tmp_path))
    assert contents(tmp_path) == before


@pytest.mark.parametrize("name", ["1.snap", "db", "1.snap.tmp"])
def test_create_accepts_only_temporary_files_and_subdirectories(tmp_path: Path, name: str) -> None:
    """etcd's database is named db."""

    class Sorted(UnflushedFiles):
        def list_directory(self, path: Path) -> list[Path]:
            return sorted(super().list_directory(path))

    where = config(tmp_path)
    (where.snapshot_path / "0.1").mkdir(parents=True)
    (where.snapshot_path / name).touch()
    with suppress(DirectoryNotNew):
        DiskStorage.create(where, b"", Sorted()).close()
    assert where.wal_path.exists() == name.endswith(".tmp")


def test_outdated_mark_and_its_removal_survive_a_power_failure() -> None:
    for seed in range(5):
        disk, where = SimulatedDisk(random.Random(seed), Path("/disk")), config(Path("/disk"))
        DiskStorage.create(where, b"", disk).record_log_lost()
        for _ in range(2):
            disk.lose_power()
            with pytest.raises(DirectoryOutdated):
                DiskStorage.open(where, disk)
        assert DiskStorage.clear_outdated(where, disk)
        disk.lose_power()
        DiskStorage.open(where, disk)


def test_refused_second_server_leaves_the_files_of_the_first_alone(
    storage: DiskStorage, tmp_path: Path
) -> None:
    writer = storage.begin_snapshot(meta(1, 1))
    before = contents(tmp_path)
    with pytest.raises(DirectoryInUse):
        DiskStorage.open(config(tmp_path))
    with pytest.raises(DirectoryNotNew):
        DiskStorage.create(config(tmp_path), b"")
    assert contents(tmp_path) == before
    writer.abort()


def test_create_does_not_replace_a_log_that_appears_before_it_has_the_lock(tmp_path: Path) -> None:
    class Overtaken(UnflushedFiles):
        def lock(self, path: Path) -> int:
            if not DiskStorage.exists(config(tmp_path)):
                DiskStorage.create(config(tmp_path), b"first", UnflushedFiles()).close()
            return super().lock(path)

    with pytest.raises(DirectoryNotNew):
        DiskStorage.create(config(tmp_path), b"second", Overtaken())
    assert inspect_storage(config(tmp_path)).metadata == b"first"


# -------------------------------------------------------------------------------------- the lock


@pytest.mark.slow
@pytest.mark.every_build
def test_directory_of_running_process_is_refused(storage: DiskStorage, tmp_path: Path) -> None:
    program = (
        "import sys, pathlib\n"
        "from raft.storage.disk import DiskStorage, DirectoryInUse, StorageConfig\n"
        "try:\n"
        "    DiskStorage.open(StorageConfig(pathlib.Path(sys.argv[1])))[0].close()\n"
        "except DirectoryInUse as error:\n"
        "    sys.exit(str(error))\n"
    )
    command = [sys.executable, "-c", program, str(tmp_path / "data")]
    taken = subprocess.run(command, capture_output=True, text=True, check=False)
    assert taken.returncode == 1
    assert taken.stderr == f"{tmp_path / 'data'} is in use by another process\n"
    assert reopen(storage, tmp_path).metadata == b"me"


def test_second_server_with_same_log_directory_is_refused(tmp_path: Path) -> None:
    shared = tmp_path / "log"
    first = DiskStorage.create(StorageConfig(tmp_path / "a", shared), b"", UnflushedFiles())
    second = StorageConfig(tmp_path / "b", shared)
    second.directory.mkdir()
    with pytest.raises(DirectoryInUse, match="log is in use"):
        DiskStorage.open(second, UnflushedFiles())
    first.close()
    DiskStorage.open(second, UnflushedFiles())[0].close()


def test_log_in_use_is_refused_without_lock_file(storage: DiskStorage, tmp_path: Path) -> None:
    for path in (tmp_path / "data").rglob("LOCK"):
        path.unlink()
    with pytest.raises(BlockingIOError, match=r"in use by another process: .*\.wal"):
        DiskStorage.open(config(tmp_path))


def test_lock_of_a_running_process_is_not_attributed_to_a_killed_one(
    storage: DiskStorage, tmp_path: Path
) -> None:
    assert not is_locked_by_killed_process(config(tmp_path))
    storage.close()
    assert not is_locked_by_killed_process(config(tmp_path))


# -------------------------------------------------------------------------------- write and load


def test_open_skips_entries_in_newest_snapshot(storage: DiskStorage, tmp_path: Path) -> None:
    storage.write_blocking(write(HardState(1, 1, 9), entries(1, 10, 1)))
    save(storage, meta(3, 1), [b"older"])
    save(storage, meta(7, 1), [b"new", b"", b"er"])
    assert b"".join(storage.read_snapshot(meta(7, 1))) == b"newer"
    found = reopen(storage, tmp_path)
    assert found.snapshot == meta(7, 1)
    assert found.entries == entries(8, 10, 1)
    assert found.hard_state == HardState(1, 1, 9)


def test_open_with_damaged_snapshot_uses_previous_one(storage: DiskStorage, tmp_path: Path) -> None:
    storage.write_blocking(write(HardState(1, 1, 9), entries(1, 10, 1)))
    save(storage, meta(3, 1), [b"older"])
    save(storage, meta(7, 1), [b"newer"])
    newest = tmp_path / "data/member/snap/0000000000000001-0000000000000007.snap"
    newest.write_bytes(newest.read_bytes()[:-1])
    found = reopen(storage, tmp_path)
    assert found.snapshot == meta(3, 1)
    assert found.entries == entries(4, 10, 1)


def test_snapshot_beyond_log_replaces_log(storage: DiskStorage, tmp_path: Path) -> None:
    storage.write_blocking(write(HardState(2, 1, 5), entries(1, 8, 2)))
    save(storage, meta(50, 6), [b"from the leader"])
    assert reopen(storage, tmp_path) == Recovered(b"me", HardState(6, 0, 50), meta(50, 6), [])
    again, _ = DiskStorage.open(config(tmp_path), UnflushedFiles())
    again.write_blocking(write(HardState(6, 0, 51), entries(51, 60, 6)))
    found = reopen(again, tmp_path)
    assert found.entries == entries(51, 60, 6)
    assert found.hard_state == HardState(6, 0, 51)


def test_snapshot_replaces_conflicting_entries(storage: DiskStorage, tmp_path: Path) -> None:
    storage.write_blocking(write(HardState(2, 1, 5), entries(1, 20, 2)))
    save(storage, meta(10, 3), [b"from the leader"])
    assert reopen(storage, tmp_path) == Recovered(b"me", HardState(3, 0, 10), meta(10, 3), [])
    again, _ = DiskStorage.open(config(tmp_path), UnflushedFiles())
    again.write_blocking(write(HardState(3, 0, 10), entries(11, 12, 3)))
    assert reopen(again, tmp_path).entries == entries(11, 12, 3)


def test_log_without_its_snapshot_is_refused(storage: DiskStorage, tmp_path: Path) -> None:
    storage.write_blocking(write(HardState(2, 1, 5), entries(1, 8, 2)))
    save(storage, meta(50, 2), [b"state"])
    storage.write_blocking(write(HardState(2, 1, 50), entries(51, 52, 2), meta(50, 2)))
    os.unlink(tmp_path / "data/member/snap/0000000000000002-0000000000000032.snap")
    with pytest.raises(Unrecoverable, match="after a snapshot at index 50, but there is no"):
        reopen(storage, tmp_path)
    save(storage, meta(7, 2), [b"older"])
    with pytest.raises(Unrecoverable, match="newest readable snapshot ends at 7"):
        reopen(storage, tmp_path)


def test_failed_open_unlocks_directory(storage: DiskStorage, tmp_path: Path) -> None:
    storage.write_blocking(write(HardState(2, 1, 9), entries(1, 8, 2)))
    for _ in range(2):
        with pytest.raises(Unrecoverable, match="up to 9 were committed, but the log ends at 8"):
            reopen(storage, tmp_path)


def test_open_removes_incomplete_files_and_no_others(storage: DiskStorage, tmp_path: Path) -> None:
    for directory, name in product((storage.wal_path, storage.snapshot_path), ("db", "a.tmp.old")):
        (directory / name).touch()
    before = contents(tmp_path)
    storage.begin_snapshot(meta(5, 1)).write(b"half")
    (storage.wal_path / "0000000000000002-0000000000000001.wal.tmp").write_bytes(b"half")
    reopen(storage, tmp_path)
    assert contents(tmp_path) == before


def test_create_removes_incomplete_snapshot(tmp_path: Path) -> None:
    left = config(tmp_path).snapshot_path / "1.snap.tmp"
    left.parent.mkdir(parents=True)
    left.touch()
    storage = DiskStorage.create(config(tmp_path), b"")
    save(storage, meta(1, 1), [])
    storage.close()
    assert not left.exists()


def test_open_flushes_what_it_has_read(storage: DiskStorage, tmp_path: Path) -> None:
    storage.write_blocking(write(HardState(1, 1, 0), entries(1, 3, 1)))
    storage.close()
    files = RecordingFiles()
    DiskStorage.open(config(tmp_path), files)[0].close()
    opened = next(operation for operation in files.operations if operation[0] == "open")
    assert ("flush", opened[1]) in files.operations
    for directory in ("snap", "wal"):
        assert ("flush_directory", tmp_path / "data/member" / directory) in files.operations


# -------------------------------------------------------------------------------------- transfer


def test_snapshot_can_be_copied_to_other_server(storage: DiskStorage, tmp_path: Path) -> None:
    chunks = [b"a" * 700_000, b"b", b"c" * 300]
    save(storage, meta(7, 1), chunks)
    other = DiskStorage.create(StorageConfig(tmp_path / "other"), b"", UnflushedFiles())
    receiver = other.receive_snapshot(meta(7, 1))
    for piece in storage.open_snapshot(meta(7, 1)):
        receiver.write(piece)
    receiver.commit()
    assert list(other.read_snapshot(meta(7, 1))) == chunks
    other.close()


# ----------------------------------------------------------------------------------------- purge


def test_release_keeps_old_snapshots_only_up_to_a_size(tmp_path: Path) -> None:
    where = config(tmp_path)
    storage = DiskStorage.create(where, b"", UnflushedFiles())
    for raft_index, size in (10, 10), (20, 1000), (30, 1000), (40, 1000), (50, 9000):
        save(storage, meta(raft_index, 1), [bytes(size)])
    where.max_old_snapshot_bytes = 2 * len(b"".join(storage.open_snapshot(meta(40, 1))))
    storage.release(meta(50, 1))
    storage.close()
    kept = sorted(int(path.stem[17:], 16) for path in where.snapshot_path.glob("*.snap"))
    assert kept == [30, 40, 50]


@pytest.mark.sampled
@pytest.mark.parametrize("is_full", [False, True])
def test_release_durably_removes_exactly_the_unneeded_files_beyond_the_limits(
    is_full: bool,
) -> None:
    """Each entry has a log file and a snapshot. A full disk lowers every limit but 0 to 1.

    Unfinished snapshots replace nothing.
    """
    for max_wals, max_snapshots, released in product((0, 1, 3), (0, 1, 3), range(1, 6)):
        disk = SimulatedDisk(random.Random(released), Path("/disk"))
        where = config(Path("/disk"), max_wals, max_snapshots)
        storage = DiskStorage.create(where, b"", disk)
        for index in range(1, 6):
            storage.write_blocking(write(HardState(1, 1, index), entries(index, index, 1, 10_000)))
            save(storage, meta(index, 1), [b"state"])
        storage.release(meta(released, 1))
        storage.begin_snapshot(meta(6, 1))
        storage.receive_snapshot(meta(7, 1))
        if is_full:
            disk.is_full = True
            storage.make_room()
        disk.lose_power()
        for directory, limit, first_needed in (
            (where.wal_path, max_wals, released + 1),
            (where.snapshot_path, max_snapshots, released),
        ):
            paths = [path for path in disk.list_directory(directory) if "-" in path.name]
            kept = {*range(first_needed, 6), *range(1, 6)[-(min(limit, 1) if is_full else limit) :]}
            assert {int(path.stem[17:], 16) for path in paths} == kept, (limit, released)


def test_full_disk_keeps_only_files_that_a_restart_needs() -> None:
    root = Path("/small")
    disk = SimulatedDisk(random.Random(1), root)
    disk.size_bytes = 50_000
    where = StorageConfig(root, max_wals=9, max_snapshots=9, segment_bytes=8192)
    storage = DiskStorage.create(where, b"", disk)
    for i in range(1, 300, 10):
        storage.write_blocking(write(HardState(1, 1, i), entries(i, i + 9, 1, size=400)))
        save(storage, meta(i, 1), [b"s" * 6_000])
        storage.release(meta(i, 1))
    storage.close()
    _, found = DiskStorage.open(where, disk)
    assert found.snapshot == meta(291, 1)
    assert found.entries == entries(292, 300, 1, size=400)


# -------------------------------------------------------------------------------------- failures


class FailingFiles(UnflushedFiles):
    """Fails `failures` durable writes."""

    failures = 0

    def write_durably(self, descriptor: int, data: bytes, offset: int) -> None:
        if self.failures:
            self.failures -= 1
            raise OSError(5, "Input/output error")
        super().write_durably(descriptor, data, offset)


def test_write_after_failed_write_is_refused(tmp_path: Path) -> None:
    files = FailingFiles()
    storage = DiskStorage.create(config(tmp_path), b"", files)
    storage.write_blocking(write(HardState(1, 1, 0), entries(1, 2, 1)))
    files.failures = 1
    with pytest.raises(OSError, match="Input/output error"):
        storage.write_blocking(write(HardState(1, 1, 0), entries(3, 4, 1)))
    with pytest.raises(AssertionError, match="after one that failed"):
        storage.write_blocking(write(HardState(1, 1, 0), entries(3, 4, 1)))
    assert reopen(storage, tmp_path).entries == entries(1, 2, 1)


# --------------------------------------------------------------------------------------- crashes
# The steps run on a real disk and in memory. They include snapshots from a leader, conflicts,
# full segments, and the removal of old files.

HISTORY = [
    write(HardState(1, 1, 0), entries(1, 3, 1)),
    write(HardState(1, 1, 3), entries(4, 30, 1)),
    write(HardState(2, 0, 3), entries(20, 60, 2, size=100)),
    meta(25, 2),
    write(HardState(2, 0, 61), entries(61, 61, 2, size=6000)),
    write(HardState(3, 2, 61), entries(62, 90, 2)),
    meta(61, 2),
    "release",
    meta(200, 4),  # from a leader; a later step writes it to the log
    "release",
    write(HardState(4, 0, 200), [], meta(200, 4)),
    write(HardState(4, 0, 201), entries(201, 230, 4, size=300)),
    meta(201, 4),
    "release",
    write(HardState(5, 3, 230), entries(231, 240, 5)),
]


def run_history(storage: DiskStorage, files: RecordingFiles) -> None:
    """Run all steps of HISTORY."""
    files.note(0)
    newest = meta(1, 1)
    for step, done in enumerate(HISTORY, start=1):
        if isinstance(done, Write):
            storage.write_blocking(done)
        elif isinstance(done, SnapshotMeta):
            newest = done
            save(storage, done, [b"the state at %d" % done.index, b"x" * 1500])
        else:
            storage.release(newest)
        files.note(step)


def remembered(steps: int) -> Recovered:
    """Return the state after some steps of HISTORY."""
    memory = MemoryStorage(b"me")
    for done in HISTORY[:steps]:
        if isinstance(done, Write):
            memory.write(done, lambda: None)
        elif isinstance(done, SnapshotMeta):
            memory.save_snapshot(done, iter([]), lambda: None, lambda: None)
        memory.complete_all()
    return memory.recover()


# The operations that make data durable or confirm a step.
LASTING = ("flush", "flush_directory", "note")


def check_every_crash(tmp_path: Path, seeds: range) -> None:
    root = tmp_path / "disk"
    root.mkdir()
    files = RecordingFiles()
    where = StorageConfig(root / "data", max_wals=1, max_snapshots=1, segment_bytes=8192)
    storage = DiskStorage.create(where, b"me", files)
    run_history(storage, files)
    storage.close()
    states = [remembered(steps) for steps in range(len(HISTORY) + 1)]
    created = files.operations.index(("note", 0))
    after = tmp_path / "after"
    crashed = StorageConfig(after / "data", max_wals=1, max_snapshots=1, segment_bytes=8192)
    for seed in seeds:
        for count, (confirmed, disk) in enumerate(cuts(files.operations, root)):
            if seed == 0 and count and files.operations[count - 1][0] not in LASTING:
                continue  # The disk has not changed.
            disk.lay_out(after, Keep(seed))
            where_cut = f"seed {seed}, cut after {files.operations[:count][-1:]}"
            if DiskStorage.exists(crashed):
                again, found = DiskStorage.open(crashed, UnflushedFiles())
                # All confirmed steps are there, and the one in flight completely or not at all.
                assert found in states[confirmed : confirmed + 2], where_cut
            else:
                assert count <= created, where_cut
                again = DiskStorage.create(crashed, b"me", UnflushedFiles())
            again.close()
            shutil.rmtree(after)


@pytest.mark.slow
@pytest.mark.every_build
def test_crash_after_any_operation_loses_no_confirmed_write(tmp_path: Path) -> None:
    check_every_crash(tmp_path, range(1))


@pytest.mark.slow
def test_crash_with_partly_written_data_loses_no_confirmed_write(tmp_path: Path) -> None:
    check_every_crash(tmp_path, range(1, 8))


# ------------------------------------------------------------------------------------- in memory


def test_bootstrapped_cluster_starts_with_its_voters(tmp_path: Path) -> None:
    created = DiskStorage.create(config(tmp_path), b"", UnflushedFiles())
    founded = bootstrap(created, [1, 2])
    created.close()
    opened, recovered = DiskStorage.open(config(tmp_path), UnflushedFiles())
    opened.close()
    assert recovered == founded
    assert recovered.hard_state == HardState(term=1, vote=0, commit=1)
    (entry,) = recovered.entries
    assert (entry.index, entry.term, entry.kind) == (1, 1, CONFIG)
    assert decode_change(entry.data) == ConfigChange((Change(ADD_VOTER, 1), Change(ADD_VOTER, 2)))


def test_another_server_may_create_the_shared_parent_first(tmp_path: Path) -> None:
    class Overtaken(DiskFiles):
        def make_directory(self, path: Path) -> None:
            if path.name == "shared":
                path.mkdir()
            super().make_directory(path)

    config = StorageConfig(tmp_path / "shared" / "first")
    DiskStorage.create(config, b"first", Overtaken()).close()
    assert inspect_storage(config).recovered.metadata == b"first"


def test_file_in_place_of_a_directory_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises((FileExistsError, NotADirectoryError)):
        DiskStorage.create(StorageConfig(tmp_path / "file" / "first"), b"")
