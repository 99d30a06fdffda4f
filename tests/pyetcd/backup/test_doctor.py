"""Tests of the reports and repairs of damaged data directories."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from pyetcd.backup.backup import backup
from pyetcd.backup.doctor import (
    CannotRepair,
    Finding,
    Level,
    Report,
    compare,
    examine,
    repair,
)
from pyetcd.backup.errors import BackupError
from pyetcd.member.bootstrap import Identity
from pyetcd.server.cluster.membership import Member
from pyetcd.server.commands import encode
from pyetcd.v2.commands import Set
from raft import (
    NOOP,
    NORMAL,
    Configuration,
    DiskStorage,
    Entry,
    HardState,
    SnapshotMeta,
    StorageConfig,
    Write,
    inspect_storage,
    truncate_log,
)

ME = Member(0xA1, "infra0", ("http://a:1",))
IDENTITY = Identity(ME.id, 0xC1, ME.name, "", True, (ME,))


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """The data directory of a stopped member."""
    return fill(tmp_path / "data", IDENTITY.encode())


def fill(data_dir: Path, metadata: bytes, commands: tuple[bytes, ...] = ()) -> Path:
    disk = DiskStorage.create(StorageConfig(data_dir), metadata)
    values = commands or tuple(
        encode(index, Set("/a", f"value-{index}" * 200, False, None, False), 0)
        for index in range(1, 4)
    )
    for index, data in enumerate(values, start=1):
        entry = Entry(index, 1, NORMAL, data)
        disk.write_blocking(Write(HardState(1, ME.id, index - 1), [entry], None, []))
    disk.close()
    return data_dir


def spoil(data_dir: Path, needle: bytes) -> None:
    """Flip a bit of the first match in the log."""
    (path,) = (data_dir / "member" / "wal").glob("*.wal")
    data = bytearray(path.read_bytes())
    data[data.index(needle)] ^= 1
    path.write_bytes(data)


def worst(report: Report) -> Finding:
    (finding,) = [found for found in report.findings if found.level is Level.WRONG]
    return finding


def test_report_names_the_member_and_its_last_entry(data_dir: Path) -> None:
    report = examine(data_dir)
    assert report.is_healthy
    text = str(report)
    assert "member a1 (infra0) of cluster c1" in text
    assert "entries 1 to 3 after the snapshot, known as committed up to 2; voted for a1" in text
    assert all(line.startswith("ok") for line in text.splitlines())


def test_running_member_can_be_examined_but_not_repaired(data_dir: Path) -> None:
    disk, _ = DiskStorage.open(StorageConfig(data_dir))
    assert "a running member uses" in str(examine(data_dir))
    with pytest.raises(CannotRepair, match="in use by another process; stop the member first"):
        repair(data_dir)
    disk.close()


@pytest.mark.slow
@pytest.mark.every_build
def test_damaged_log_is_repaired_on_request_and_the_original_is_kept(data_dir: Path) -> None:
    spoil(data_dir, b"value-2")
    before = {path: path.read_bytes() for path in data_dir.rglob("*.wal")}
    report = examine(data_dir)
    assert not report.is_healthy
    assert "a damaged record" in worst(report).text
    assert f"pyetcdctl doctor --repair {data_dir}" in worst(report).advice
    assert "pyetcdctl member remove" in worst(report).advice
    assert [line[:2] for line in worst(report).advice.splitlines()[1:]] == ["1.", "2.", "3.", "4."]
    assert [finding.level for finding in report.findings if finding.text.startswith("log: ")] == [
        Level.WRONG
    ]
    assert {path: path.read_bytes() for path in data_dir.rglob("*.wal")} == before
    repaired = repair(data_dir)
    assert repaired.is_healthy
    assert "entries 1 to 1" in str(repaired)
    assert "lost entries" in str(repaired)
    ((path, old),) = before.items()
    aside = data_dir / "member" / "wal.aside"
    assert (aside / path.name).read_bytes() == old
    # Another time, another directory.
    spoil(data_dir, b"value-1")
    repair(data_dir)
    assert (data_dir / "member" / "wal.aside.2" / path.name).exists()
    assert (aside / path.name).read_bytes() == old


def test_log_with_a_damaged_beginning_cannot_be_repaired(data_dir: Path) -> None:
    spoil(data_dir, b"infra0")
    with pytest.raises(CannotRepair, match="damaged from its first record"):
        repair(data_dir)
    assert not (data_dir / "member" / "wal.aside").exists()


def test_etcd_log_is_not_repaired(data_dir: Path) -> None:
    (path,) = data_dir.rglob("*.wal")
    path.write_bytes(b"\x04\0\0\0\0\0\0\x84\x08\x04\x10\0" + bytes(100))
    before = {path: path.read_bytes() for path in data_dir.rglob("*") if path.is_file()}
    assert "holds the log of etcd" in worst(examine(data_dir)).text
    with pytest.raises(CannotRepair, match="holds the log of etcd"):
        repair(data_dir)
    with pytest.raises(BackupError, match="holds the log of etcd"):
        backup(data_dir, data_dir.parent / "backup")
    assert {path: path.read_bytes() for path in data_dir.rglob("*") if path.is_file()} == before


def test_broken_snapshot_is_reported_as_a_note(data_dir: Path) -> None:
    path = data_dir / "member" / "snap" / "0000000000000001-0000000000000002.snap"
    path.write_bytes(b"broken")
    (data_dir / "member" / "snap" / "1.snap.tmp").touch()
    report = examine(data_dir)
    assert report.is_healthy
    assert f"{path}: the file was written by another program" in str(report)
    assert "left by a crash" in str(report)
    assert path.exists()


@pytest.mark.slow
def test_incomplete_last_record_is_reported_as_a_note(data_dir: Path) -> None:
    (path,) = (data_dir / "member" / "wal").glob("*.wal")
    data = path.read_bytes()
    end = len(data.rstrip(b"\0"))
    path.write_bytes(data[: end - 700] + bytes(len(data) - end + 700))
    report = examine(data_dir)
    assert report.is_healthy
    assert "the last record is incomplete" in str(report)


def test_log_with_a_missing_snapshot_needs_a_backup(tmp_path: Path) -> None:
    disk = DiskStorage.create(StorageConfig(tmp_path / "data"), IDENTITY.encode())
    meta = SnapshotMeta(7, 1, Configuration(voters=(ME.id,)))
    disk.write_blocking(Write(HardState(1, 0, 7), [], meta, []))
    disk.close()
    (tmp_path / "data/member/snap/0000000000000001-0000000000000007.snap").write_bytes(b"broken")
    report = examine(tmp_path / "data")
    assert "no readable snapshot" in worst(report).text
    assert "pyetcdctl snapshot restore" in worst(report).advice
    assert "written by another program" in str(report)
    assert "nothing to do" not in str(report)


def test_invalid_identity_and_commands_are_reported(tmp_path: Path) -> None:
    assert "no valid member identity" in worst(examine(fill(tmp_path / "a", b"strange"))).text
    report = examine(fill(tmp_path / "b", IDENTITY.encode(), (b"strange",)))
    assert "entry 1 has an unknown command" in worst(report).text


def test_directory_without_a_log_is_explained(data_dir: Path, tmp_path: Path) -> None:
    assert "there is no directory" in worst(examine(tmp_path / "none")).text
    (tmp_path / "empty").mkdir()
    assert "no member has used this directory" in worst(examine(tmp_path / "empty")).advice
    (data_dir / "member" / "snap" / "0000000000000001-0000000000000002.snap").touch()
    (data_dir / "member" / "wal").rename(tmp_path / "wal")
    assert "in another directory, use --wal-dir" in worst(examine(data_dir)).advice
    assert examine(data_dir, tmp_path / "wal").is_healthy


def test_newest_log_is_found_by_its_last_entry_and_not_by_votes(tmp_path: Path) -> None:
    """A member that asks for votes in vain raises its term, and has no newer entries."""
    ends = {"long": (1, 1, 1), "voted": (1, 1), "newer": (1, 2), "same": (1, 2)}
    for name, terms in ends.items():
        disk = DiskStorage.create(StorageConfig(tmp_path / name), IDENTITY.encode())
        entries = [Entry(index, term, NOOP, b"") for index, term in enumerate(terms, start=1)]
        hard_state = HardState(9 if name == "voted" else terms[-1], 0, 0)
        disk.write_blocking(Write(hard_state, entries, None, []))
        disk.close()
    reports = {Path(name): examine(tmp_path / name) for name in ends}
    assert "last entry: 3@1" in str(reports[Path("long")])
    assert compare(reports) == "choose newer: its last entry 2@2 is the newest; same has the same"
    del reports[Path("newer")], reports[Path("same")]
    reports[Path("voted")] = examine(tmp_path / "nothing")
    assert compare(reports).endswith("not compared, because the log is unreadable: voted")
    other = IDENTITY._replace(cluster_id=0xC2)
    reports[Path("other")] = examine(fill(tmp_path / "other", other.encode()))
    assert "different clusters" in compare(reports)


def test_known_old_copy_is_reported(data_dir: Path) -> None:
    DiskStorage.mark_outdated(StorageConfig(data_dir))
    report = examine(data_dir)
    assert not report.is_healthy
    assert "old copy" in str(report)


def test_conflict_between_two_clusters_is_reported(data_dir: Path) -> None:
    (data_dir / "member" / "CONFLICT").touch()
    assert "two clusters claim this member" in str(examine(data_dir))


def advice_for_auto(report: Report) -> str:
    (line,) = (text for text in str(report).splitlines() if "--initial-cluster-state=auto" in text)
    return line


def lose_log(data_dir: Path) -> None:
    (data_dir / "member" / "snap" / "0000000000000001-0000000000000002.snap").touch()
    shutil.rmtree(data_dir / "member" / "wal")


def lose_snapshot(data_dir: Path) -> None:
    disk, _ = DiskStorage.open(StorageConfig(data_dir))
    meta = SnapshotMeta(7, 1, Configuration(voters=(ME.id,)))
    disk.write_blocking(Write(HardState(1, ME.id, 7), [], meta, []))
    disk.close()


@pytest.mark.parametrize(
    "damage",
    [
        lambda directory: spoil(directory, b"value-2"),
        lambda directory: spoil(directory, b"raft"),
        lambda directory: DiskStorage.mark_outdated(StorageConfig(directory)),
        lose_log,
        lose_snapshot,
    ],
    ids=["record", "header", "old copy", "no log", "no snapshot"],
)
def test_files_that_auto_mode_sets_aside_need_not_be_moved_manually(
    data_dir: Path, damage: Callable[[Path], None]
) -> None:
    damage(data_dir)
    advice = advice_for_auto(examine(data_dir))
    assert f"move {data_dir}" not in advice
    assert str(data_dir / "set-aside") in advice


@pytest.mark.slow
@pytest.mark.every_build
def test_repaired_log_must_be_moved_by_hand(data_dir: Path) -> None:
    """It looks intact, so a member with `auto` would start from it."""
    spoil(data_dir, b"value-2")
    assert f"move {data_dir} aside" in advice_for_auto(repair(data_dir))


def test_manual_replacement_also_moves_a_separate_log(data_dir: Path, tmp_path: Path) -> None:
    spoil(data_dir, b"value-2")
    wal_dir = (data_dir / "member" / "wal").rename(tmp_path / "wal")
    assert f"move {data_dir} and {wal_dir} aside" in worst(examine(data_dir, wal_dir)).advice
    assert f"move {data_dir} and {wal_dir} aside" in advice_for_auto(repair(data_dir, wal_dir))


def test_suggested_repair_names_a_separate_log(data_dir: Path, tmp_path: Path) -> None:
    spoil(data_dir, b"value-2")
    wal_dir = (data_dir / "member" / "wal").rename(tmp_path / "my wal")
    command = f"pyetcdctl doctor --repair '--wal-dir={wal_dir}' {data_dir},"
    assert command in worst(examine(data_dir, wal_dir)).advice


def test_log_of_a_newer_release_is_not_reported_as_damaged(data_dir: Path) -> None:
    (path,) = data_dir.rglob("*.wal")
    data = path.read_bytes()
    path.write_bytes(data[:7] + b"\x63" + data[8:])
    finding = worst(examine(data_dir))
    assert "has format version 99" in finding.text
    assert not finding.advice


@pytest.mark.slow
def test_member_cannot_start_while_its_log_is_truncated(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def truncate(storage: StorageConfig, *arguments: object) -> list[Path]:
        assert inspect_storage(storage).in_use
        return truncate_log(storage, *arguments)

    monkeypatch.setattr("raft.truncate_log", truncate)
    spoil(data_dir, b"value-2")
    assert repair(data_dir).is_healthy
