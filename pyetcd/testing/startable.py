"""Context manager support that starts a server or cluster on entry and closes it on exit."""

import asyncio
from collections.abc import Callable
from typing import Self, TypeVar

T = TypeVar("T")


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
        return await _call(self.__enter__)

    async def __aexit__(self, *_error: object) -> None:
        await _call(self.close)


async def _call(function: Callable[[], T]) -> T:
    """Call a function in a thread under asyncio, and directly under other frameworks like trio."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:
        return await asyncio.to_thread(function)
    return function()
