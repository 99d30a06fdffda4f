"""Owns background tasks, to which the event loop itself holds only weak references."""

import asyncio
from collections.abc import Coroutine


class Tasks(set[asyncio.Task[None]]):
    """The tasks of one component. Each is removed when it has finished."""

    def spawn(self, coroutine: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(coroutine)
        self.add(task)
        task.add_done_callback(self.discard)
        return task

    def cancel(self) -> None:
        for task in self:
            task.cancel()

    async def close(self) -> None:
        """Cancel the tasks, and wait until they have finished."""
        self.cancel()
        await asyncio.gather(*self, return_exceptions=True)
