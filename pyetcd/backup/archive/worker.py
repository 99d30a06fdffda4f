"""Helpers that let backup tasks run blocking storage calls and catch up with the leader."""

import asyncio
import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Protocol, TypeVar

from pyetcd.backup.errors import BackupError, NotEnoughSpace
from pyetcd.moved import logger_name
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.server.server import MemberServer

log = logging.getLogger(logger_name(__name__))

T = TypeVar("T")

# Timeout for a single storage call, which transfers a few megabytes at most
TIMEOUT_SECONDS: Final = 60.0


class Worker(Protocol):
    """Runs one blocking call at a time."""

    async def run(self, job: Callable[[], T]) -> T:
        """Run a job and return its result or raise its error. Raises BackupError if it hangs."""

    def clean_up(self, job: Callable[[], object]) -> None:
        """Run a job after the current one, without waiting for it. OSError is ignored."""


class ThreadWorker:
    """Implements `Worker` with daemon threads, since a hung executor would block process exit."""

    def __init__(self) -> None:
        self._thread: threading.Thread | None = None
        # Held until a job finishes, even if its caller has stopped waiting
        self._busy = asyncio.Lock()

    async def run(self, job: Callable[[], T]) -> T:
        loop = asyncio.get_running_loop()
        done: asyncio.Future[T] = loop.create_future()

        def finish(set_outcome: Callable[[], None]) -> None:
            self._busy.release()
            if not done.done():
                set_outcome()

        def work() -> None:
            try:
                outcome = partial(done.set_result, job())
            except BaseException as error:
                outcome = partial(done.set_exception, error)
            with suppress(RuntimeError):  # The loop is closed, so there is no waiter.
                loop.call_soon_threadsafe(finish, outcome)

        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await self._busy.acquire()
                try:
                    self._start(work)
                except RuntimeError:  # The process cannot start another thread.
                    self._busy.release()
                    raise
                return await done
        except TimeoutError:
            raise BackupError("the storage does not respond") from None

    def clean_up(self, job: Callable[[], object]) -> None:
        self._start(job)

    def _start(self, job: Callable[[], object]) -> None:
        previous = self._thread

        def work() -> None:
            if previous is not None:
                previous.join()
            with suppress(OSError):
                job()

        thread = threading.Thread(target=work, name="backup", daemon=True)
        thread.start()
        self._thread = thread


class Failures:
    """Counts the failures of a repeated task, and logs them when the reason changes."""

    def __init__(self, message: str) -> None:
        self.count = 0
        # Whether the last attempt failed for lack of space
        self.lacks_space = False
        self._message = message
        self._reason = ""

    @property
    def is_failing(self) -> bool:
        return bool(self._reason)

    def add(self, error: Exception) -> None:
        self.count += 1
        if self.lacks_space and isinstance(error, NotEnoughSpace):
            return  # Only the sizes in the message have changed.
        self.lacks_space = isinstance(error, NotEnoughSpace)
        reason = str(error) or type(error).__name__
        if isinstance(error, OSError) and error.strerror:
            reason = error.strerror[0].lower() + error.strerror[1:]
        if reason != self._reason:
            self._reason = reason
            bug = None if isinstance(error, (BackupError, OSError)) else error
            log.error("%s: %s", self._message, reason, exc_info=bug)

    def clear(self) -> None:
        """Record a success."""
        self.lacks_space = False
        if self._reason:
            self._reason = ""
            log.info("resolved: %s", self._message)


async def catch_up(server: MemberServer) -> None:
    """Wait until acknowledged writes are applied locally. Raises BackupError if quorum is lost."""
    for ask in (server.wait_ready, server.read_index):
        response: asyncio.Future[EtcdError | None] = asyncio.get_running_loop().create_future()
        ask(partial(_resolve, response))
        if (refused := await response) is not None:
            raise BackupError(refused.cause)


def _resolve(response: asyncio.Future[EtcdError | None], refused: EtcdError | None) -> None:
    if not response.done():
        response.set_result(refused)
