"""The event loops that servers run on, by name."""

import asyncio
import sys
from collections.abc import Callable

lazy import uvloop


def server_loop() -> asyncio.AbstractEventLoop:
    """Return a loop of the kind that the `pyetcd` command uses."""
    if sys.platform == "win32":
        return asyncio.SelectorEventLoop()
    return uvloop.new_event_loop()


LOOPS: dict[str, Callable[[], asyncio.AbstractEventLoop]] = {
    "asyncio": asyncio.new_event_loop,
    "selector" if sys.platform == "win32" else "uvloop": server_loop,
}
