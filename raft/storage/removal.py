"""Removes large files without stalling the writes to the log.

Freeing a file's blocks occupies the disk, above all if it is mounted with `discard`, and a flush of
the log waits meanwhile: about half a millisecond per megabyte. So large files are freed in pieces.
"""

import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

with suppress(ImportError):  # on Windows
    import fcntl

PIECE_BYTES: Final = 4 << 20


def remove_gradually(path: Path, flush_directory: Callable[[Path], None]) -> None:
    """Remove a file. Whoever still has it open, or has another link to it, can read all of it."""
    descriptor = _open_if_large(path)
    if descriptor is None:
        os.unlink(path)
        return
    try:
        os.unlink(path)
        # Otherwise a power loss could bring the name back with a truncated file, which is damage.
        flush_directory(path.parent)
        # After an error, closing the file frees the rest.
        with suppress(OSError):
            status = os.fstat(descriptor)
            if status.st_nlink == 0 and _is_only_user(descriptor):
                for size in range(status.st_size - PIECE_BYTES, 0, -PIECE_BYTES):
                    os.ftruncate(descriptor, size)
    finally:
        os.close(descriptor)


def _open_if_large(path: Path) -> int | None:
    if sys.platform == "linux":
        with suppress(OSError):
            if os.lstat(path).st_size > 2 * PIECE_BYTES:
                return os.open(path, os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    return None


def _is_only_user(descriptor: int) -> bool:
    """Tell whether the file has no other descriptor, in which case Linux grants a write lease."""
    if sys.platform == "linux":
        with suppress(OSError):
            # Opening a leased file signals its holder, and the default signal would be fatal.
            fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)
            fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
            return True
    return False
