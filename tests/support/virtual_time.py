"""Runs a test of a coroutine function in virtual time, the same each time.

    @virtual
    async def test_x(): ...

Like the public `virtual_time`, it fails a test that is still running after an hour. It also fails
if a callback raises an exception, which an event loop only logs.
"""

import asyncio
import functools
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager

from raft.testing import virtual_time


def virtual[**P, T](test: Callable[P, Coroutine[None, None, T]]) -> Callable[P, T]:
    """Make a test of a coroutine function, which runs in a virtual loop."""

    @functools.wraps(test)
    async def run(*args: P.args, **kwargs: P.kwargs) -> T:
        with no_loose_errors(asyncio.get_running_loop()):
            return await test(*args, **kwargs)

    return virtual_time(run)


@contextmanager
def no_loose_errors(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Fail when a callback has raised, of which a loop only makes a line in the log."""
    errors: list[object] = []
    loop.set_exception_handler(lambda _, context: errors.append(context))
    yield
    assert errors == [], errors
