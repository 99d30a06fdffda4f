"""Lets an object that closes at once be closed like all others of an `AsyncClient`."""

from collections.abc import Awaitable, Generator
from typing import Any, Self


class _Done:
    """Unlike a coroutine, this needs no `await`, so any thread or callback can still close."""

    def __await__(self) -> Generator[Any]:
        yield from ()


class AsyncClosing:
    """Adds `await close()` and `async with` to the next base class, which has a plain `close`."""

    def close(self) -> Awaitable[None]:
        """Stop the updates. The last contents remain readable."""
        super().close()  # type: ignore[misc]
        return _Done()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
