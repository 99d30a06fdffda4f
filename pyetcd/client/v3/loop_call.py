"""`LoopCall` runs a coroutine on an event loop for another thread.

A signal handler can raise an exception such as KeyboardInterrupt anywhere in the calling thread.
Inside `concurrent.futures.Future` or `threading.Event`, that can leave an internal lock held and
block the loop forever. This class therefore shares only plain locks with the loop.
"""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from pyetcd.client.errors import Closed


class Latch:
    """A one-time signal from the loop's thread to a single waiting thread."""

    def __init__(self, lock: threading.Lock) -> None:
        self._closed = lock
        self._closed.acquire()
        self._is_open = False

    def open(self) -> None:
        if not self._is_open:
            self._is_open = True
            self._closed.release()

    def wait(self) -> None:
        if not self._is_open:
            self._closed.acquire()


class LoopCall[T]:
    """One call. The calling thread can cancel it at any point, even before it has started."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        coroutine: Coroutine[Any, Any, T],
        running: set[asyncio.Task[Any]],
        create_lock: Callable[[], threading.Lock],
    ) -> None:
        """Prepare a call, whose task is in the set `running` until it is done."""
        self._loop = loop
        self._coroutine = coroutine
        self._running = running
        self._task: asyncio.Task[T] | None = None
        # Opens when the call is done. The coroutine may open it earlier, to report progress.
        self.progress = Latch(create_lock())
        self._done = Latch(create_lock())

    def start(self) -> None:
        """Start the call. Raises RuntimeError if the loop is closed."""
        self._loop.call_soon_threadsafe(self._create_task)

    def cancel(self) -> None:
        """Cancel the call unless it is done, without waiting for that."""
        if self._task is None or not self._task.done():
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self._cancel_task)

    def discard(self) -> None:
        """Give up a call whose loop has stopped, or will never see it."""
        if self._task is None:
            self._coroutine.close()
        self._on_done()

    def wait(self) -> None:
        self._done.wait()

    def result(self) -> T:
        """Wait for the result. Raises Closed if closing the client has cancelled the call."""
        self.wait()
        if self._task is None or not self._task.done() or self._task.cancelled():
            raise Closed
        return self._task.result()

    def _create_task(self) -> None:
        self._task = task = self._loop.create_task(self._coroutine)
        self._running.add(task)
        task.add_done_callback(self._on_done)

    def _cancel_task(self) -> None:
        if self._task is None:
            self._coroutine.close()
        else:
            self._task.cancel()

    def _on_done(self, task: asyncio.Task[T] | None = None) -> None:
        if task is not None:
            self._running.discard(task)
            if not task.cancelled():
                task.exception()  # Otherwise, asyncio logs it if the caller was interrupted.
        self.progress.open()
        self._done.open()
