"""Reads how much memory this process may use and does use, and tunes its allocator."""

import mmap
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final
lazy import ctypes

from pyetcd.base.system import cgroups

# cgroup v1 shows "no limit" as a number just below 2^63.
_NO_LIMIT: Final = 1 << 62
# Parameter numbers for glibc's `mallopt`
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
# The lowest memory limit at which we let glibc reuse large buffers. Reuse is safe from this limit
# up, because a member's headroom is then at least twice the free memory that glibc may retain.
_ROOMY_LIMIT_BYTES: Final = 512 << 20


def container_limit(root: Path = Path("/")) -> int | None:
    """Return the lowest memory limit of this process's cgroup and its ancestors, if any.

    `root` is the directory that contains `proc` and `sys`.
    """
    limits = []
    for path in _limit_files(root):
        try:
            limits.append(int(path.read_bytes()))
        except OSError, ValueError:
            pass  # The container hides the file, or it contains "max".
    return min((limit for limit in limits if 0 < limit < _NO_LIMIT), default=None)


def _limit_files(root: Path) -> Iterator[Path]:
    for cgroup in cgroups.directories("memory", root):
        # Include memory.high, because being throttled above it is as bad as being killed.
        for name in ("memory.max", "memory.high", "memory.limit_in_bytes"):
            yield cgroup / name


def machine_memory(root: Path = Path("/")) -> int | None:
    """Return the physical memory of this machine, without swap; None if unknown, as on Windows."""
    try:
        # Prefer this file to `sysconf`, because LXC shows a container's own memory only here.
        found = re.search(rb"^MemTotal: *(\d+) kB", (root / "proc/meminfo").read_bytes(), re.M)
    except OSError:
        found = None
    if found:
        return int(found[1]) * 1024 or None
    if sys.platform == "win32":
        return None
    try:
        return max(os.sysconf("SC_PHYS_PAGES"), 0) * mmap.PAGESIZE or None
    except AttributeError, ValueError, OSError:
        return None


def anonymous_memory() -> int:
    """Return the resident bytes of this process that the kernel cannot reclaim; 0 if unknown."""
    try:
        with open("/proc/self/statm", "rb", buffering=0) as file:
            resident, file_backed = file.read().split()[1:3]
        return (int(resident) - int(file_backed)) * mmap.PAGESIZE
    except OSError, ValueError:
        return 0


def keep_large_buffers(limit: int | None = None) -> None:
    """Let glibc reuse the buffers of large messages, instead of faulting in new pages for each.

    Reuse fragments the heap, which can waste tens of megabytes. If the memory `limit` is too low
    for that, glibc is instead told to return each large buffer to the kernel when it is freed.
    """
    has_room = limit is None or limit >= _ROOMY_LIMIT_BYTES
    # The 2 MiB mmap threshold is just above the size of the largest request. With a higher one,
    # large dictionaries would also live in the heap, and leave a hole there each time they grow.
    _call_glibc("mallopt", _M_MMAP_THRESHOLD, 2 << 20 if has_room else 512 << 10)
    # Free memory at the top of the heap is kept too, but a small headroom cannot spare much.
    _call_glibc("mallopt", _M_TRIM_THRESHOLD, 16 << 20 if has_room else 4 << 20)


def release_free_memory() -> None:
    """Return free memory to the kernel. On its own, glibc only trims the top of the heap."""
    _call_glibc("malloc_trim", 0)


def _call_glibc(function: str, *arguments: int) -> None:
    if sys.platform == "linux":
        try:
            getattr(ctypes.CDLL(None), function)(*arguments)
        except ImportError, OSError, AttributeError:
            pass  # not glibc, or a Python without ctypes
