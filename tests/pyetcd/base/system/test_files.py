"""Private files stay private, and flushes reach the drive on macOS too."""

import errno
import fcntl
import os
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from pyetcd.base.system import files
from pyetcd.base.system.files import create_private, descriptor_of, flush_directory, flush_file

F_FULLFSYNC = 51
ROOT = Path(__file__).parents[4]


def test_private_file_is_never_written_through_a_symlink(tmp_path: Path) -> None:
    path, other = tmp_path / "backup", tmp_path / "other"
    other.touch()
    path.symlink_to(other)
    with create_private(path) as file:
        assert path.stat().st_mode & 0o777 == 0o600
        path.unlink()
        path.symlink_to(other)
        file.write(b"password hash")
    assert other.read_bytes() == b""


def pretend_macos(monkeypatch: pytest.MonkeyPatch, error: int = 0) -> list[str]:
    """Record the kinds of flushes. With `error`, the full ones fail."""
    flushes: list[str] = []

    def flush_fully(_descriptor: int, command: int) -> None:
        assert command == F_FULLFSYNC
        if error:
            raise OSError(error, os.strerror(error))
        flushes.append("full")

    monkeypatch.setattr(files, "sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", flush_fully)
    monkeypatch.setattr(os, "fsync", lambda _: flushes.append("plain"))
    return flushes


@pytest.mark.parametrize(
    ("error", "kind"), [(0, "full"), (errno.ENOTSUP, "plain"), (errno.ENOTTY, "plain")]
)
def test_macos_flushes_the_drive_cache_where_possible(
    error: int, kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flushes = pretend_macos(monkeypatch, error)
    with create_private(tmp_path / "a") as file:
        file.write(b"data")
        flush_file(file)
        assert (tmp_path / "a").read_bytes() == b"data"
    flush_directory(tmp_path)
    assert flushes == [kind, kind]


def test_failed_flush_is_not_masked_by_a_second_flush(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flushes = pretend_macos(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match="Input/output error"):
        flush_directory(tmp_path)
    assert flushes == []


def test_flushing_a_directory_closes_its_descriptor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    descriptors: list[int] = []
    monkeypatch.setattr(files, "_flush", descriptors.append)
    flush_directory(tmp_path)
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(descriptors[0])


def test_file_with_a_numeric_name_is_not_mistaken_for_a_descriptor(tmp_path: Path) -> None:
    assert descriptor_of(tmp_path / "1") is None


@pytest.mark.slow
@pytest.mark.every_build
def test_only_the_modules_that_handle_macos_call_fsync() -> None:
    callers = {
        path.relative_to(ROOT).as_posix()
        for package in ("pyetcd", "raft")
        for path in (ROOT / package).rglob("*.py")
        if re.search(rb"os\.f(data)?sync", path.read_bytes())
    }
    assert callers == {"pyetcd/base/system/files.py", "raft/storage/filesystem.py"}


def test_failed_replacement_leaves_only_the_old_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "file"
    files.temporary_path(path).write_bytes(b"left by a crash")
    files.replace_file(path, b"old", mode=0o640)
    pretend_macos(monkeypatch, errno.ENOSPC)
    with pytest.raises(OSError, match=r"No space left.*/file"):
        files.replace_file(path, b"new")
    assert list(tmp_path.iterdir()) == [path]
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"old", 0o640)
