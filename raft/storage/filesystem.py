"""File operations of the storage, behind an interface that tests and the simulator implement too.

Tests record the operations and try a crash after each of them. The simulator keeps files in memory
and injects faults. No operation is repeated after it failed: after a failed flush the kernel may
have dropped the pages that it could not write, and a second flush would succeed without them.
"""

import errno
import os
import secrets
import sys
import time
from pathlib import Path
from typing import BinaryIO, Final, Protocol

from raft.storage.removal import remove_gradually

try:
    import fcntl
except ImportError:
    pass  # on Windows

# The end of the name of an incomplete file.
TEMPORARY: Final = ".tmp"
_ZEROS_BYTES: Final = 1024 * 1024
_DESCRIPTOR_SECONDS: Final = 30.0
_RETRY_SECONDS: Final = 0.01
# The errors of kernels, file systems and sandboxes (EPERM) that do not support an operation. On
# macOS, ENOTSUP is another number than EOPNOTSUPP, and disks of other machines use ENOTTY, too.
_UNSUPPORTED: Final = frozenset(
    (errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOTTY, errno.ENOSYS, errno.EINVAL, errno.EPERM)
)


class NoRoom(OSError):
    """The disk or the quota is full. Nothing was changed."""


def is_full(error: OSError) -> bool:
    """Whether an operation failed because the disk or the quota is full."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


class Files(Protocol):
    """The file operations of the storage. Every method may raise OSError."""

    def read(self, path: Path) -> bytes:
        """Return the content of a file."""

    def open_for_reading(self, path: Path) -> BinaryIO:
        """Open an existing file for reading."""

    def list_directory(self, path: Path) -> list[Path]:
        """Return the paths in a directory in any order, or none if it does not exist."""

    def is_directory(self, path: Path) -> bool:
        """Say whether a directory exists."""

    def may_be_new(self, path: Path) -> bool:
        """Say whether this program may have created a directory.

        It has not if the directory is a mount point or its parent is not readable.
        """

    def is_same(self, path: Path, other: Path) -> bool:
        """Say whether two paths lead to one directory."""

    def lock(self, path: Path) -> int:
        """Lock a file, which is created if need be, until it is closed.

        Raises BlockingIOError when another process has locked it.
        """

    def draw_salt(self) -> int:
        """Return 32 random bits that no user can predict."""

    def create(self, path: Path) -> int:
        """Create a file, open it for writing and lock it."""

    def open(self, path: Path) -> int:
        """Open an existing file for writing and lock it, as `lock` does."""

    def allocate(self, descriptor: int, size: int) -> None:
        """Grow an empty file to `size` zero bytes, and reserve their room on the disk."""

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        """Write `data`, which is durable only after `flush`."""

    def write_durably(self, descriptor: int, data: bytes, offset: int) -> None:
        """Write `data` and return when it is on the disk."""

    def flush(self, descriptor: int) -> None:
        """Make all writes to a file durable, and its size."""

    def close(self, descriptor: int) -> None:
        """Close a file without a flush."""

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file and replace `target`. Durable only after `flush_directory`."""

    def remove(self, path: Path) -> None:
        """Remove a file. Durable only after `flush_directory`."""

    def make_directory(self, path: Path) -> None:
        """Make a directory that other users cannot read.

        Durable only after `flush_directory` of its parent.
        """

    def flush_directory(self, path: Path) -> None:
        """Make all names in a directory durable."""


class DiskFiles:
    """The files of this machine."""

    # Whether Python, the kernel and the file system know RWF_DSYNC. Some containers and old kernels
    # do not.
    _has_dsync = True

    def read(self, path: Path) -> bytes:
        return path.read_bytes()

    def open_for_reading(self, path: Path) -> BinaryIO:
        return path.open("rb")

    def list_directory(self, path: Path) -> list[Path]:
        # Not `Path.glob`, which returns nothing for a directory that it cannot read. A member would
        # take that for a new directory, and replace its log.
        try:
            return [path / name for name in os.listdir(path)]
        except FileNotFoundError:
            return []

    def is_directory(self, path: Path) -> bool:
        return path.is_dir()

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
                # One system call instead of two, because the thread has to wait for the interpreter
                # after each of them.
                self._write(descriptor, data, offset, os.RWF_DSYNC)
                return
            except (AttributeError, NotImplementedError):
                pass  # Python was built for an old C library, as those of conda-forge and uv are
            except OSError as error:
                if error.errno not in _UNSUPPORTED:
                    raise
            self._has_dsync = False
        self._write(descriptor, data, offset, 0)
        _flush(descriptor)

    def _write(self, descriptor: int, data: bytes, offset: int, flags: int) -> None:
        if sys.platform == "win32":
            raise AssertionError("`_open_locked` raises")
        written = 0
        while written < len(data):
            rest = memoryview(data)[written:]
            if flags:
                written += os.pwritev(descriptor, (rest,), offset + written, flags)
            else:
                # `os.pwritev` uses the system call pwritev2, which a sandbox may refuse.
                written += os.pwrite(descriptor, rest, offset + written)

    def flush(self, descriptor: int) -> None:
        _flush(descriptor)

    def close(self, descriptor: int) -> None:
        os.close(descriptor)

    def rename(self, source: Path, target: Path) -> None:
        os.rename(source, target)

    def remove(self, path: Path) -> None:
        remove_gradually(path, self.flush_directory)

    def make_directory(self, path: Path) -> None:
        os.mkdir(path, 0o700)

    def flush_directory(self, path: Path) -> None:
        if sys.platform == "win32":
            return  # There, programs cannot flush a directory.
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
            raise OSError(error.errno, reason, str(path)) from error
        finally:
            os.close(descriptor)


def _flush(descriptor: int) -> None:
    if sys.platform == "linux":
        os.fdatasync(descriptor)
        return
    if sys.platform == "darwin":
        try:
            # There, fsync leaves the data in the disk's cache, which a power loss empties.
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    os.fsync(descriptor)


def _open(path: Path, flags: int) -> int:
    """Open a file. Wait if connections occupy all file descriptors for a moment."""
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

    The lock belongs to the very file that is written. So the kernel keeps it until the last write
    has ended, also when the process was killed during this write.
    """
    if sys.platform == "win32":
        reason = "Windows is not supported for data on a disk; --data-dir memory: needs none"
        raise OSError(errno.EOPNOTSUPP, reason, str(path))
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
            raise OSError(error.errno, reason, str(path)) from error
        raise
    return descriptor
