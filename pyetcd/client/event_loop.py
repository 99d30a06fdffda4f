"""Creates the event loops of threads."""

import asyncio
import selectors
import sys
from collections.abc import Callable
from typing import Any

from pyetcd.system import real_time


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop that can run beside others in one thread.

    gevent and eventlet replace threads by greenlets, which take turns while they wait. asyncio
    remembers only one running loop for each thread, so a loop must not be that one while it waits.
    """
    selector = selectors.DefaultSelector()
    select: Callable[[float | None], Any] = selector.select

    def wait(timeout: float | None = None) -> Any:
        hooks = sys.get_asyncgen_hooks()
        asyncio._set_running_loop(None)
        try:
            return select(timeout)
        finally:
            asyncio._set_running_loop(loop)
            sys.set_asyncgen_hooks(*hooks)

    selector.select = wait  # type: ignore[method-assign]
    loop = asyncio.SelectorEventLoop(selector)
    loop.time = real_time.monotonic  # type: ignore[method-assign]
    return loop
