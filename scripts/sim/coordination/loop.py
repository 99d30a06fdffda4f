"""The event loop of a simulated client, which runs asyncio tasks on the simulation's clock."""

import asyncio
from collections import deque
from collections.abc import Callable
from contextvars import Context
from functools import partial
from itertools import count
from math import ceil, inf
from typing import Any, Final

from raft.sim import SECOND, World
from scripts.sim.loop import running

# The duration of an iteration. If it were 0, a task that spins would stop the clock.
_ITERATION_US: Final = 10
# How many iterations the tasks get to exit after the run
_LAST_ITERATIONS: Final = 100


def now(world: World) -> float:
    """Return the virtual time in seconds, as it appears in the trace."""
    return world.clock.now / SECOND


class _Task(asyncio.Task[Any]):
    """A task whose hash is not its address, so that sets of tasks have a reproducible order."""

    def __init__(self, number: int, coroutine: Any, **options: Any) -> None:
        self._number = number
        super().__init__(coroutine, **options)

    def __hash__(self) -> int:
        return self._number


class ClientLoop(asyncio.AbstractEventLoop):
    """An event loop with tasks and timers, but without I/O. It can be paused like a process."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._ready: deque[asyncio.Handle] = deque()
        self._numbers = count()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._paused_until = 0
        self._is_scheduled = False

    @property
    def is_paused(self) -> bool:
        return self._world.clock.now < self._paused_until

    def pause(self, seconds: float) -> None:
        """Run nothing for `seconds`, while the clock keeps advancing."""
        self._paused_until = self._world.clock.now + round(seconds * SECOND)

    def shut_down(self) -> None:
        """Cancel the remaining tasks, rather than leave their cleanup to the garbage collector."""
        for _ in range(_LAST_ITERATIONS):
            for task in self._tasks:
                task.cancel()
            self._run_ready()

    # ------------------------------------------------------------------------ asyncio's interface

    def time(self) -> float:
        return now(self._world)

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = _Task(next(self._numbers), coro, loop=self, **options)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def call_soon[*Ts](
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self._add(handle)
        return handle

    call_soon_threadsafe = call_soon

    def call_later[*Ts](
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at[*Ts](
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        if when < inf:
            delay_us = max(ceil((when - self.time()) * SECOND), 0)
            self._world.clock.after(delay_us, partial(self._add, handle))
        return handle

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Abort the run, because an unhandled exception is a bug."""
        error = context.get("exception") or RuntimeError(context["message"])
        # Raise it from the clock, because asyncio also calls this method from destructors.
        self._world.clock.after(0, partial(_throw, error))

    def get_debug(self) -> bool:
        return False

    def is_closed(self) -> bool:
        return False

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing, because `_add` checks for cancellation."""

    # ------------------------------------------------------------------------------------ helpers

    def _add(self, handle: asyncio.Handle) -> None:
        if not handle.cancelled():
            self._ready.append(handle)
            if not self._is_scheduled:
                self._is_scheduled = True
                self._world.clock.after(_ITERATION_US, self._iterate)

    def _iterate(self) -> None:
        clock = self._world.clock
        if self.is_paused:
            clock.after(self._paused_until - clock.now, self._iterate)
        else:
            self._is_scheduled = False
            self._run_ready()

    def _run_ready(self) -> None:
        with running(self):
            for _ in range(len(self._ready)):
                handle = self._ready.popleft()
                if not handle.cancelled():
                    handle._run()


def _throw(error: BaseException) -> None:
    raise error
