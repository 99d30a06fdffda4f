"""The work that a v2 client does on its own, whether or not a caller is waiting."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from pyetcd.client.cleanup import Cleanups, cancel_all
from pyetcd.client.endpoints import Endpoints
from pyetcd.client.renewal import MAX_HOLDER_WATCHES, Renewals
from pyetcd.client.v2.health import Health


class Background:
    """The tasks, renewals, cleanups and probes of one client."""

    def __init__(self, endpoints: Endpoints) -> None:
        self.renewals = Renewals(endpoints)
        self.cleanups = Cleanups()
        self.health = Health(endpoints)
        self.key_watches = asyncio.Semaphore(MAX_HOLDER_WATCHES)
        self._endpoints = endpoints
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closing: asyncio.Task[None] | None = None

    @property
    def is_closing(self) -> bool:
        return self._closing is not None and not self._closing.done()

    def start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` in a task, which is cancelled when the client is closed."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def close(self) -> None:
        """Stop all work and close the connections, even if the caller is cancelled."""
        self._closing = asyncio.create_task(self._close())
        await asyncio.shield(self._closing)

    async def wait_if_closing(self) -> None:
        while self._closing is not None and not self._closing.done():
            await asyncio.wait([self._closing])

    async def _close(self) -> None:
        await cancel_all(self._tasks)
        await self.cleanups.close(self._endpoints.close)
        # A closed client can be used again, even in another event loop.
        self.renewals = Renewals(self._endpoints)
        self.health = Health(self._endpoints)
        self.key_watches = asyncio.Semaphore(MAX_HOLDER_WATCHES)


async def first_of[T](*calls: Coroutine[Any, Any, T]) -> T:
    """Return the result of the first call to finish, and cancel the others."""
    tasks = [asyncio.create_task(call) for call in calls]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel_all(tasks)
    return next(task for task in tasks if task in done).result()
