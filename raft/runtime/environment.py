"""What a `Server` uses of its computer: files, network, threads, clock and random numbers.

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
    """The default is the computer on which the program runs."""

    files: Files = field(default_factory=DiskFiles)
    network: Network = field(default_factory=Tcp)
    # Starts the thread that writes the log.
    start_worker: StartWorker = DiskThread
    # The size of a log file.
    segment_bytes: int = SEGMENT_BYTES
    # Returns monotonic nanoseconds.
    clock: Callable[[], int] = monotonic_ns
    rng: random.Random = field(default_factory=random.Random)
