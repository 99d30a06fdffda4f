"""The one kind of thread in which the library does blocking work.

Python disables every `ThreadPoolExecutor`, and so `asyncio.to_thread`, when the main thread
returns, although the program's other threads may run for months afterwards.
"""

import asyncio
import queue
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any


class WorkerThread(Executor):
    """Runs jobs one after another in a daemon thread, which starts with the first job."""

    def __init__(self, name: str) -> None:
        # gevent may replace both classes after the import, and its threads need its own queue.
        self._jobs: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._work, name=name, daemon=True)
        self._is_started = False

    def run[T, *Ts](self, job: Callable[[*Ts], T], *arguments: *Ts) -> asyncio.Future[T]:
        """Queue a job, and return its future result. In virtual time, the event loop runs it."""
        return asyncio.get_running_loop().run_in_executor(self, job, *arguments)

    def post(self, job: Callable[[], object]) -> None:
        """Queue a job that handles its own result and errors, which is cheaper than `run`."""
        if not self._is_started:
            self._thread.start()
            self._is_started = True
        self._jobs.put(job)

    def submit[T](self, job: Callable[..., T], /, *arguments: Any, **options: Any) -> Future[T]:
        result: Future[T] = Future()
        self.post(partial(_complete, result, partial(job, *arguments, **options)))
        return result

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Let the thread exit after the queued jobs, which are never cancelled."""
        self._jobs.put(None)
        if wait and self._is_started:
            self._thread.join()

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()
            del job  # An idle thread must not keep the job's data in memory.


def _complete[T](result: Future[T], job: Callable[[], T]) -> None:
    if result.set_running_or_notify_cancel():
        try:
            result.set_result(job())
        except BaseException as error:
            result.set_exception(error)
            del result  # The error's traceback would form a reference cycle with it.
