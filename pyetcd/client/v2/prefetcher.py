"""`Prefetcher` is an async iterator whose progress does not depend on how long its caller waits."""

import asyncio
import weakref
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any, Final

from pyetcd.client.cleanup import cancel_all
from pyetcd.client.errors import Closed
from pyetcd.client.forks import Origin
from pyetcd.client.v2.client import Client

# The most items that are fetched ahead of a caller that polls
READ_AHEAD: Final = 100


class Prefetcher[T](AsyncIterator[T]):
    """Iterates over the results of repeated calls to `fetch`, which run in the client's tasks.

    Items are fetched on demand until a wait is cancelled. That indicates a caller that polls, and
    might never wait long enough for a request, so from then on the prefetcher reads ahead.

    `fetch` must not refer to the prefetcher, whose task is cancelled when it is garbage collected.
    """

    def __init__(self, client: Client, fetch: Callable[[], Coroutine[Any, Any, T]]) -> None:
        self._client = client
        self._fetch = fetch
        # The undelivered items, in order. Only the last task can be running or have failed.
        self._tasks: deque[asyncio.Task[T]] = deque()
        self._is_polled = False
        self._is_closed = False
        # The process that first asked for an item
        self._origin: Origin | None = None

    def __del__(self) -> None:
        # The garbage collector can run in any thread.
        if self._tasks and not (loop := self._tasks[-1].get_loop()).is_closed():
            loop.call_soon_threadsafe(self._tasks[-1].cancel)

    async def __anext__(self) -> T:
        """Return the next item, or raise the error of `fetch`, after which the caller can retry."""
        self._origin = self._origin or Origin()
        self._origin.check()
        while not (self._tasks and self._tasks[0].done()):
            if self._is_closed:
                raise StopAsyncIteration
            if not self._tasks:
                self._start()
            try:
                await asyncio.wait([self._tasks[0]])
            except asyncio.CancelledError:
                self._is_polled = True
                raise
        if self._tasks[0].cancelled():
            del self._tasks[0]
            raise Closed
        return self._tasks.popleft().result()

    async def aclose(self) -> None:
        """Stop the iteration, as for an async generator."""
        self._is_closed = True
        if self._origin is not None and self._origin.is_inherited:
            return
        tasks, self._tasks = self._tasks, deque()
        await cancel_all(tasks)

    def _start(self) -> None:
        reference = weakref.ref(self)

        def on_done(task: asyncio.Task[T]) -> None:
            if _has_succeeded(task) and (prefetcher := reference()) is not None:
                prefetcher._read_ahead()

        self._tasks.append(self._client._background.start(self._fetch()))
        self._tasks[-1].add_done_callback(on_done)

    def _read_ahead(self) -> None:
        has_space = self._is_polled and 0 < len(self._tasks) < READ_AHEAD
        if has_space and _has_succeeded(self._tasks[-1]):
            if not self._client._background.is_closing:
                self._start()


def _has_succeeded(task: asyncio.Task[Any]) -> bool:
    return task.done() and not task.cancelled() and task.exception() is None
