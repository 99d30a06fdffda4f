"""Runs the real `DiskStorage` in virtual time, standing in for `raft.runtime.disk_threads`.

One simulated thread writes the log, and another writes snapshots.
"""

from collections.abc import Callable, Iterator
from typing import Final, Protocol

from raft.durations import DiskDurations
from raft.interfaces import Write
from raft.sim.clock import SECOND
from raft.storage.disk import DiskStorage
from raft.storage.filesystem import NoRoom, is_full
from raft.types import SnapshotMeta

Done = Callable[[], None]

# How long to wait before checking again whether a full disk has space.
ROOM_US: Final = 1 * SECOND
# How often a stalled write checks whether the disk is still hung.
_HANG_US: Final = SECOND // 10


class Owner(Protocol):
    """The process that uses the storage, and determines when its steps run."""

    def later(self, delay: int, action: Done) -> None: ...

    def enter(self, step: Done) -> None: ...

    def draw_write_us(self) -> int: ...

    def begin_write(self, write: Write) -> None: ...

    def end_write(self, write: Write) -> None: ...

    def write_refused(self, write: Write) -> None: ...

    def disk_filled(self, *, full: bool) -> None: ...


class TimedStorage:
    """Implements `raft.interfaces.Storage`."""

    def __init__(self, disk: DiskStorage, process: Owner) -> None:
        self.disk = disk
        self.durations = DiskDurations()
        # While this is set, writes to the log do not finish.
        self.hangs = False
        # The write in flight, which a crash can interrupt.
        self.writing: Write | None = None
        self._process = process
        self._is_full = False
        self._is_waiting = False
        if disk.wants_room:
            process.later(0, self._look_for_room)

    def write(self, write: Write, done: Done) -> None:
        self._process.begin_write(write)
        self.writing = write
        delay = self._process.draw_write_us()
        self._process.later(delay, lambda: self._finish(write, done, delay))
        if (snapshot := write.snapshot) is not None:
            self._process.later(0, lambda: self.disk.release(snapshot))

    def save_snapshot(
        self, meta: SnapshotMeta, chunks: Iterator[bytes], done: Done, given_up: Done
    ) -> None:
        process, writes = self._process, self._write_snapshot(meta, chunks)

        def go_on() -> None:
            try:
                delay = next(writes, None)
            except OSError as error:
                if not is_full(error):
                    raise
                process.later(0, lambda: process.enter(given_up))
                return
            if delay is None:
                process.later(0, lambda: self._release(meta, done))
            else:
                process.later(delay, go_on)

        process.later(0, go_on)

    def _write_snapshot(self, meta: SnapshotMeta, chunks: Iterator[bytes]) -> Iterator[int]:
        """Write the snapshot chunk by chunk, yielding the duration of each write."""
        writer = self.disk.begin_snapshot(meta)
        try:
            for chunk in chunks:
                writer.write(chunk)
                yield self._process.draw_write_us()
            writer.commit()
        except OSError as error:
            if is_full(error):
                writer.abort()
            raise

    def read_snapshot(self, meta: SnapshotMeta) -> Iterator[bytes]:
        return self.disk.read_snapshot(meta)

    def _finish(self, write: Write, done: Done, elapsed_us: int) -> None:
        process = self._process
        if self.hangs:
            process.later(_HANG_US, lambda: self._finish(write, done, elapsed_us + _HANG_US))
            return
        try:
            self.disk.write_blocking(write)
        except NoRoom:
            self.writing = None
            process.later(0, self._look_for_room)
            process.later(ROOM_US, lambda: process.write_refused(write))
            return
        self.writing = None
        self.durations.add_write(elapsed_us / SECOND)
        process.end_write(write)
        if self.disk.wants_room:
            process.later(0, self._look_for_room)
        # Defer the callback, so that a crash can occur before the driver learns of the write.
        process.later(0, lambda: process.enter(done))

    def _look_for_room(self) -> None:
        full = not self.disk.make_room()
        if full != self._is_full:
            self._is_full = full
            self._process.disk_filled(full=full)
        if full and not self._is_waiting:
            self._is_waiting = True
            self._process.later(ROOM_US, self._look_again)

    def _look_again(self) -> None:
        self._is_waiting = False
        self._look_for_room()

    def _release(self, meta: SnapshotMeta, done: Done) -> None:
        self._process.enter(done)
        self._process.later(0, lambda: self.disk.release(meta))
