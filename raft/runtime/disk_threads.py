"""Runs blocking disk I/O in threads, so that the event loop never waits for it.

One thread writes the log, and another writes snapshots and removes old files. Each runs one job at
a time and notifies the loop when it is done. Any error except a full disk stops the server, because
after a failed write or flush, later successes cannot be trusted. While the disk is full, log writes
are rejected and snapshots are abandoned. A snapshot is also abandoned if capturing the state fails.

We rejected io_uring with `O_DIRECT` because the kernel can complete such a write after the process
has been killed, overwriting entries that the next process has already acknowledged.
"""

import asyncio
import logging
import os
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Protocol, TypeAlias

from raft.durations import DiskDurations
from raft.errors import CaptureFailed, DirectoryLost, HistoryForked, LogLost
from raft.interfaces import Write
from raft.runtime import real_time as time
from raft.runtime.driver import Driver
from raft.storage.disk import DiskStorage
from raft.storage.filesystem import NoRoom, is_full, warn_if_for_development
from raft.storage.snapshots import SnapshotWriter
from raft.threads import WorkerThread
from raft.types import Sample, SnapshotMeta, StepSize

# How often a full disk is checked for free space.
ROOM_SECONDS = 1.0
# How often the error message about a full disk is repeated.
COMPLAINT_SECONDS = 30.0
# How often an idle server checks that its files are still in place.
IDLE_CHECK_SECONDS = 1.0
# How often, at most, a log write also checks that the files are still in place. The rate is limited
# because each check costs four system calls.
WRITE_CHECK_SECONDS = 0.05
# Small chunks of a snapshot are written in batches, because a trip to the thread costs as much as
# hundreds of them. A batch ends at this size, or after blocking the loop for this many nanoseconds.
BATCH_BYTES: StepSize = 256 * 1024
BATCH_NANOSECONDS = 5_000_000
# A chunk of this size is worth a trip of its own, so it ends its batch.
LARGE_CHUNK_BYTES = 16 * 1024

log = logging.getLogger(__name__)

OnFailure = Callable[[BaseException], None]
Job = Callable[[], None]
# A function that runs a driver step on the event loop and handles any errors.
Enter = Callable[[Callable[[], None]], None]


class Worker(Protocol):
    """Runs jobs one after another, outside the event loop."""

    def submit(self, job: Job, done: Job) -> None:
        """Run `job`, then `done` in the loop."""

    def stop(self) -> None:
        """Finish the submitted jobs and shut down, blocking until that is done."""


# A factory for workers, which takes the same arguments as `DiskThread`.
StartWorker: TypeAlias = Callable[[asyncio.AbstractEventLoop, str, OnFailure], Worker]


class DiskThread:
    """Implements `Worker` with a `WorkerThread`. After a job has failed, it runs no more."""

    def __init__(self, loop: asyncio.AbstractEventLoop, name: str, on_failure: OnFailure) -> None:
        self._loop = loop
        self._on_failure = on_failure
        self._worker = WorkerThread(name)
        self._has_ended = False

    def submit(self, job: Job, done: Job) -> None:
        self._worker.post(partial(self._run, job, done))

    def stop(self) -> None:
        self._worker.shutdown()

    def _run(self, job: Job, done: Job) -> None:
        if self._has_ended:
            return
        try:
            job()
        except BaseException as error:
            self._end()
            self._on_failure(error)
            return
        try:
            self._loop.call_soon_threadsafe(done)
        except RuntimeError:
            self._end()  # The loop is closed, so nothing is waiting for the result.

    def _end(self) -> None:
        self._has_ended = True
        self._worker.shutdown(wait=False)


class ThreadedStorage:
    """Adapts a blocking `DiskStorage` to the callbacks of `raft.interfaces.Storage`."""

    # Assigned after construction (but before `start`), because `Driver()` requires this storage.
    driver: Driver

    def __init__(
        self,
        disk: DiskStorage,
        loop: asyncio.AbstractEventLoop,
        on_failure: OnFailure,
        enter: Enter,
        start_worker: StartWorker,
        clock: Callable[[], int],
    ) -> None:
        """Create the adapter. Callbacks into the driver are run through `enter`.

        `clock` returns nanoseconds, and decides when a write also checks the disk.
        """
        self._clock = clock
        self.durations = DiskDurations()
        self._is_full = False
        # Set by the WAL thread if a write fails for lack of space, until the driver is told
        self._is_refused = False
        # Set by the WAL thread: whether the disk is out of space, and when to check again.
        self._lacks_room = False
        self._next_look = 0.0
        self._room_timer: asyncio.TimerHandle | None = None
        # Set by the WAL thread: when writes should next check that the files are still in place.
        self._next_check = 0.0
        self._check_timer: asyncio.TimerHandle | None = None
        self._disk = disk
        self._loop = loop
        # When to repeat the log message about a full disk
        self._next_complaint = 0.0
        self._on_failure = partial(_fail_in, disk.snapshot_path, on_failure)
        self._enter = enter
        fail = partial(_fail_in, disk.wal_path, on_failure)
        self._wal_thread = start_worker(loop, "wal", fail)
        self._snapshot_thread = WorkerThread("snapshot_writer")
        self._saving: asyncio.Task[None] | None = None
        self._stopping = False
        self._is_closed = False

    def start(self) -> None:
        """Check for free space before the first write, and start monitoring the files."""
        # Start the threads now, because Python starts none for a `stop` in an `atexit` handler.
        _ = self._snapshot_thread.run(lambda: None)
        if self._disk.has_location:
            self.wait_for_log(lambda: None)
            warn_if_for_development()
            self._schedule_check()
        if self._disk.wants_room:
            self._wal_thread.submit(self._make_room, self._room_known)

    def write(self, write: Write, done: Callable[[], None]) -> None:
        self._wal_thread.submit(partial(self._write, write), partial(self._end, write, done))
        if write.snapshot is not None:
            self._save_samples(write.snapshot, is_logged=False)
            # A snapshot from the leader is already durable, so remove the files that it supersedes.
            self._release(write.snapshot)

    def record_unusable(self, error: LogLost | HistoryForked) -> None:
        """Mark the log as outdated or forked, so that a restart does not use it.

        This blocks instead of using the WAL thread, because the process may be about to exit.
        """
        try:
            if isinstance(error, LogLost):
                self._disk.record_log_lost()
            else:
                self._disk.record_fork()
        except OSError as failure:
            kind = "outdated" if isinstance(error, LogLost) else "forked"
            log.error(
                "cannot mark %s as %s; do not reuse it: %s", self._disk.wal_path, kind, failure
            )

    def explain(self, error: BaseException) -> BaseException:
        """Return DirectoryLost if that is why a file was not found, and otherwise `error`."""
        if isinstance(error, FileNotFoundError):
            try:
                self._disk.check_location()
            except DirectoryLost as lost:
                return lost
            except OSError:
                pass
        return error

    def wait_for_log(self, done: Callable[[], None]) -> None:
        """Call `done` once the WAL thread has finished all jobs submitted so far."""
        self._wal_thread.submit(lambda: None, done)

    def save_snapshot(
        self,
        meta: SnapshotMeta,
        chunks: Iterator[bytes],
        done: Callable[[], None],
        given_up: Callable[[], None],
    ) -> None:
        saving = self._save_snapshot(meta, chunks, done, given_up)
        self._saving = self._loop.create_task(saving)

    def read_snapshot(self, meta: SnapshotMeta) -> Iterator[bytes]:
        return self._disk.read_snapshot(meta)

    async def stop(self) -> None:
        """Finish the writes in flight, and abandon any incomplete snapshot."""
        self._stopping = True
        for timer in (self._room_timer, self._check_timer):
            if timer is not None:
                timer.cancel()
        if self._saving is not None:
            await self._saving
        if not self._is_closed:
            await self._snapshot_thread.run(self._wal_thread.stop)
            self._is_closed = True
            self._snapshot_thread.shutdown()
        self._disk.close()

    def _write(self, write: Write) -> None:
        if self._is_refused:
            return  # This is `Core.last_write`, which builds on the refused write.
        started = time.perf_counter()
        try:
            self._disk.write_blocking(write)
        except NoRoom:
            self._is_refused = True
            self._make_room()
            return
        ended, now = time.perf_counter(), self._clock() / 1e9
        if now >= self._next_check:
            self._next_check = now + WRITE_CHECK_SECONDS
            self._disk.check_location()
        self.durations.add_write(ended - started)
        self.durations.written_bytes += sum([len(entry.data) for entry in write.entries])
        if self._disk.wants_room and (now >= self._next_look or self._disk.is_short):
            self._wal_thread.submit(self._make_room, self._room_known)

    def _schedule_check(self) -> None:
        """Schedule a check that the files are still in place. Each success schedules the next."""
        if not self._stopping:
            self._check_timer = self._loop.call_later(
                IDLE_CHECK_SECONDS,
                self._wal_thread.submit,
                self._disk.check_location,
                self._schedule_check,
            )

    def _make_room(self) -> None:
        self._lacks_room = not self._disk.make_room()
        self._next_look = self._clock() / 1e9 + ROOM_SECONDS

    def _end(self, write: Write, done: Job) -> None:
        if not self._is_refused:
            self._enter(done)
            return
        self._room_known()
        # Delay telling the driver, because an immediate retry would probably fail too.
        self._loop.call_later(ROOM_SECONDS, self._enter, partial(self._report_refused, write))

    def _report_refused(self, write: Write) -> None:
        self._is_refused = False
        self.driver.write_refused(write)

    def _room_known(self) -> None:
        """Tell the driver if the disk has filled up or recovered, and poll while it is full."""
        full = self._lacks_room
        if full != self._is_full and not self._stopping:
            self._is_full = full
            self._next_complaint = 0.0
            self._enter(partial(self.driver.disk_filled, full=full))
        if full:
            self._complain("the log", self._disk.wal_path, "new entries stay in memory")
        if full and self._room_timer is None and not self._stopping:
            self._room_timer = self._loop.call_later(ROOM_SECONDS, self._look_for_room)

    def _complain(self, what: str, path: Path, consequence: str) -> None:
        """Log that a disk is full, at most once every COMPLAINT_SECONDS."""
        if self._loop.time() >= self._next_complaint and not self._stopping:
            self._next_complaint = self._loop.time() + COMPLAINT_SECONDS
            lacking, advice = describe_full(path)
            text = "no %s left for %s in %s: %s until space is freed; %s"
            log.error(text, lacking, what, path, consequence, advice)

    def _look_for_room(self) -> None:
        self._room_timer = None
        self._wal_thread.submit(self._make_room, self._room_known)

    async def _save_snapshot(
        self, meta: SnapshotMeta, chunks: Iterator[bytes], done: Job, given_up: Job
    ) -> None:
        writer: SnapshotWriter | None = None
        run = self._snapshot_thread.run
        started, encoding = time.perf_counter(), 0.0
        try:
            writer = await run(self._disk.begin_snapshot, meta)
            # Encode the chunks on the event loop. A thread would stall the loop by holding the GIL
            # for a whole switch interval at a time.
            while True:
                asked = time.perf_counter()
                batch = self._read_batch(chunks)
                encoding += time.perf_counter() - asked
                if self._stopping:
                    await run(writer.abort)
                    return
                if not batch:
                    break
                await run(writer.write_all, batch)
            # A later snapshot from the leader may have overtaken this one.
            core = self.driver.core
            if not core.restoring and meta.index > core.snapshot_index:
                self._save_samples(meta, is_logged=core.log.stable_index >= meta.index)
            written = time.perf_counter()
            await run(writer.commit)
        except Exception as error:
            try:
                may_go_on = isinstance(error, CaptureFailed) or (
                    isinstance(error, OSError) and is_full(error)
                )
                if not may_go_on:
                    raise
                if writer is not None:
                    await run(writer.abort)
                if not isinstance(error, CaptureFailed) and not self._is_full:
                    self._complain("a snapshot", self._disk.snapshot_path, "the log grows")
            except Exception as failure:
                self._on_failure(failure)
                return
            self._enter(given_up)
            return
        ended = time.perf_counter()
        self.durations.snapshots.add(ended - started)
        self.durations.commits.add(ended - written)
        self.durations.encodings.add(encoding)
        self._enter(done)
        self._release(meta)

    def _read_batch(self, chunks: Iterator[bytes]) -> list[bytes]:
        """Return the next chunks to write, or an empty list after the last one."""
        batch: list[bytes] = []
        size_bytes, deadline = 0, self._clock() + BATCH_NANOSECONDS
        while size_bytes < BATCH_BYTES and (chunk := next(chunks, None)) is not None:
            batch.append(chunk)
            size_bytes += len(chunk)
            # An empty chunk is how a state machine asks for a pause.
            if not 0 < len(chunk) < LARGE_CHUNK_BYTES or self._clock() >= deadline:
                break
        return batch

    def _save_samples(self, meta: SnapshotMeta, *, is_logged: bool) -> None:
        """Queue a write of the samples up to a snapshot in the snapshot thread."""
        if not self._stopping:
            samples = self.driver.core.log.samples(meta.index)
            _ = self._snapshot_thread.run(self._write_samples, meta, samples, is_logged)

    def _write_samples(self, meta: SnapshotMeta, samples: list[Sample], is_logged: bool) -> None:
        try:
            self._disk.save_samples(meta, samples, is_logged=is_logged)
        except OSError as error:
            log.warning("cannot save the samples by which a forked history is detected: %s", error)

    def _release(self, meta: SnapshotMeta) -> None:
        """Remove old files in the snapshot thread, so that log writes are not delayed."""
        if not self._stopping:
            self._snapshot_thread.run(self._disk.release, meta).add_done_callback(self._check)

    def _check(self, removal: asyncio.Future[None]) -> None:
        if not removal.cancelled() and (error := removal.exception()) is not None:
            self._on_failure(error)


def describe_full(path: Path) -> tuple[str, str]:
    """Return what a full disk has run out of (space or inodes), and advice on fixing it."""
    if sys.platform != "win32":
        try:
            found = os.statvfs(path)
            if found.f_files and not found.f_favail and found.f_bavail:
                return "inodes", "delete files elsewhere on this disk (see df -i)"
        except OSError:
            pass  # The directory is gone, or exists only in memory.
    return "space", "free some elsewhere on this disk (see df)"


def _fail_in(path: Path, on_failure: OnFailure, error: BaseException) -> None:
    """Report a disk error, adding `path` if the error does not name a file."""
    if isinstance(error, OSError) and error.filename is None:
        error.filename = str(path)
    on_failure(error)
