"""The event loop of a simulated process, in virtual time.

Only the timers, callbacks and tasks that a member uses are implemented. The other methods raise
NotImplementedError.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context
from functools import partial
from math import ceil
from typing import Any

from raft.sim import SECOND, Process, World


class ProcessLoop(asyncio.AbstractEventLoop):
    """An event loop that runs, pauses and stops with its process."""

    def __init__(self, world: World, process: Process) -> None:
        self._world = world
        self._process = process

    def time(self) -> float:
        return 1.0 + self._world.clock.now / SECOND

    def call_later[*Ts](
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(self.time() + delay, callback, args, self, context)
        # Round up, because a timer that fires too early would be rescheduled endlessly.
        self._process.later(
            max(ceil(delay * SECOND), 0), partial(self._fire, handle, callback, args)
        )
        return handle

    def _fire(self, handle: asyncio.Handle, callback: Callable[..., object], args: Any) -> None:
        if not handle.cancelled():
            with running(self):
                callback(*args)

    def call_soon[*Ts](
        self,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.Handle:
        return self.call_later(0, callback, *args, context=context)

    def call_at[*Ts](
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        return self.call_later(when - self.time(), callback, *args, context=context)

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **_: Any) -> asyncio.Task[Any]:
        return asyncio.Task(coro, loop=self)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Abort the run, because an unhandled exception is a bug."""
        raise context["exception"]

    def get_debug(self) -> bool:
        return False

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing, because `_fire` checks for cancellation."""


@contextmanager
def running(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Make `asyncio.get_running_loop()` return `loop` inside the `with` block."""
    before = asyncio._get_running_loop()
    asyncio._set_running_loop(loop)
    try:
        yield
    finally:
        asyncio._set_running_loop(before)
