"""An event loop whose clock jumps to the next timer instead of waiting for it."""

import asyncio
import functools
import selectors
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from typing import Any, Final

# How much virtual time may pass before a test is considered stuck and fails. With three servers,
# reaching this limit takes about 20 seconds of real time.
LIMIT_SECONDS: Final = 3600.0


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop in virtual time, which skips ahead instead of waiting for a timer."""

    # How long a thread takes to write one snapshot chunk. Servers keep applying commands meanwhile.
    thread_seconds = 0.005

    def __init__(self) -> None:
        self._now = 1_000.0
        super().__init__(_Jump(self))
        # asyncio runs timers early by the resolution of the real clock, which is 16 ms on Windows.
        self._clock_resolution = 1e-9

    def time(self) -> float:
        return self._now

    def jump(self, seconds: float) -> None:
        """Advance the clock through a period in which no timer is due."""
        self._now += seconds

    def run_in_executor[T, *Ts](
        self, executor: Executor | None, func: Callable[[*Ts], T], *args: *Ts
    ) -> asyncio.Future[T]:
        """Run `func` on the event loop, because a real thread cannot follow virtual time."""
        future: asyncio.Future[T] = self.create_future()

        def work() -> None:
            if future.cancelled():
                return
            try:
                future.set_result(func(*args))
            except Exception as error:
                future.set_exception(error)

        self.call_later(0 if executor is None else self.thread_seconds, work)
        return future


class _Jump(selectors.SelectSelector):
    """A selector that advances the virtual clock instead of blocking."""

    def __init__(self, loop: VirtualLoop) -> None:
        super().__init__()
        self._virtual = loop

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        ready = super().select(0)
        if not ready:
            assert timeout is not None, "nothing will ever happen"
            self._virtual.jump(timeout)
        return ready


def virtual_time[**P, T](test: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, T]:
    """Turn a coroutine function into an ordinary test function that runs in virtual time.

    Inside the test, `asyncio.sleep(60)` returns immediately, although a minute passes for all
    servers. The test must not use real sockets, threads or subprocesses.
    """

    @functools.wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        async def limited() -> T:
            async with asyncio.timeout(LIMIT_SECONDS):
                return await test(*args, **kwargs)

        with asyncio.Runner(loop_factory=VirtualLoop) as runner:
            return runner.run(limited())

    return run
