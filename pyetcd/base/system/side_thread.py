"""Keeps file access off the event loop, because any disk or network share can hang.

A hung call cannot be cancelled. In a shared pool it would hold up unrelated jobs and the process's
exit, so each job has a daemon thread of its own, and never more than one. Unlike Python's pools,
these threads still work after the main thread of an embedding program has returned.
"""

import asyncio
import logging
import sys
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from pyetcd.base.system.files import replace_file

# The name of the threads that save a `BackgroundFile`
SAVING_THREAD: Final = "save"
# How often a file that could not be saved is tried again
RETRY_SECONDS: Final = 5.0
# How long a stopping member waits for a file to be saved
_STOP_SECONDS: Final = 1.0


class ThreadPool(Executor):
    """Runs jobs in order in up to `size` daemon threads. It has no thread while it is idle."""

    def __init__(self, name: str, size: int) -> None:
        self._name = name
        self._size = size
        # Guards the two fields below
        self._lock = threading.Lock()
        self._jobs: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self._running = 0

    def submit[T](self, job: Callable[..., T], /, *args: Any, **options: Any) -> Future[T]:
        """Queue a job, without waiting for it. Raises RuntimeError if no thread can be started."""
        done: Future[T] = Future()
        with self._lock:
            if self._running < self._size:
                threading.Thread(target=self._work, name=self._name, daemon=True).start()
                self._running += 1
            self._jobs.append((done, partial(job, *args, **options)))
        return done

    def _work(self) -> None:
        while self._run_next():
            pass

    def _run_next(self) -> bool:
        with self._lock:
            if not self._jobs:
                self._running -= 1
                return False
            done, job = self._jobs.popleft()
        if done.set_running_or_notify_cancel():
            try:
                done.set_result(job())
            except BaseException as error:
                done.set_exception(error)
        return True


class SideThread(ThreadPool):
    """Runs one blocking call at a time."""

    def __init__(self, name: str) -> None:
        super().__init__(name, 1)
        # Held until a call returns, even if its caller has stopped waiting
        self._busy = asyncio.Lock()

    async def run[T](self, job: Callable[[], T]) -> T:
        """Return a job's result, or raise its error. Callers that give up leave nothing queued."""
        # In a future, an error would form a reference cycle with its traceback and the job's data.
        results: list[T] = []
        errors: list[BaseException] = []

        def work() -> None:
            try:
                results.append(job())
            except BaseException as error:
                errors.append(error)

        await self._busy.acquire()
        try:
            done = asyncio.get_running_loop().run_in_executor(self, work)
        except RuntimeError:  # The process cannot start another thread.
            self._busy.release()
            raise
        done.add_done_callback(lambda _: self._busy.release())
        await asyncio.shield(done)
        if errors:
            raise errors.pop()
        return results.pop()


async def run_to_end[T](
    name: str, job: Callable[[], T], hurry: Callable[[], None] | None = None
) -> T:
    """Return the result of a job that changes files, which runs in a thread of its own.

    A cancellation calls `hurry`, and then waits for the job to end.
    """
    done = asyncio.get_running_loop().run_in_executor(SideThread(name), job)
    try:
        return await asyncio.shield(done)
    except asyncio.CancelledError:
        if hurry is not None:
            hurry()
        await asyncio.gather(done, return_exceptions=True)
        raise


class BackgroundFile:
    """A small file whose latest content is saved in a thread, with retries until that succeeds."""

    def __init__(self, path: Path, log: logging.Logger) -> None:
        self._log = log
        self._path = path
        self._stopping = threading.Event()
        # Guards the two fields below
        self._lock = threading.Lock()
        self._content = b""
        self._thread: threading.Thread | None = None

    def save(self, content: bytes) -> None:
        with self._lock:
            self._content = content
            self._stopping.clear()
            if self._thread is None:
                thread = threading.Thread(target=self._run, name=SAVING_THREAD, daemon=True)
                thread.start()
                self._thread = thread

    def stop(self) -> None:
        """End the retries, and wait briefly for the last attempt."""
        self._stopping.set()
        if (thread := self._thread) is not None:
            thread.join(_STOP_SECONDS)

    def _run(self) -> None:
        logged = None
        while True:
            content, is_last = self._content, self._stopping.is_set()
            try:
                replace_file(self._path, content)
            except FileNotFoundError:
                pass  # The file belongs to a data directory that does not exist at the moment.
            except OSError as error:
                if error.strerror != logged:
                    logged = error.strerror
                    self._log.warning("cannot write %s: %s", self._path, logged)
                if not is_last:
                    self._stopping.wait(RETRY_SECONDS)
                    continue
            with self._lock:
                if content is self._content:
                    self._thread = None
                    return


class BackgroundImport:
    """Imports a module in a thread when it is first needed, which keeps startup fast."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._thread: threading.Thread | None = None

    def is_done(self) -> bool:
        """Start the import if necessary, and return whether it has ended, even with an error."""
        if self._thread is None and self._name not in sys.modules:
            self._thread = threading.Thread(target=import_module, args=(self._name,), daemon=True)
            self._thread.start()
        return self._thread is None or not self._thread.is_alive()
