"""Creates private files, replaces files safely, and makes changes durable.

Failures raise OSError. `raft.storage.filesystem` has similar flush functions. The two sets cannot
be merged, because the client, which needs this module, is also shipped without raft.
"""

import errno
import os
import re
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, BinaryIO, Final, Self
lazy import fcntl

from pyetcd.base.system import probe

# On macOS, these errors mean that a file system, such as a network share, lacks F_FULLFSYNC.
_UNSUPPORTED: Final = frozenset(
    (errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOTTY, errno.ENOSYS, errno.EINVAL, errno.EPERM)
)
# The longest chain of symbolic links that Linux follows
_MAX_LINKS: Final = 40
# On Windows, a file that a virus scanner has open causes ERROR_ACCESS_DENIED or
# ERROR_SHARING_VIOLATION. If it was deleted anyway, its directory causes ERROR_DIR_NOT_EMPTY.
_HELD: Final = (5, 32, 145)
_HELD_SECONDS: Final = 10.0
_RETRY_SECONDS: Final = 0.02


def private_opener(name: str, flags: int) -> int:
    """An `opener` for `open` that makes a new file accessible only to this user."""
    return os.open(name, flags, 0o600)


def create_private(path: Path) -> BinaryIO:
    """Replace `path` with an empty file that only this user can read, and open it for writing.

    The file is created and opened in one call. Otherwise, another user with write access to the
    directory could swap in a different file between the two steps.
    """
    remove(path)
    return open(path, "xb", opener=private_opener)


class Replacement:
    """A private temporary file that takes the place of `path` when it is committed.

    After a crash or an error, `path` has either its old content or all of the new. Leaving a `with`
    block without a commit deletes the temporary file.
    """

    def __init__(self, path: Path, temporary: Path | None = None) -> None:
        """Pass a unique `temporary` path if several writers can replace `path` at once."""
        self._path = path
        self.temporary = temporary or temporary_path(path)
        self.file = create_private(self.temporary)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.abort()

    def commit(self) -> None:
        flush_file(self.file)
        self.file.close()  # Windows cannot rename an open file.
        retry_while_held(lambda: self.temporary.replace(self._path))
        with suppress(PermissionError):  # A write-only directory cannot be opened.
            flush_directory(self._path.parent)

    def abort(self) -> None:
        with suppress(OSError):  # Closing flushes the buffer, which fails on a full disk.
            self.file.close()
        remove(self.temporary)


def replace_file(
    path: Path, content: bytes, *, mode: int | None = None, temporary: Path | None = None
) -> None:
    """Write a file atomically and durably. Without `mode`, only this user can access it."""
    try:
        with Replacement(path, temporary) as replacement:
            replacement.file.write(content)
            if mode is not None:
                replacement.temporary.chmod(mode)
            replacement.commit()
    except OSError as error:
        error.filename = error.filename or str(path)
        raise


def temporary_path(path: Path) -> Path:
    """Return the file that a crash can leave beside `path`, until that is replaced again."""
    return path.with_name(f".{path.name}.new")


def rename(source: Path, target: Path) -> None:
    """Rename a directory, or a file, which replaces any file at `target`."""
    if sys.platform == "win32" and not probe.is_dir(source):
        retry_while_held(lambda: source.replace(target))
    else:
        retry_while_held(lambda: source.rename(target))


def remove(path: Path) -> None:
    """Remove a file if it exists."""
    retry_while_held(lambda: path.unlink(missing_ok=True))


def retry_while_held(change: Callable[[], object]) -> None:
    """Rename or remove something, waiting for a while if Windows refuses because it is open."""
    for _ in range(round(_HELD_SECONDS / _RETRY_SECONDS)):
        try:
            change()
            return
        except OSError as error:
            if getattr(error, "winerror", None) not in _HELD:
                raise
        time.sleep(_RETRY_SECONDS)
    change()


def flush_file(file: IO[Any]) -> None:
    """Make everything that was written to an open file durable."""
    file.flush()
    _flush(file.fileno())


def flush_directory(path: Path) -> None:
    """Make changes to a directory's entries (creations, renames and deletions) durable."""
    if sys.platform == "win32":
        return  # Windows cannot flush a directory.
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        _flush(descriptor)
    finally:
        os.close(descriptor)


def _flush(descriptor: int) -> None:
    if sys.platform == "darwin":
        try:
            # On macOS, fsync leaves the data in the drive's cache, which a power failure wipes.
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    os.fsync(descriptor)


def descriptor_of(path: Path) -> int | None:
    """Return the file descriptor that a path such as /dev/stdout or /dev/fd/3 names, or None."""
    descriptors = os.path.realpath("/dev/fd")
    for _ in range(_MAX_LINKS):
        if path.name.isdecimal() and os.path.realpath(path.parent) == descriptors:
            return int(path.name)
        if not probe.is_symlink(path):
            break
        path = path.parent / path.readlink()
    return None


def is_mount_point(path: Path) -> bool:
    """Unlike `os.path.ismount`, this also finds a bind mount within one file system on Linux."""
    if os.path.ismount(path):
        return True
    escaped = re.sub(
        rb"[ \t\n\\]", lambda found: b"\\%03o" % found[0][0], os.fsencode(os.path.realpath(path))
    )
    try:
        mounts = Path("/proc/self/mountinfo").read_bytes()
    except OSError:
        return False
    return any(line.split(b" ")[4:5] == [escaped] for line in mounts.splitlines())
