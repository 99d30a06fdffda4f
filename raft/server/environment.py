"""A `Server`'s dependencies on its host: files, network, threads, clock and random numbers.

`raft.testing` replaces all of them, so that tests run the same server in virtual time.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field

from raft.runtime.disk_threads import DiskThread, StartWorker
from raft.runtime.real_time import monotonic_ns
from raft.storage.filesystem import DiskFiles, Files
from raft.storage.wal import SEGMENT_BYTES
from raft.transport import Network, Tcp


@dataclass(frozen=True, slots=True)
class Environment:
    """The system facilities that a server uses. The defaults are the real ones."""

    files: Files = field(default_factory=DiskFiles)
    network: Network = field(default_factory=Tcp)
    # Starts the thread that writes the log.
    start_worker: StartWorker = DiskThread
    segment_bytes: int = SEGMENT_BYTES
    # A monotonic clock, in nanoseconds.
    clock: Callable[[], int] = monotonic_ns
    rng: random.Random = field(default_factory=random.Random)
