"""Creates event loops for background threads."""

import asyncio
import selectors
import sys
from collections.abc import Callable
from typing import Any

from pyetcd.system import real_time


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop that can share an OS thread with other loops.

    gevent and eventlet replace threads with greenlets, which share one OS thread and switch
    whenever one of them blocks. asyncio tracks only one running loop per OS thread, so this loop
    unregisters itself while it is blocked.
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
