"""Nodes for tests, with a real disk and a simulated network."""

import asyncio
import functools
import os
import random
import threading
from collections.abc import Callable, Coroutine, Iterable, Iterator
from pathlib import Path

from raft import (
    ConfigChange,
    Configuration,
    CoreConfig,
    DiskStorage,
    Entry,
    Envelope,
    Leadership,
    Node,
    Rejected,
    SnapshotMeta,
    StorageConfig,
    bootstrap,
)
from raft.messages import Append, CommitTo, Heartbeat, InstallSnapshot, LogSummary
from raft.runtime.disk_threads import DiskThread, StartWorker
from tests.raft.storage.crash_files import UnflushedFiles
from tests.support.polling import until
from tests.support.virtual_time import no_loose_errors

TICK_SECONDS = 0.001
# Nothing in these tests takes longer.
TIMEOUT_SECONDS = 10


class ShiftedLoop(asyncio.SelectorEventLoop):
    """A loop whose clock the test can put forward by `shift` seconds."""

    shift = 0.0

    def time(self) -> float:
        return super().time() + self.shift


class FaultyFiles(UnflushedFiles):
    """Files that fail or wait on demand."""

    def __init__(self) -> None:
        self.fails_writes = False
        self.fails_creates = False
        # Whether files cannot grow.
        self.is_full = False
        # Set when the node tries to allocate a file.
        self.looked = False
        # Writes to the log wait until this is set.
        self.may_write = threading.Event()
        self.may_write.set()
        self.is_writing = threading.Event()
        # Called before a file is removed.
        self.on_remove: Callable[[], None] = lambda: None

    def write_durably(self, descriptor: int, data: bytes, offset: int) -> None:
        self.is_writing.set()
        assert self.may_write.wait(TIMEOUT_SECONDS), "the test does not let the write go on"
        if self.fails_writes:
            raise OSError(5, "the disk is broken")
        super().write_durably(descriptor, data, offset)

    def create(self, path: Path) -> int:
        if self.fails_creates:
            raise OSError(5, "the disk is broken")
        return super().create(path)

    def remove(self, path: Path) -> None:
        self.on_remove()
        super().remove(path)

    def allocate(self, descriptor: int, size: int) -> None:
        self.looked = True
        if self.is_full:
            raise OSError(28, "the disk is full")
        super().allocate(descriptor, size)

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        if self.is_full and offset + len(data) > os.fstat(descriptor).st_size:
            raise OSError(28, "the disk is full")
        super().write(descriptor, data, offset)


class Machine:
    """A state machine that lists all applied data."""

    def __init__(self) -> None:
        self.applied: list[bytes] = []
        self.restored: list[bytes] = []
        self.configuration = Configuration()
        self.rejected: list[Rejected] = []
        # Called after each batch.
        self.on_apply: Callable[[], None] = lambda: None
        # Called before each chunk of a snapshot.
        self.on_chunk: Callable[[], None] = lambda: None

    def apply(self, entries: list[Entry]) -> None:
        self.applied += (entry.data for entry in entries if entry.data)
        self.on_apply()

    def apply_config(self, entry: Entry, change: ConfigChange) -> bool:
        return True

    def configured(self, configuration: Configuration) -> None:
        self.configuration = configuration

    def capture(self) -> Iterator[bytes]:
        state = list(self.applied)

        def chunks() -> Iterator[bytes]:
            for data in state:
                self.on_chunk()
                yield data

        return chunks()

    def restore(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> None:
        self.applied = list(chunks)
        self.restored = list(self.applied)

    def reject(self, rejected: Rejected) -> None:
        self.rejected.append(rejected)


class World:
    """One node with its disk, network and state machine. Create it in a running loop."""

    def __init__(
        self,
        directory: Path,
        *,
        server_id: int = 1,
        voters: tuple[int, ...] = (1,),
        election_ticks: int = 10,
        heartbeat_ticks: int = 1,
        max_snapshots: int = 5,
        start_worker: StartWorker = DiskThread,
    ) -> None:
        self.id = server_id
        self.loop = asyncio.get_running_loop()
        self.files = FaultyFiles()
        self.machine = Machine()
        self.sent: list[Envelope] = []
        # Delivers messages. None loses them.
        self.deliver: Callable[[list[Envelope]], None] | None = None
        self._introduced: set[tuple[int, int, bool]] = set()
        self.failures: list[BaseException] = []
        self.leaderships: list[Leadership] = []
        # Called after each change of the leadership.
        self.on_led: Callable[[], None] = lambda: None
        config = StorageConfig(
            directory / f"server{server_id}", max_snapshots=max_snapshots, segment_bytes=65536
        )
        self.directory = config.directory
        if DiskStorage.exists(config):
            disk, self.recovered = DiskStorage.open(config, self.files)
        else:
            disk = DiskStorage.create(config, b"", self.files)
            self.recovered = bootstrap(disk, voters)
        if self.recovered.snapshot is not None:
            self.machine.restore(
                self.recovered.snapshot, disk.read_snapshot(self.recovered.snapshot)
            )
        self.disk = disk
        self.node = Node(
            CoreConfig(server_id, election_ticks, heartbeat_ticks, tick_seconds=TICK_SECONDS),
            self.recovered,
            disk,
            self,
            self.machine,
            rng=random.Random(server_id),
            on_failure=self.fail,
            on_leadership=self.led,
            start_worker=start_worker,
        )

    # ---- called by the node

    def send(self, envelopes: list[Envelope]) -> None:
        self.sent += envelopes
        if self.deliver is not None:
            self.loop.call_soon(self.deliver, envelopes)

    def fail(self, error: BaseException) -> None:
        """Record a failure from any thread."""
        self.loop.call_soon_threadsafe(self._failed, error)

    def _failed(self, error: BaseException) -> None:
        self.failures.append(error)

    def led(self, leadership: Leadership) -> None:
        self.leaderships.append(leadership)
        self.on_led()

    # ---- called by tests

    async def start(self) -> World:
        """Start the node. If it is the only server, wait until it leads."""
        self.node.start()
        if self.node.core.configuration.voters == (self.id,):
            await until(lambda: self.node.leadership.role == "leader")
        return self

    def hear(self, envelopes: list[Envelope]) -> None:
        """Deliver messages from a peer, after the summary of a log that agrees with this one."""
        first, log = envelopes[0], self.node.core.log
        is_leader = isinstance(first.message, Append | CommitTo | Heartbeat | InstallSnapshot)
        if (peer := (first.sender, first.term, is_leader)) not in self._introduced:
            self._introduced.add(peer)
            summary = LogSummary(0, log.samples(log.last_index), is_leader, wants_reply=False)
            envelopes = [Envelope(first.sender, self.id, first.term, summary), *envelopes]
        self.node.receive(envelopes)

    async def applies(self, *data: bytes) -> None:
        """Propose data and wait until it is applied."""
        for proposal in data:
            self.node.propose(proposal)
        await until(lambda: set(data) <= set(self.machine.applied))

    async def saves_snapshot(self) -> None:
        """Save a snapshot of the applied data."""
        previous = self.node.core.snapshot_index
        assert self.node.save_snapshot()
        await until(lambda: self.node.core.snapshot_index > previous)

    async def fails(self) -> BaseException:
        """Wait for a failure."""
        await until(lambda: bool(self.failures))
        return self.failures[0]

    async def stop(self) -> None:
        """Stop the node and check that it has not failed."""
        await self.node.stop()
        assert self.failures == [], self.failures

    def snapshot_files(self) -> list[str]:
        """Return the names of the snapshots."""
        return sorted(path.name for path in (self.directory / "member" / "snap").iterdir())


def in_loop[**P](test: Callable[P, Coroutine[None, None, None]]) -> Callable[P, None]:
    """Run a test in a `ShiftedLoop`."""

    @functools.wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        with asyncio.Runner(loop_factory=ShiftedLoop) as runner, no_loose_errors(runner.get_loop()):
            runner.run(test(*args, **kwargs))

    return run
