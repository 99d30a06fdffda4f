"""Saves the backups of `-backup-dir`: one in each interval, as `pyetcdctl snapshot save` does.

The event loop encodes the file in short steps, and a thread writes it. So a slow, full or hanging
disk of backups delays no request.

The leader saves first. The others look later whether the interval has a backup, so members that
share a directory save one, and members with directories of their own save one each.
"""

import asyncio
import logging
import math
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import Final, TypeVar

from pyetcd.config.backups import BackupConfig
from pyetcd.errors import EtcdError
from pyetcd.maintenance.backup_files import BackupDirectory
from pyetcd.maintenance.errors import BackupError
from pyetcd.monitoring.metric import Metric, counter, gauge
from pyetcd.scheduler import Work, in_pieces
from pyetcd.server.server import MemberServer
from pyetcd.step_size import StepSize
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.services.snapshot import capture, with_digest

log = logging.getLogger(__name__)

T = TypeVar("T")

# The wait after a failure, unless the interval is shorter
RETRY_SECONDS: Final = 600.0
# How long each follower waits for the one before it, unless the interval is short
_TURN_SECONDS: Final = 60.0
_TURNS: Final = 20
# A backup can take this long, or a whole interval if that is longer.
_LIMIT_SECONDS: Final = 60.0
# Each has 32 KiB.
_WAITING_PIECES: Final[StepSize] = 16


class OwnBackups:
    """The backups of one member, and their metrics."""

    def __init__(self, config: BackupConfig, server: MemberServer, state: V3State) -> None:
        self._config = config
        self._server = server
        self._state = state
        self._files = BackupDirectory(
            config.directory, server.cluster_id, server.member_id, server.name
        )
        # Whether a thread has begun work that is not done
        self._is_busy = False
        self._task: asyncio.Task[None] | None = None
        # In seconds since 1970; 0 if none is known
        self._last_success = 0
        self._failures = 0

    def start(self) -> None:
        """Save the first backup soon, so that a mistake in the flags is noticed now."""
        self._task = asyncio.create_task(self._run())

    def stop(self) -> None:
        """Give up an incomplete backup."""
        if self._task is not None:
            self._task.cancel()

    def metrics(self) -> Iterator[Metric]:
        """Yield what an alert needs."""
        yield gauge(
            "pyetcd_backup_last_success_timestamp_seconds",
            "Time of the newest backup in -backup-dir, in seconds since 1970; 0 without any.",
            self._last_success,
        )
        yield counter(
            "pyetcd_backup_failures_total",
            "Backups that this member could not save in -backup-dir.",
            self._failures,
        )
        yield gauge(
            "pyetcd_backup_interval_seconds",
            "Time between two backups, as -backup-interval sets it.",
            self._config.interval_seconds,
        )

    # ------------------------------------------------------------------------------- schedule

    async def _run(self) -> None:
        interval = self._config.interval_seconds
        pause = self._turn()
        while True:
            await asyncio.sleep(pause)
            now = self._now()
            try:
                async with asyncio.timeout(max(interval, _LIMIT_SECONDS)):
                    await self._save(now)
                # The next interval after `now`, because the backup can have taken longer than this.
                pause = max(0, interval - now % interval + now - self._now()) + self._turn()
            except Exception as error:
                pause = min(interval, RETRY_SECONDS)
                self._fail(error, pause)

    def _turn(self) -> float:
        """Return how long this member waits at the beginning of an interval."""
        if self._server.is_leader:
            return 0.0
        before = [it for it in self._server.cluster.members if it < self._server.member_id]
        turn = min(_TURN_SECONDS, self._config.interval_seconds / _TURNS)
        return turn * (1 + len(before))

    def _now(self) -> float:
        return self._server.wall_clock() / 1e9

    def _fail(self, error: Exception, pause: float) -> None:
        self._failures += 1
        reason = str(error) or "the disk does not answer"
        if isinstance(error, OSError) and error.strerror:
            reason = error.strerror.lower()
        is_bug = not isinstance(error, (BackupError, OSError))
        text = "could not save a backup in %s: %s; this member tries again in %.0f s"
        log.error(text, self._config.directory, reason, pause, exc_info=error if is_bug else None)

    # ------------------------------------------------------------------------------ one backup

    async def _save(self, now: float) -> None:
        """Save a backup, unless this interval has one. Raises BackupError or OSError."""
        newest = await self._in_thread(partial(self._files.newest, now))
        if newest >= now - now % self._config.interval_seconds:
            self._last_success = newest
            return
        await self._confirm(self._server.wait_ready)
        await self._confirm(self._server.read_index)
        # Now, because a lower -max-backups can make room on a full disk
        await self._prune(now)
        frozen = self._state.store.freeze()
        pipe = _Pipe()
        try:
            file = capture(self._server, frozen, self._state.auth)
            # Rounded up, so that the backup has no later writes.
            moment = math.ceil(self._now())
            await self._work(file.prepare())
            pieces = with_digest(file.chunks())
            self._server.scheduler.add(in_pieces(pieces, pipe, pipe.put, pipe.end))
            path = await self._in_thread(partial(self._files.write, moment, file.size, pipe.read()))
        finally:
            pipe.drop()
            frozen.release()
        self._last_success = moment
        log.info("saved the backup %s with %d bytes", path, file.size)
        await self._prune(moment)

    async def _prune(self, now: float) -> None:
        """Delete the old backups. Raises BackupError."""
        try:
            await self._in_thread(partial(self._files.prune, self._config.max_files, now))
        except OSError as error:
            raise BackupError(f"cannot delete the old ones: {error.strerror}") from None

    async def _confirm(self, ask: Callable[[Callable[[EtcdError | None], None]], None]) -> None:
        """Wait for an answer of the server. Raises BackupError if it refuses."""
        answer: asyncio.Future[EtcdError | None] = asyncio.get_running_loop().create_future()
        ask(lambda refused: None if answer.done() else answer.set_result(refused))
        if (refused := await answer) is not None:
            raise BackupError(refused.cause)

    async def _work(self, steps: Iterator[None]) -> None:
        """Take steps when it is their turn."""
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def work() -> Work:
            for _ in steps:
                if done.done():
                    return
                yield None
            if not done.done():
                done.set_result(None)

        self._server.scheduler.add(work())
        await done

    async def _in_thread(self, job: Callable[[], T]) -> T:
        """Do blocking work. Raises what it raises.

        The thread is none of an executor, because the process would wait for it at its end.
        """
        if self._is_busy:
            raise BackupError("the disk still works on an earlier backup, or hangs")
        loop = asyncio.get_running_loop()
        done: asyncio.Future[T] = loop.create_future()

        def finish(set_outcome: Callable[[], None]) -> None:
            self._is_busy = False
            if not done.done():
                set_outcome()

        def run() -> None:
            try:
                outcome = partial(done.set_result, job())
            except BaseException as error:
                outcome = partial(done.set_exception, error)
            with suppress(RuntimeError):  # The loop is closed, so nobody waits.
                loop.call_soon_threadsafe(finish, outcome)

        self._is_busy = True
        threading.Thread(target=run, name="backup", daemon=True).start()
        return await done


class _Pipe:
    """Passes the pieces of a file from the event loop to a thread.

    It implements `pyetcd.scheduler.Reader`.
    """

    def __init__(self) -> None:
        self._pieces: SimpleQueue[bytes | None] = SimpleQueue()
        self.is_closed = False

    @property
    def has_room(self) -> bool:
        return self.is_closed or self._pieces.qsize() < _WAITING_PIECES

    def put(self, piece: bytes) -> None:
        self._pieces.put(piece)

    def end(self) -> None:
        """Call this after the last piece."""
        self._pieces.put(None)

    def drop(self) -> None:
        """Let the thread give up."""
        self.is_closed = True
        self._pieces.put(None)

    def read(self) -> Iterator[bytes]:
        """Yield the pieces in the thread. Raises BackupError if some are missing."""
        while True:
            try:
                piece = self._pieces.get(timeout=_LIMIT_SECONDS)
            except Empty:
                raise BackupError("the member was too busy to encode it") from None
            if self.is_closed:
                raise BackupError("the disk is too slow, or the member stops")
            if piece is None:
                return
            yield piece
