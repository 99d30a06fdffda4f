"""File operations write all bytes or raise an error."""

import errno
import fcntl
import os
import resource
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import NoReturn

import pytest

from raft.storage import filesystem
from raft.storage.filesystem import DiskFiles, UnsuitableFileSystem
from tests.raft.storage.conftest import F_FULLFSYNC
from tests.support.platforms import needs_linux


def test_partial_write_continues_until_an_error(tmp_path: Path) -> None:
    files = DiskFiles()
    descriptor = files.create(tmp_path / "a")
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (5000, hard))
    try:
        with pytest.raises(OSError, match="File too large"):
            files.write_durably(descriptor, bytes(9000), 0)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    files.close(descriptor)
    assert (tmp_path / "a").stat().st_size == 5000


def refuse(number: int) -> Callable[..., NoReturn]:
    """Return a system call that fails."""

    def call(*_: object) -> NoReturn:
        raise OSError(number, os.strerror(number)) if number else NotImplementedError

    return call


@pytest.mark.parametrize("has_flag", [True, False])
@pytest.mark.parametrize("number", [errno.EOPNOTSUPP, errno.EPERM, 0])
@needs_linux("fdatasync")
def test_write_without_rwf_dsync_is_flushed(
    number: int, has_flag: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Pythons of conda-forge lack the flag, and their `pwritev` accepts no flags."""
    files = DiskFiles()
    descriptor = files.create(tmp_path / "a")
    flushed: list[int] = []

    if not has_flag:
        monkeypatch.delattr(os, "RWF_DSYNC", raising=False)
    monkeypatch.setattr(os, "pwritev", refuse(number))
    monkeypatch.setattr(os, "fdatasync", flushed.append)
    for offset in range(3):
        files.write_durably(descriptor, b"x", offset)
    assert flushed == [descriptor] * 3
    assert (tmp_path / "a").read_bytes() == b"xxx"
    files.close(descriptor)


@pytest.mark.parametrize("number", [errno.ENOTSUP, errno.ENOTTY, errno.EINVAL, errno.EIO])
def test_macos_falls_back_to_a_plain_flush_if_full_flush_is_unsupported(
    number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Network shares refuse F_FULLFSYNC. After a real error, no second flush may hide it."""
    flushed: list[int] = []
    monkeypatch.setattr(filesystem, "sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(os, "fsync", flushed.append)
    monkeypatch.setattr(
        filesystem, "fcntl", SimpleNamespace(fcntl=refuse(number), F_FULLFSYNC=F_FULLFSYNC)
    )
    if number == errno.EIO:
        with pytest.raises(OSError, match="Input/output error"):
            DiskFiles().flush(7)
    else:
        DiskFiles().flush(7)
    assert flushed == ([] if number == errno.EIO else [7])


def test_file_waits_for_a_free_descriptor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real_open, failures = os.open, [errno.EMFILE, errno.ENFILE]

    def open_later(path: Path, flags: int, mode: int) -> int:
        return refuse(failures.pop())() if failures else real_open(path, flags, mode)

    files = DiskFiles()
    monkeypatch.setattr(os, "open", open_later)
    files.close(files.create(tmp_path / "a"))
    assert not failures
    monkeypatch.setattr(filesystem, "_DESCRIPTOR_SECONDS", 0)
    failures += [errno.EMFILE] * 100
    with pytest.raises(OSError, match="Too many open files"):
        files.create(tmp_path / "b")


@needs_linux("fallocate")
def test_file_without_fallocate_is_filled_with_zeros(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = DiskFiles()
    descriptor = files.create(tmp_path / "a")
    size = 3 * 1024 * 1024 // 2
    monkeypatch.setattr(os, "posix_fallocate", refuse(errno.EOPNOTSUPP))
    files.allocate(descriptor, size)
    assert (tmp_path / "a").read_bytes() == bytes(size)
    monkeypatch.setattr(os, "posix_fallocate", refuse(errno.ENOSPC))
    with pytest.raises(OSError, match="No space left"):
        files.allocate(descriptor, size)
    files.close(descriptor)


def test_file_system_without_locks_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fcntl, "flock", refuse(errno.ENOLCK))
    with pytest.raises(
        UnsuitableFileSystem, match=r"has no locks \(flock\); use another one: .*/a"
    ):
        DiskFiles().create(tmp_path / "a")


@pytest.mark.parametrize("code", [errno.EPERM, errno.EINVAL])
@pytest.mark.parametrize(("operation", "name"), [("lock", "a"), ("flush_directory", "")])
def test_only_a_forbidden_operation_is_a_permission_error(
    tmp_path, monkeypatch, code, operation, name
):
    for function in ("fcntl.flock", "fcntl.fcntl", "os.fsync"):
        monkeypatch.setattr(function, refuse(code))
    with pytest.raises(UnsuitableFileSystem) as raised:
        getattr(DiskFiles(), operation)(tmp_path / name)
    assert raised.value.errno == code
    assert isinstance(raised.value, PermissionError) == (code == errno.EPERM)


def test_unlistable_directory_is_not_treated_as_empty(tmp_path: Path) -> None:
    files = DiskFiles()
    assert files.list_directory(tmp_path / "missing") == []
    (tmp_path / "a").touch()
    assert files.list_directory(tmp_path) == [tmp_path / "a"]
    with pytest.raises(OSError, match="Not a directory"):
        files.list_directory(tmp_path / "a")


@needs_linux("its limit on names")
def test_path_that_cannot_be_examined_is_not_treated_as_missing(tmp_path: Path) -> None:
    files = DiskFiles()
    (tmp_path / "a").touch()
    found = [files.is_directory(tmp_path / name) for name in (".", "a", "a/b", "missing")]
    assert found == [True, False, False, False]
    with pytest.raises(OSError, match="too long"):
        files.is_directory(tmp_path / ("a" * 300))


@needs_linux("/proc")
def test_parent_of_mount_point_is_not_flushed(tmp_path: Path) -> None:
    assert DiskFiles().may_be_new(tmp_path)
    assert not DiskFiles().may_be_new(Path("/proc"))


@needs_linux("/proc")
def test_file_system_that_cannot_flush_directories_is_refused() -> None:
    with pytest.raises(
        UnsuitableFileSystem, match="cannot flush directories; use another one: '/proc'"
    ):
        DiskFiles().flush_directory(Path("/proc"))
