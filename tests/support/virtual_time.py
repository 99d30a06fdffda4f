"""Runs a test of a coroutine function in virtual time, the same each time.

    @virtual
    async def test_x(): ...

It also fails if a callback raises an exception, which an event loop only logs.
"""

import asyncio
import functools
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import ParamSpec, TypeVar

from raft.testing import VirtualLoop

P = ParamSpec("P")
T = TypeVar("T")


def virtual(test: Callable[P, Coroutine[None, None, T]]) -> Callable[P, T]:
    """Make a test of a coroutine function, which runs in a virtual loop."""

    @functools.wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        with asyncio.Runner(loop_factory=VirtualLoop) as runner, no_loose_errors(runner.get_loop()):
            return runner.run(test(*args, **kwargs))

    return run


@contextmanager
def no_loose_errors(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Fail when a callback has raised, of which a loop only makes a line in the log."""
    errors: list[object] = []
    loop.set_exception_handler(lambda _, context: errors.append(context))
    yield
    assert errors == [], errors
