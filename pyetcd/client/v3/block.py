"""The context managers that the clients return for locks, watches and the like.

Other client libraries return the lock or iterator directly, so it is easy to forget the `with`.
These classes report that mistake, and also a block that ends because it is garbage-collected.
Otherwise, the program would run unaware that it holds no lock.
"""

import asyncio
import sys
import warnings
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager
from functools import partial, wraps
from inspect import isasyncgenfunction, iscoroutinefunction, isgeneratorfunction
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, cast

from pyetcd.client.forks import Origin


class _Explained:
    """Explains the correct usage when a context manager is used without `with`."""

    usage = "use a block: `with client.lock(…) as lock:` or `with client.watch(…) as events:`"
    is_used = False
    # What the block keeps going, such as "the lock 'a'". Only internal blocks have none.
    subject = ""
    _is_entered = False
    # While the block is open, the process that has entered it and the event loop that serves it
    _open_in: tuple[Origin, asyncio.AbstractEventLoop] | None = None
    # The wrapped context manager. It comes from `contextlib`, so it also works as a decorator.
    _manager: object

    def __call__[F: Callable[..., Any]](self, function: F) -> F:
        """Decorate a function so that each call runs inside a fresh context."""
        self.is_used = True
        return cast("Callable[[F], F]", self._manager)(function)

    def _enter_once(self) -> None:
        if self._is_entered:
            raise RuntimeError(
                "this context manager cannot be reused; create one for each `with` block"
            )
        self.is_used = self._is_entered = True

    if not TYPE_CHECKING:  # Type checkers should report these mistakes too.

        def __iter__(self):
            self.is_used = True
            raise TypeError(self.usage)

        __next__ = __aiter__ = __anext__ = __await__ = __iter__

        def __getattr__(self, name):
            self.is_used = True
            raise AttributeError(f"no attribute {name!r}; {self.usage}")

    def __del__(self) -> None:
        if not self.is_used:
            warnings.warn(f"this call had no effect; {self.usage}", RuntimeWarning, stacklevel=2)
        elif self.subject and self._open_in is not None and not sys.is_finalizing():
            origin, loop = self._open_in
            if not origin.is_inherited and loop.is_running():
                warnings.warn(
                    f"{self.subject} has ended, because its open block was garbage-collected;"
                    " keep a reference to the block, or to the ExitStack that has entered it",
                    RuntimeWarning,
                    stacklevel=2,
                )


class Block[T](_Explained, AbstractContextManager[T]):
    """A context manager returned by `Client`."""

    def __init__(
        self,
        manager: AbstractContextManager[T],
        subject: str = "",
        find_loop: Callable[[], asyncio.AbstractEventLoop] | None = None,
    ) -> None:
        self._manager: AbstractContextManager[T] = manager
        self.subject = subject
        self._find_loop = find_loop

    def __call__[F: Callable[..., Any]](self, function: F) -> F:
        """Decorate a function. Raises TypeError for coroutine and generator functions."""
        self.is_used = True
        kinds = (iscoroutinefunction, isgeneratorfunction, isasyncgenfunction)
        if any(is_kind(function) for is_kind in kinds):
            raise TypeError(
                f"{function.__name__} is a coroutine or a generator, so this decorator would exit"
                " before it runs; use a `with` block inside it instead (with AsyncClient in a"
                " coroutine)"
            )
        return super().__call__(function)

    def __enter__(self) -> T:
        self._enter_once()
        loop = None if self._find_loop is None else self._find_loop()
        value = self._manager.__enter__()
        if loop is not None:
            self._open_in = Origin(), loop
        return value

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        self._open_in = None
        return self._manager.__exit__(kind, error, trace)


class AsyncBlock[T](_Explained, AbstractAsyncContextManager[T]):
    """A context manager returned by `AsyncClient`."""

    usage = _Explained.usage.replace("with", "async with")

    def __init__(self, create: Callable[[], AbstractAsyncContextManager[T]]) -> None:
        self._create = create
        self._manager: AbstractAsyncContextManager[T] = create()

    def named(self, subject: str) -> Self:
        """Set what a warning calls this block, and return the block."""
        self.subject = subject
        return self

    def again(self) -> AsyncBlock[T]:
        """Return a new context manager for the same call, since a manager is single-use."""
        self.is_used = True
        return AsyncBlock(self._create)

    async def __aenter__(self) -> T:
        self._enter_once()
        value = await self._manager.__aenter__()
        self._open_in = Origin(), asyncio.get_running_loop()
        return value

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        self._open_in = None
        return await self._manager.__aexit__(kind, error, trace)


def async_block[**P, T](
    function: Callable[P, AsyncIterator[T]],
) -> Callable[P, AsyncBlock[T]]:
    """Like `asynccontextmanager`, but the decorated function returns an `AsyncBlock`."""
    create = asynccontextmanager(function)

    @wraps(function)
    def call(*args: P.args, **options: P.kwargs) -> AsyncBlock[T]:
        return AsyncBlock(partial(create, *args, **options))

    return call
