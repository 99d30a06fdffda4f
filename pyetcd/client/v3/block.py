"""What `with` and `async with` enter, such as a lock or a watch.

Other clients return the lock or an iterator itself, so programs forget the block. Without these
classes, a forgotten block would lock nothing, and say nothing.
"""

import warnings
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager
from functools import partial, wraps
from inspect import isasyncgenfunction, iscoroutinefunction, isgeneratorfunction
from types import TracebackType
from typing import Any, NoReturn, ParamSpec, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])
P = ParamSpec("P")
T = TypeVar("T")


class _Explained:
    """Explains the block to programs that do without it."""

    usage = "use a block: `with client.lock(…) as lock:` or `with client.watch(…) as events:`"
    is_used = False
    # From `contextmanager` or `asynccontextmanager`, so it is also a decorator
    _manager: object

    def __call__(self, function: F) -> F:
        """Return a function that enters a new block at each call, as a decorator does."""
        self.is_used = True
        return cast("Callable[[F], F]", self._manager)(function)

    def __iter__(self) -> NoReturn:
        self.is_used = True
        raise TypeError(self.usage)

    __next__ = __aiter__ = __anext__ = __await__ = __iter__

    def __getattr__(self, name: str) -> NoReturn:
        self.is_used = True
        raise AttributeError(f"no attribute {name!r}; {self.usage}")

    def __del__(self) -> None:
        if not self.is_used:
            warnings.warn(f"this call had no effect; {self.usage}", RuntimeWarning, stacklevel=2)


class Block(_Explained, AbstractContextManager[T]):
    """A block of `Client`."""

    def __init__(self, manager: AbstractContextManager[T]) -> None:
        self._manager: AbstractContextManager[T] = manager

    def __call__(self, function: F) -> F:
        """See `_Explained`. Raises TypeError for a function whose call does not run its body."""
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
        self.is_used = True
        return self._manager.__enter__()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        return self._manager.__exit__(kind, error, trace)


class AsyncBlock(_Explained, AbstractAsyncContextManager[T]):
    """A block of `AsyncClient`."""

    usage = _Explained.usage.replace("with", "async with")

    def __init__(self, create: Callable[[], AbstractAsyncContextManager[T]]) -> None:
        self._create = create
        self._manager: AbstractAsyncContextManager[T] = create()

    def again(self) -> "AsyncBlock[T]":
        """Return a block with the same arguments, because each one can be entered once."""
        self.is_used = True
        return AsyncBlock(self._create)

    async def __aenter__(self) -> T:
        self.is_used = True
        return await self._manager.__aenter__()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        return await self._manager.__aexit__(kind, error, trace)


def async_block(
    function: Callable[P, AsyncIterator[T]],
) -> Callable[P, AbstractAsyncContextManager[T]]:
    """Do the same as `asynccontextmanager`, with an `AsyncBlock`."""
    create = asynccontextmanager(function)

    @wraps(function)
    def call(*args: P.args, **options: P.kwargs) -> AbstractAsyncContextManager[T]:
        return AsyncBlock(partial(create, *args, **options))

    return call
