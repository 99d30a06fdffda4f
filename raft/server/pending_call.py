"""`PendingCall` hands the result of a coroutine to another thread.

A signal handler can raise an exception such as KeyboardInterrupt anywhere in the waiting thread.
Inside `concurrent.futures.Future`, that can leave an internal lock held and block the event loop
forever, so the two threads share only a plain lock.
"""

import asyncio
import threading
from collections.abc import Coroutine
from typing import Any

from raft.errors import Stopped


class PendingCall[T]:
    """One call. `start` and `cancel` run on the event loop, and `result` in the waiting thread."""

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._coroutine = coroutine
        self._task: asyncio.Task[T] | None = None
        self._unfinished = threading.Lock()
        self._unfinished.acquire()

    def start(self) -> None:
        self._task = asyncio.create_task(self._coroutine)
        self._task.add_done_callback(self._on_done)

    def cancel(self) -> None:
        """Cancel the call, even if an interrupt has kept it from being started."""
        if self._task is None:
            self._coroutine.close()
        else:
            self._task.cancel()

    def result(self) -> T:
        """Wait for the result. Raises Stopped if stopping the server has cancelled the call."""
        self._unfinished.acquire()
        if self._task is None or self._task.cancelled():
            raise Stopped("the server was stopped")
        return self._task.result()

    def _on_done(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # Otherwise, asyncio logs it if the caller was interrupted.
        self._unfinished.release()
