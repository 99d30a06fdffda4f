"""Rejects callbacks of the wrong kind, whose code would silently never run."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

T = TypeVar("T")

_NEEDS_ASYNC_CLIENT: Final = "Client cannot run a coroutine function as on_change; use AsyncClient"


def reject_generator(role: str, function: object) -> None:
    """Raise TypeError if calling `function` would only create a generator."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{role} is a generator function, which would never run; remove `yield`")


def in_thread(callback: Callable[[T], object]) -> Callable[[T], Awaitable[None]]:
    """Wrap an `on_change` callback to run in a thread, so that it can call the blocking client."""
    reject_generator("on_change", callback)
    if inspect.iscoroutinefunction(callback):
        raise TypeError(_NEEDS_ASYNC_CLIENT)

    def call(argument: T) -> None:
        # A lambda or a callable object shows its kind only when it is called.
        if inspect.iscoroutine(result := callback(argument)):
            result.close()
            raise TypeError(_NEEDS_ASYNC_CLIENT)

    return lambda argument: asyncio.to_thread(call, argument)
