"""The file operations that differ on Windows. Only `raft.storage.filesystem` calls them.

Whoever opens a file on Windows decides what others may do with it meanwhile. Python's `open`
forbids renaming and deleting it, so these functions call CreateFileW themselves. Virus scanners and
indexers briefly forbid such things too, so every operation on a path is retried.
"""

import ctypes
import errno
import os
import secrets
import sys
import time
from collections.abc import Callable
from ctypes import wintypes
from functools import cache
from pathlib import Path
from typing import Final
lazy import msvcrt

# How long to wait for another program to close a file
HELD_SECONDS: Final = 10.0
_RETRY_SECONDS: Final = 0.02

_GENERIC_READ: Final = 0x8000_0000
_GENERIC_WRITE: Final = 0x4000_0000
# FILE_SHARE_READ and FILE_SHARE_DELETE, which also allows renaming; then FILE_SHARE_WRITE as well
_SHARE_EXCEPT_WRITING: Final = 0x1 | 0x4
_SHARE_ALL: Final = _SHARE_EXCEPT_WRITING | 0x2
# CREATE_NEW, OPEN_EXISTING and OPEN_ALWAYS, by the flags of `os.open`
_DISPOSITIONS: Final = {os.O_CREAT | os.O_EXCL: 1, 0: 3, os.O_CREAT: 4}
# Required to open a directory
_FILE_FLAG_BACKUP_SEMANTICS: Final = 0x0200_0000
_MOVEFILE_REPLACE_EXISTING: Final = 0x1
_MOVEFILE_WRITE_THROUGH: Final = 0x8
_ERROR_ACCESS_DENIED: Final = 5
_ERROR_SHARING_VIOLATION: Final = 32


def open_locked(path: Path, flags: int) -> int:
    """Open a file for writing. The lock consists in not sharing it with other writers."""

    def attempt() -> int:
        try:
            return _open(path, _GENERIC_READ | _GENERIC_WRITE, _SHARE_EXCEPT_WRITING, flags)
        except PermissionError as error:
            if not is_locked(path):
                raise
            raise BlockingIOError(errno.EAGAIN, "in use by another process", str(path)) from error

    return _retry(attempt, _ERROR_SHARING_VIOLATION)


def open_shared(path: Path) -> int:
    """Open a file or a directory for reading, without restricting anyone else."""
    return _retry(lambda: _open(path, _GENERIC_READ, _SHARE_ALL), _ERROR_SHARING_VIOLATION)


def is_locked(path: Path) -> bool:
    """Return whether a file is open for writing, as opposed to being held by a scanner."""
    try:
        # While this is open, no scanner can take the file for itself.
        reader = _open(path, _GENERIC_READ, _SHARE_ALL)
    except OSError:
        return False
    try:
        os.close(_open(path, _GENERIC_READ, _SHARE_EXCEPT_WRITING))
    except OSError as error:
        return isinstance(error, PermissionError)
    finally:
        os.close(reader)
    return False


def write(descriptor: int, data: memoryview, offset: int) -> int:
    """Act like `os.pwrite`, provided that only one thread at a time uses the descriptor."""
    os.lseek(descriptor, offset, os.SEEK_SET)
    return os.write(descriptor, data)


def rename(source: Path, target: Path) -> None:
    """Rename a file. The change is written through, because its directory cannot be flushed."""

    def attempt() -> None:
        flags = _MOVEFILE_REPLACE_EXISTING | _MOVEFILE_WRITE_THROUGH
        if not _kernel().MoveFileExW(str(source), str(target), flags):
            raise _last_error(source)

    # Access is denied while the target is open.
    _retry(attempt, _ERROR_SHARING_VIOLATION, _ERROR_ACCESS_DENIED)


def remove(path: Path, temporary_suffix: str) -> None:
    """Remove a file, and free its name at once.

    A deleted file can stay in its directory until its last reader closes it, so rename it first.
    """
    removed = path.with_name(f"removed-{secrets.token_hex(8)}{temporary_suffix}")
    rename(path, removed)
    _retry(removed.unlink, _ERROR_SHARING_VIOLATION, _ERROR_ACCESS_DENIED)


def _retry[T](attempt: Callable[[], T], *codes: int) -> T:
    last_try = time.monotonic() + HELD_SECONDS
    while True:
        try:
            return attempt()
        except OSError as error:
            if getattr(error, "winerror", None) not in codes or time.monotonic() > last_try:
                raise
        time.sleep(_RETRY_SECONDS)


def _open(path: Path, access: int, sharing: int, flags: int = 0) -> int:
    if sys.platform != "win32":
        raise AssertionError("only for Windows")
    handle = _kernel().CreateFileW(
        str(path), access, sharing, None, _DISPOSITIONS[flags], _FILE_FLAG_BACKUP_SEMANTICS, None
    )
    if handle == wintypes.HANDLE(-1).value:
        raise _last_error(path)
    try:
        # The descriptor takes over the handle. Without O_TEXT, it does not translate line ends.
        return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)
    except OSError:
        _kernel().CloseHandle(wintypes.HANDLE(handle))
        raise


@cache
def _kernel() -> ctypes.CDLL:
    if sys.platform != "win32":
        raise AssertionError("only for Windows")
    kernel = ctypes.WinDLL("kernel32", use_last_error=True)
    text, number, pointer = wintypes.LPCWSTR, wintypes.DWORD, wintypes.LPVOID
    kernel.CreateFileW.argtypes = text, number, number, pointer, number, number, wintypes.HANDLE
    kernel.CreateFileW.restype = wintypes.HANDLE
    kernel.MoveFileExW.argtypes = text, text, number
    return kernel


def _last_error(path: Path) -> OSError:
    if sys.platform != "win32":
        raise AssertionError("only for Windows")
    code = ctypes.get_last_error()
    return OSError(None, ctypes.FormatError(code).rstrip("."), str(path), code)
