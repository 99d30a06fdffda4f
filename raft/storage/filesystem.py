"""The storage layer's file operations, behind an interface that tests and the simulator replace.

Tests record the operations and simulate a crash after each one. The simulator keeps files in memory
and injects faults. A failed flush is never retried: the kernel may have dropped the pages that it
could not write, so a second flush could report success even though the data is lost.
"""

import errno
import logging
import os
import secrets
import stat
import sys
import time
from functools import cache
from pathlib import Path
from typing import BinaryIO, Final, Protocol

from raft.storage.removal import remove_gradually

try:
    import fcntl
except ImportError:
    pass  # Windows has no fcntl.

if sys.platform == "win32":
    from raft.storage import windows

log = logging.getLogger(__name__)

# The suffix of files that are still being written.
TEMPORARY: Final = ".tmp"
_ZEROS_BYTES: Final = 1024 * 1024
_DESCRIPTOR_SECONDS: Final = 30.0
_RETRY_SECONDS: Final = 0.01
# The error codes that indicate an unsupported operation. Sandboxes use EPERM. On macOS, ENOTSUP
# differs from EOPNOTSUPP, and network file systems also use ENOTTY.
_UNSUPPORTED: Final = frozenset(
    (errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOTTY, errno.ENOSYS, errno.EINVAL, errno.EPERM)
)


class NoRoom(OSError):
    """The disk is full or the quota is exhausted. Nothing was changed."""


class UnsuitableFileSystem(OSError):
    """The file system lacks an operation that the storage needs. The message includes advice."""


class _Forbidden(UnsuitableFileSystem, PermissionError):
    """A sandbox forbids the operation. Callers expect EPERM to be a PermissionError."""


def _unsuitable(error: OSError, reason: str, path: Path) -> UnsuitableFileSystem:
    kind = _Forbidden if isinstance(error, PermissionError) else UnsuitableFileSystem
    return kind(error.errno, reason, str(path))


def is_full(error: OSError) -> bool:
    """Return whether an error was caused by a full disk or an exhausted quota."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


class Files(Protocol):
    """The file operations that the storage layer needs. Every method may raise OSError."""

    def read(self, path: Path) -> bytes:
        """Return the contents of a file."""

    def open_for_reading(self, path: Path) -> BinaryIO:
        """Open an existing file for reading."""

    def list_directory(self, path: Path) -> list[Path]:
        """Return the paths in a directory in any order, or an empty list if it does not exist."""

    def is_directory(self, path: Path) -> bool:
        """Return whether `path` is an existing directory."""

    def may_be_new(self, path: Path) -> bool:
        """Return whether this program could have created the directory.

        This is false for a mount point, and for a directory whose parent is not readable.
        """

    def is_same(self, path: Path, other: Path) -> bool:
        """Return whether two paths refer to the same directory."""

    def lock(self, path: Path) -> int:
        """Lock a file, creating it if necessary, and return a descriptor that holds the lock.

        Close the descriptor to unlock. Raises BlockingIOError if another process holds the lock.
        """

    def draw_salt(self) -> int:
        """Return 32 unpredictable random bits."""

    def create(self, path: Path) -> int:
        """Create a file, open it for writing and lock it."""

    def open(self, path: Path) -> int:
        """Open an existing file for writing and lock it, as `lock` does."""

    def allocate(self, descriptor: int, size: int) -> None:
        """Extend an empty file to `size` zero bytes, reserving the disk space for them."""

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        """Write `data`, which is durable only after `flush`."""

    def write_durably(self, descriptor: int, data: bytes, offset: int) -> None:
        """Write `data`, and return once it is durable."""

    def flush(self, descriptor: int) -> None:
        """Make a file's contents and size durable."""

    def close(self, descriptor: int) -> None:
        """Close a file without flushing it."""

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file, replacing `target`. This is durable only after `flush_directory`."""

    def remove(self, path: Path) -> None:
        """Remove a file. This is durable only after `flush_directory`."""

    def make_directory(self, path: Path) -> None:
        """Create a directory that other users cannot read.

        This is durable only after calling `flush_directory` on its parent.
        """

    def flush_directory(self, path: Path) -> None:
        """Make a directory's entries durable."""


class DiskFiles:
    """The implementation of `Files` for the local file system."""

    # Whether Python, the kernel and the file system all support RWF_DSYNC. Some containers and old
    # kernels do not.
    _has_dsync = True

    def read(self, path: Path) -> bytes:
        with _open_for_reading(path) as file:
            return file.read()

    def open_for_reading(self, path: Path) -> BinaryIO:
        return _open_for_reading(path)

    def list_directory(self, path: Path) -> list[Path]:
        # Avoid `glob`, which returns nothing for an unreadable directory. A server would then
        # mistake the directory for a new one and replace its log.
        try:
            return [path / name for name in os.listdir(path)]
        except FileNotFoundError:
            return []

    def is_directory(self, path: Path) -> bool:
        # Likewise, `is_dir` returns False for a path that it cannot examine.
        try:
            return stat.S_ISDIR(path.stat().st_mode)
        except FileNotFoundError, NotADirectoryError:
            return False

    def may_be_new(self, path: Path) -> bool:
        parent = path.parent
        return os.access(parent, os.R_OK) and parent.stat().st_dev == path.stat().st_dev

    def is_same(self, path: Path, other: Path) -> bool:
        return path.samefile(other)

    def lock(self, path: Path) -> int:
        return _open_locked(path, os.O_CREAT)

    def draw_salt(self) -> int:
        return secrets.randbits(32)

    def create(self, path: Path) -> int:
        return _open_locked(path, os.O_CREAT | os.O_EXCL)

    def open(self, path: Path) -> int:
        return _open_locked(path, 0)

    def allocate(self, descriptor: int, size: int) -> None:
        if sys.platform == "linux":
            try:
                os.posix_fallocate(descriptor, 0, size)
                return
            except OSError as error:
                if error.errno not in _UNSUPPORTED:
                    raise
        for offset in range(0, size, _ZEROS_BYTES):
            self.write(descriptor, bytes(min(_ZEROS_BYTES, size - offset)), offset)

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        self._write(descriptor, data, offset, 0)

    def write_durably(self, descriptor: int, data: bytes, offset: int) -> None:
        if sys.platform == "linux" and self._has_dsync:
            try:
                # Write and sync in one system call, because the thread has to reacquire the GIL
                # after each call.
                self._write(descriptor, data, offset, os.RWF_DSYNC)
                return
            except AttributeError, NotImplementedError:
                pass  # Python builds that target an old libc (conda-forge, uv) lack RWF_DSYNC.
            except OSError as error:
                if error.errno not in _UNSUPPORTED:
                    raise
            self._has_dsync = False
        self._write(descriptor, data, offset, 0)
        _flush(descriptor)

    def _write(self, descriptor: int, data: bytes, offset: int, flags: int) -> None:
        written = 0
        while written < len(data):
            rest = memoryview(data)[written:]
            if sys.platform == "win32":
                written += windows.write(descriptor, rest, offset + written)
            elif flags:
                written += os.pwritev(descriptor, (rest,), offset + written, flags)
            else:
                # Avoid `os.pwritev` here: it calls pwritev2, which a sandbox may block.
                written += os.pwrite(descriptor, rest, offset + written)

    def flush(self, descriptor: int) -> None:
        _flush(descriptor)

    def close(self, descriptor: int) -> None:
        os.close(descriptor)

    def rename(self, source: Path, target: Path) -> None:
        if sys.platform == "win32":
            windows.rename(source, target)
        else:
            os.rename(source, target)

    def remove(self, path: Path) -> None:
        if sys.platform == "win32":
            windows.remove(path, TEMPORARY)
        else:
            remove_gradually(path, self.flush_directory)

    def make_directory(self, path: Path) -> None:
        os.mkdir(path, 0o700)

    def flush_directory(self, path: Path) -> None:
        if sys.platform == "win32":
            return  # Windows cannot flush a directory.
        descriptor = _open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            if sys.platform == "darwin":
                _flush(descriptor)
            else:
                os.fsync(descriptor)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
            reason = "this file system cannot flush directories; use another one"
            raise _unsuitable(error, reason, path) from error
        finally:
            os.close(descriptor)


@cache
def warn_if_for_development() -> None:
    """Log once if this system's disks should not be trusted with data that matters."""
    if sys.platform == "win32":
        log.warning("use Windows only for development: a power failure may lose or damage the data")


def open_directory(path: Path) -> int:
    """Return a descriptor for `is_at`."""
    if sys.platform == "win32":
        return windows.open_shared(path)
    return os.open(path, os.O_RDONLY)


def is_at(descriptor: int, path: Path) -> bool:
    """Return whether `path` leads to an open file or directory."""
    try:
        named, opened = path.stat(), os.fstat(descriptor)
    except FileNotFoundError, NotADirectoryError:
        return False
    if sys.platform == "win32":
        return named.st_ino == opened.st_ino  # Wine forgets the volume of a renamed file.
    return os.path.samestat(named, opened)


def is_locked(path: Path) -> bool:
    """Return whether any process holds the lock that `DiskFiles.lock` takes."""
    if sys.platform == "win32":
        return windows.is_locked(path)
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return False  # The lock file does not exist yet, or this process is not allowed to read it.
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(descriptor)
    return False


def _open_for_reading(path: Path) -> BinaryIO:
    if sys.platform == "win32":
        return open(path, "rb", opener=lambda *_: windows.open_shared(path))
    return path.open("rb")


def _flush(descriptor: int) -> None:
    if sys.platform == "linux":
        os.fdatasync(descriptor)
        return
    if sys.platform == "darwin":
        try:
            # On macOS, fsync leaves the data in the drive's cache, which a power failure wipes.
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    os.fsync(descriptor)


def _open(path: Path, flags: int) -> int:
    """Open a file, retrying for a while if the process has run out of file descriptors."""
    last_try = time.monotonic() + _DESCRIPTOR_SECONDS
    while True:
        try:
            return os.open(path, flags, 0o600)
        except OSError as error:
            if error.errno not in (errno.EMFILE, errno.ENFILE) or time.monotonic() > last_try:
                raise
        time.sleep(_RETRY_SECONDS)


def _open_locked(path: Path, flags: int) -> int:
    """Open a file for reading and writing, and lock it.

    Because the lock is on the file being written, it is not released until the last write
    completes, even if the process is killed during that write.
    """
    if sys.platform == "win32":
        return windows.open_locked(path, flags)
    descriptor = _open(path, os.O_RDWR | flags)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        os.close(descriptor)
        raise BlockingIOError(error.errno, "in use by another process", str(path)) from error
    except OSError as error:
        os.close(descriptor)
        if error.errno in (errno.ENOLCK, *_UNSUPPORTED):
            reason = "this file system or sandbox has no locks (flock); use another one"
            raise _unsuitable(error, reason, path) from error
        raise
    return descriptor
