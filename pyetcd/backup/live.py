"""Reads a data directory while its member may be appending to the log and deleting old files."""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import raft

_MAX_ATTEMPTS: Final = 20
_PAUSE_SECONDS: Final = 0.05


def despite_deletions[T](read: Callable[[], T]) -> T:
    """Call `read`, and start again if a file disappears between being listed and being opened.

    A file that is already open stays readable after the member has deleted it.
    """
    for _ in range(_MAX_ATTEMPTS - 1):
        with suppress(FileNotFoundError):
            return read()
    return read()


def inspect_live(storage: raft.StorageConfig) -> raft.Inspection:
    """Inspect a directory, repeatedly if it is in use, since it can briefly appear to be damaged.

    Call this inside `despite_deletions`. Raises RaftError or OSError.
    """
    for _ in range(_MAX_ATTEMPTS - 1):
        found = raft.inspect_storage(storage)
        if found.recovered is not None or not found.in_use or not found.segments:
            return found
        time.sleep(_PAUSE_SECONDS)
    return raft.inspect_storage(storage)
