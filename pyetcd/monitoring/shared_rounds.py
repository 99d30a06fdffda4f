"""Lets concurrent callers share requests to other members, so that clients cannot flood them."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

# The pause between the end of one round and the start of the next
PAUSE_SECONDS: Final = 0.25


class SharedRounds[T]:
    """Runs `fetch` in rounds, one at a time, for as long as callers are waiting."""

    def __init__(self, fetch: Callable[[], Awaitable[T]]) -> None:
        self._fetch = fetch
        self._waiting: list[tuple[Callable[[T], object], Callable[[Exception], object]]] = []
        self._task: asyncio.Task[None] | None = None

    def join(self, done: Callable[[T], object], crashed: Callable[[Exception], object]) -> None:
        """Pass on the result, or the exception, of the first round that starts after this call."""
        self._waiting.append((done, crashed))
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run())

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        # Use separate callbacks, so that a bug in one caller cannot affect the others.
        call_soon = asyncio.get_running_loop().call_soon
        while self._waiting:
            waiting, self._waiting = self._waiting, []
            try:
                result = await self._fetch()
            except Exception as bug:
                for _, crashed in waiting:
                    call_soon(crashed, bug)
            else:
                for done, _ in waiting:
                    call_soon(done, result)
            await asyncio.sleep(PAUSE_SECONDS)
