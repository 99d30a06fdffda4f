"""Removes large files without stalling log writes.

Freeing a file's blocks keeps the disk busy, especially with the `discard` mount option, and delays
log flushes by about half a millisecond per megabyte. Large files are therefore freed in pieces.
"""

import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

with suppress(ImportError):  # Windows has no fcntl.
    import fcntl

PIECE_BYTES: Final = 4 << 20


def remove_gradually(path: Path, flush_directory: Callable[[Path], None]) -> None:
    """Remove a file, leaving its contents intact for any other open descriptors or hard links."""
    descriptor = _open_if_large(path)
    if descriptor is None:
        os.unlink(path)
        return
    try:
        os.unlink(path)
        # Sync the unlink before truncating, or a power failure could bring the file back damaged.
        flush_directory(path.parent)
        # If truncating fails, closing the file frees the remaining blocks.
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
    """Return whether this is the file's only descriptor, by trying to take a write lease on it."""
    if sys.platform == "linux":
        with suppress(OSError):
            # If another process opens a leased file, the lease holder gets a signal. Ask for
            # SIGURG, which is harmless, because the default (SIGIO) would kill this process.
            fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)
            fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
            return True
    return False
