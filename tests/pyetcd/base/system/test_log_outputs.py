"""Tests of the files, the journal and the JSON of the log."""

import gzip
import json
import logging
import os
import socket
import sys
import threading
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from pyetcd.base.system.log_outputs import Journal, LogFile, Rotation
from pyetcd.base.system.logs import json_line
from tests.support.platforms import needs_linux


def record(text: str = "text", level: int = logging.WARNING, **fields: object) -> logging.LogRecord:
    """Return a record of the package `etcdserver`."""
    made = logging.LogRecord("pyetcd.server.apply", level, "apply.py", 12, text, (), None)
    made.created = 1_000_000_000.25
    made.fields = fields
    return made


def test_json_field_names_match_etcd() -> None:
    first = json.loads(json_line(record('a "b"\n', error="E")))
    try:
        raise ValueError("bad")
    except ValueError:
        with_error = record(level=logging.CRITICAL)
        with_error.exc_info = sys.exc_info()
    second = json.loads(json_line(with_error))
    assert first == {
        "level": "warn",
        "ts": "2001-09-09T01:46:40.250000Z",
        "caller": "etcdserver/apply.py:12",
        "msg": 'a "b"\n',
        "error": "E",
    }
    assert second["level"] == "fatal"
    assert second["stacktrace"].endswith("ValueError: bad")


def test_moved_file_is_recreated(tmp_path: Path) -> None:
    """As `logrotate` does it."""
    path = tmp_path / "log"
    file = LogFile(path)
    file.write(["a\n"])
    path.rename(tmp_path / "log.1")
    file.write(["b\n"])
    assert ((tmp_path / "log.1").read_text(), path.read_text()) == ("a\n", "b\n")
    file.close()


def test_lines_are_kept_while_no_file_can_be_created(tmp_path: Path) -> None:
    directory, moved = tmp_path / "logs", tmp_path / "moved"
    directory.mkdir()
    with closing(LogFile(directory / "log")) as file:
        file.write(["a"])
        directory.rename(moved)
        file.write(["b"])
        assert (moved / "log").read_text() == "ab"
        directory.mkdir()
        file.write(["c"])
        assert (directory / "log").read_text() == "c"


def test_logging_continues_while_a_full_file_cannot_be_rotated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError

    monkeypatch.setattr(Path, "rename", refuse)
    with closing(LogFile(tmp_path / "log", Rotation(maxsize=1))) as file:
        file.write(["a" * (1 << 20)])
        file.write(["b"])
    assert (tmp_path / "log").stat().st_size == (1 << 20) + 1


@pytest.mark.parametrize("compress", [False, True])
def test_full_file_is_rotated_and_the_oldest_is_deleted(
    tmp_path: Path, compress: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    oldest, other = tmp_path / "etcd-2001-01-01T00-00-00.000.log", tmp_path / "etcd-other.log"
    oldest.touch()
    other.touch()
    path = tmp_path / "etcd.log"
    threads: list[threading.Thread] = []
    monkeypatch.setattr(threading.Thread, "start", lambda thread: threads.append(thread))
    file = LogFile(path, Rotation(maxsize=1, maxbackups=1, compress=compress))
    file.write(["a" * (1 << 20)])
    assert not threads
    file.write(["b"])
    threads[0].run()
    file.close()
    assert path.read_text() == "b"
    assert not oldest.exists()
    assert other.exists()
    (old,) = set(tmp_path.iterdir()) - {path, other}
    content = gzip.decompress(old.read_bytes()) if compress else old.read_bytes()
    assert content == b"a" * (1 << 20)


@needs_linux("systemd")
def test_journal_gets_priority_and_text(tmp_path: Path) -> None:
    path = str(tmp_path / "socket")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
        journal.bind(path)
        with closing(Journal(path)) as output:
            output.write([Journal.line(record())])
        fields = journal.recv(1000)
    assert fields.startswith(b"PRIORITY=4\nSYSLOG_IDENTIFIER=")
    text = b"etcdserver: text"
    assert fields.endswith(b"MESSAGE\n" + len(text).to_bytes(8, "little") + text + b"\n")


@needs_linux("systemd")
def test_long_line_is_truncated_for_the_journal(tmp_path: Path) -> None:
    path = str(tmp_path / "socket")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
        journal.bind(path)
        with closing(Journal(path)) as output:
            output.write([Journal.line(record("x" * 300_000))])
        assert journal.recv(1 << 20).endswith(b"xxx... (300012 bytes)\n")


@needs_linux("systemd")
def test_missing_journal_is_reported(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError) as error:
        Journal(str(tmp_path / "none"))
    assert error.value.filename == str(tmp_path / "none")


@pytest.mark.parametrize("maxage", [0, 2])
@pytest.mark.parametrize("maxbackups", [0, 2, 4])
def test_rotation_deletes_only_its_own_files_beyond_either_limit(
    tmp_path, monkeypatch, maxage, maxbackups
):
    # Each file is one day older than the one before.
    own = [f"a.b-2001-01-0{9 - age}T00-00-00.000.log{'.gz' * (age % 2)}" for age in range(4)]
    others = [f"audit-{own[0]}", f"{own[0]}.kept", own[0].replace("a.b", "a-b"), own[0][:-4]]
    for age, name in enumerate(own + others):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (0, time.time() - (age + 0.5) * 86400))
    with (
        closing(
            LogFile(tmp_path / "a.b.log", Rotation(1, maxage, maxbackups, compress=True))
        ) as file,
        monkeypatch.context() as patch,
    ):
        patch.setattr(threading.Thread, "start", threading.Thread.run)
        file.write(["a" * (2 << 20)])
    kept = own[: maxage or None][: maxbackups - 1 if maxbackups else None]
    assert [name for name in own + others if (tmp_path / name).exists()] == kept + others


@pytest.mark.parametrize("failing", ["", "flush_file", "flush_directory"])
def test_rotated_file_is_deleted_only_once_its_compressed_copy_is_durable(
    tmp_path, monkeypatch, failing
):
    def fail(_):
        raise OSError("the power has failed")

    path = tmp_path / "a.log"
    path.write_text("old")
    path.chmod(0o640)
    with closing(LogFile(path, Rotation(1, compress=True))) as file, monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", threading.Thread.run)
        if failing:
            patch.setattr(f"pyetcd.base.system.files.{failing}", fail)
        file.write(["a" * (1 << 20)])
    assert [old.read_text() for old in tmp_path.glob("a-*.log")] == (["old"] if failing else [])
    assert {old.stat().st_mode & 0o777 for old in tmp_path.glob("a-*")} == {0o640}


@pytest.mark.slow
def test_rotation_recovers_from_failures_on_an_imitation_of_windows(tmp_path, monkeypatch):
    def rename(path, target, original=Path.rename):
        assert file._file.closed
        if errors:
            raise errors.pop()
        original(path, target)

    errors = [PermissionError(), OSError("I/O error")]
    monkeypatch.setattr("pyetcd.base.system.log_outputs.sys", SimpleNamespace(platform="win32"))
    monkeypatch.setattr(Path, "rename", rename)
    monkeypatch.setattr(LogFile, "_clean", lambda *_: None)
    with closing(LogFile(tmp_path / "log", Rotation(maxsize=1))) as file:
        file.write(["a" * (1 << 20)])
        with pytest.raises(OSError, match="I/O error"):
            file.write(["b"])
        for line in "cde":
            file.write([line])
    assert [path.read_text()[-3:] for path in sorted(tmp_path.iterdir())] == ["e", "acd"]
