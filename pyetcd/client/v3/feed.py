"""`Feed` separates the work behind an iterator from the callers that wait for its items."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from pyetcd.client.errors import Closed
from pyetcd.client.forks import Origin


class Feed:
    """Runs a producer in a background task, which no caller's timeout or cancellation interrupts.

    The producer stores its results, and calls `notify`. It may return or raise an exception at any
    time, and is started again when a caller next finds no result.
    """

    def __init__(self, produce: Callable[[], Awaitable[object]], running: set[Feed]) -> None:
        """Create a feed, which is in the set `running` whenever its producer is running."""
        self._produce = produce
        self._running = running
        self._task: asyncio.Task[None] | None = None
        self._changed = asyncio.Event()
        # What the producer has raised, until a caller has received it
        self._error: Exception | None = None
        self._closed: Closed | None = None
        self._origin = Origin()

    def start(self) -> None:
        """Start the producer unless it is running."""
        if self._task is None:
            self._task = asyncio.create_task(self._run())
            self._task.add_done_callback(self._on_done)
            self._running.add(self)

    def notify(self) -> None:
        """Wake the callers, because there may be a new result."""
        self._changed.set()

    def close(self, error: Closed) -> None:
        """Stop the producer. Callers receive `error` once there are no more results."""
        self._closed = error
        if self._task is not None:
            self._task.cancel()
        self.notify()

    async def wait(self, has_result: Callable[[], bool], seconds: float | None) -> bool:
        """Wait until `has_result()` is true, or return False after `seconds`.

        Raises the producer's exception, but only after its earlier results have been consumed.
        """
        self._origin.check()
        if has_result():
            return True
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not has_result():
                    if self._closed is not None:
                        raise self._closed.with_traceback(None)
                    if self._error is not None:
                        error, self._error = self._error, None
                        raise error
                    # Clear first, because an eager task can notify before `start` returns.
                    self._changed.clear()
                    self.start()
                    await self._changed.wait()
        return has_result()

    async def _run(self) -> None:
        try:
            await self._produce()
        except Exception as error:
            self._error = error

    def _on_done(self, _: asyncio.Task[None]) -> None:
        self._task = None
        self._running.discard(self)
        self.notify()
