"""Context manager support that starts a server or cluster on entry and closes it on exit."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import copy_context
from typing import Self

from pyetcd.base.system.side_thread import SideThread


class Startable:
    """The base class of `Server` and `Cluster`, which can be used with `with` and `async with`."""

    def start(self) -> None:
        """Start the server or cluster."""
        raise NotImplementedError

    def close(self) -> None:
        """Stop the server or cluster, and delete its data."""
        raise NotImplementedError

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        is_started: Future[bool] = Future()

        def enter() -> None:
            has_started = False
            try:
                self.__enter__()
                has_started = True
            finally:
                is_started.set_result(has_started)

        def close_if_started() -> None:
            if is_started.result():
                self.close()

        try:
            await _call(enter)
        except asyncio.CancelledError:
            # The thread cannot be interrupted, and nobody else would stop what it starts.
            _ = _start(close_if_started)
            raise
        return self

    async def __aexit__(self, *_error: object) -> None:
        await _call(self.close)


async def _call[T](function: Callable[[], T]) -> T:
    """Call a function in a thread under asyncio, and directly under other frameworks like trio.

    The function runs even if the caller is cancelled.
    """
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:
        return await asyncio.shield(_start(function))
    return function()


def _start[T](function: Callable[[], T]) -> asyncio.Future[T]:
    """Start a function, if possible in the loop's pool, for which `asyncio.run` waits."""
    loop, context = asyncio.get_running_loop(), copy_context()
    try:
        return loop.run_in_executor(None, context.run, function)
    except RuntimeError:  # Python disables the pool when the main thread returns.
        return loop.run_in_executor(SideThread("test server"), context.run, function)
