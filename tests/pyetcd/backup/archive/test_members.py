"""Scheduled and continuous backups of real members, in a real directory."""

import asyncio
import re
import shutil
import subprocess
import threading
import time
from pathlib import Path

import pytest

from pyetcd.backup.archive.choice.best_copy import read_archive
from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.backup import new_identities
from pyetcd.backup.creating import Target
from pyetcd.backup.errors import BackupError
from pyetcd.backup.newest import restore_newest
from pyetcd.backup.reading import read, read_member
from pyetcd.base.system.logs import NOTICE
from pyetcd.ctl.main import run
from pyetcd.member.listeners import Listeners
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.testing import Server
from raft import StorageConfig
from scripts.harness.processes import WAIT_SECONDS, wait_for
from scripts.harness.real_etcd import ETCDUTL, needs_etcd
from tests.pyetcd.backup.archive.waiting import metric, wait_until_shipped

IDENTITY = new_identities({"a": ("http://a:1",)}, "t", "salt")["a"]


@pytest.fixture(scope="module")
def location(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """One full backup without keys, and three keys in a change file each."""
    path = tmp_path_factory.mktemp("backups")
    flags = f"--backup-dir={path}", "--backup-interval=87600h", "--backup-changes-interval=100ms"
    with Server(*flags) as server:
        wait_until_shipped(server)
        for key in "abc":
            server.client.put(key, "v")
            wait_until_shipped(server)
        assert metric(server, "failures_total") == 0
        assert metric(server, "changes_interval_seconds") == 0.1
    return path


@pytest.mark.slow
def test_restore_replays_the_changes_and_keeps_their_timestamps(
    location: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["snapshot", "restore", str(location), "--data-dir", str(tmp_path)]) == 0
    shown = capsys.readouterr()
    assert [line.split()[0] for line in shown.out.splitlines()] == [
        "restoring",
        "added",
        "restored",
    ]
    assert "restored 3 keys" in shown.out
    assert ": revision 4, log entry " in shown.err
    _, _, v3 = read(tmp_path)
    assert abs(v3.revision_times.time_of(4) - time.time()) < 600
    modes = {path.stat().st_mode & 0o777 for path in location.rglob("*")}
    assert modes == {0o600, 0o700}


@pytest.mark.slow
def test_automatic_restore_logs_how_recent_the_data_is(
    location: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(NOTICE, "pyetcd"):
        restore_newest(location, Target("a", tmp_path / "new"), IDENTITY)
    assert re.search(r"restored the data as of \d{4}-.*, revision 4;", caplog.text)


@pytest.mark.slow
def test_status_says_that_changes_follow_an_empty_full_backup(
    location: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["snapshot", "status", str(location)]) == 0
    shown = capsys.readouterr()
    (line,) = shown.out.splitlines()
    assert line.split(", ")[3] == "0"
    assert "describe only the full backups" in shown.err
    assert shown.err.endswith(f"(change files: {len([*location.rglob('*.changes')])})\n")

    copy = shutil.copytree(location, tmp_path / "copy", ignore=shutil.ignore_patterns("changes"))
    assert run(["snapshot", "status", str(copy)]) == 0
    without_changes = capsys.readouterr()
    assert without_changes.out == shown.out
    assert "describe only" not in without_changes.err


@pytest.mark.slow
def test_restoring_up_to_a_gap_needs_an_operator_and_exits_with_status_1(
    location: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    copy = shutil.copytree(location, tmp_path / "copy")
    assert run(["snapshot", "status", str(copy)]) == 0
    for name in "12":
        assert run(["snapshot", "restore", str(copy), "--data-dir", str(tmp_path / name)]) == 0
    first, second = (
        read_member(StorageConfig(tmp_path / directory)).identity for directory in "12"
    )
    assert first == second
    with pytest.raises(BackupError, match="would be open despite its root password"):
        restore_newest(copy, Target("a", tmp_path / "3"), IDENTITY, expects_auth=True)
    restore_newest(copy, Target("a", tmp_path / "3"), IDENTITY)
    assert read(tmp_path / "3")[2].store.key_count == 3

    # Not by position, because a member that has stalled also ships a correction of its clock.
    put = PutRequest(b"b", b"v").encode()
    (second_key,) = [path for path in copy.rglob("*.changes") if put in path.read_bytes()]
    second_key.unlink()
    with pytest.raises(BackupError, match="stopped before this gap"):
        restore_newest(copy, Target("a", tmp_path / "new"), IDENTITY)
    assert run(["snapshot", "status", str(copy)]) == 1
    assert "are missing in" in capsys.readouterr().err
    assert run(["snapshot", "restore", str(copy), "--data-dir", str(tmp_path / "new")]) == 1
    shown = capsys.readouterr()
    assert "restored 1 key " in shown.out
    assert "stopped before this gap" in shown.err


@pytest.mark.slow
def test_member_that_stops_ships_its_last_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyetcd.backup.archive.shipper._FINISH_SECONDS", WAIT_SECONDS)
    with Server(f"--backup-dir={tmp_path}", "--backup-changes-interval=1h") as server:
        wait_for(lambda: metric(server, "changes_last_success_timestamp_seconds"))
        server.client.put("last", "v")
        server.stop()
        assert read_archive(Directory(tmp_path)).data[2].store.key_count == 1


@pytest.mark.slow
def test_stop_that_waits_for_a_client_makes_no_shipment_fail(tmp_path, monkeypatch, caplog):
    finish = Listeners.finish

    async def finish_late(listeners, grace_seconds):
        await asyncio.sleep(grace_seconds)
        await finish(listeners, grace_seconds)

    monkeypatch.setattr("pyetcd.backup.archive.shipper._FINISH_SECONDS", WAIT_SECONDS)
    monkeypatch.setattr(Listeners, "finish", finish_late)
    with Server(f"--backup-dir={tmp_path}", "--backup-changes-interval=100ms") as server:
        wait_until_shipped(server)
        server.stop()
    assert "could not ship" not in caplog.text


@pytest.mark.slow
@needs_etcd
def test_etcd_restores_a_full_backup(location: Path, tmp_path: Path) -> None:
    (backup,) = location.glob("*.db")
    command = [ETCDUTL, "snapshot", "restore", backup, "--data-dir", tmp_path / "restored"]
    subprocess.run(command, check=True, capture_output=True)


@pytest.mark.slow
def test_member_without_backup_directory_serves_and_counts_failures(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    directory = tmp_path / "unmounted"
    with Server(f"--backup-dir={directory}", "--backup-interval=1s") as server:
        wait_for(lambda: f"could not save a backup in {directory}: no such file" in caplog.text)
        assert metric(server, "failures_total") > 0
        server.client.put("k", "v")
        directory.mkdir()
        wait_for(lambda: metric(server, "last_success_timestamp_seconds"))


@pytest.mark.slow
def test_member_with_hanging_backup_disk_serves_and_stops(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    hanging, earlier = threading.Event(), set(threading.enumerate())
    monkeypatch.setattr("pyetcd.backup.archive.worker.TIMEOUT_SECONDS", 0.1)
    monkeypatch.setattr(Directory, "files", lambda *_: hanging.wait() and {})
    flags = "--backup-changes-interval=100ms", "--if-backups-exist=ignore"
    with Server(f"--backup-dir={tmp_path}", *flags) as server:
        wait_for(lambda: metric(server, "failures_total") >= 4)
        server.client.put("k", "v")
        assert sum(thread.name == "backup" for thread in set(threading.enumerate()) - earlier) <= 2
    hanging.set()
    assert "the storage does not respond" in caplog.text


@pytest.mark.slow
def test_backup_that_begins_after_its_member_has_stopped_leaves_no_file(tmp_path, monkeypatch):
    begun, stopped, upload = threading.Event(), threading.Event(), Directory.upload

    def slow_upload(*arguments, **options):
        unfinished = upload(*arguments, **options)
        begun.set()
        stopped.wait(WAIT_SECONDS)
        return unfinished

    monkeypatch.setattr(Directory, "upload", slow_upload)
    with Server(f"--backup-dir={tmp_path}"):
        assert begun.wait(WAIT_SECONDS)
        assert list(tmp_path.iterdir())
    stopped.set()
    wait_for(lambda: not list(tmp_path.iterdir()))
