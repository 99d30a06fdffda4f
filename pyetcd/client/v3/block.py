"""The context managers that the clients return for locks, watches and the like.

Other client libraries return the lock or iterator directly, so it is easy to forget the `with`.
These classes report that mistake, because the program would run unaware that it holds no lock. For
the same reason, they keep an open block from being garbage-collected.
"""

import warnings
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager
from functools import partial, wraps
from inspect import isasyncgenfunction, iscoroutinefunction, isgeneratorfunction
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, cast

# The blocks that have been entered and not left. Collecting one would run its cleanup. A set would
# not do, because a signal handler can raise after a call to `add`, but not after an assignment.
_open: Final[dict[object, None]] = {}


def forget_open_blocks() -> None:
    """Let the open blocks be collected at exit, while their cleanup can still use its modules."""
    _open.clear()


class _Explained:
    """Explains the correct usage when a context manager is used without `with`."""

    usage = "use a block: `with client.lock(…) as lock:` or `with client.watch(…) as events:`"
    is_used = False
    _is_entered = False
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


class Block[T](_Explained, AbstractContextManager[T]):
    """A context manager returned by `Client`."""

    def __init__(self, manager: AbstractContextManager[T]) -> None:
        self._manager: AbstractContextManager[T] = manager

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
        value = self._manager.__enter__()
        _open[self] = None
        return value

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        _open.pop(self, None)
        return self._manager.__exit__(kind, error, trace)


class AsyncBlock[T](_Explained, AbstractAsyncContextManager[T]):
    """A context manager returned by `AsyncClient`."""

    usage = _Explained.usage.replace("with", "async with")

    def __init__(self, create: Callable[[], AbstractAsyncContextManager[T]]) -> None:
        self._create = create
        self._manager: AbstractAsyncContextManager[T] = create()

    def again(self) -> AsyncBlock[T]:
        """Return a new context manager for the same call, since a manager is single-use."""
        self.is_used = True
        return AsyncBlock(self._create)

    async def __aenter__(self) -> T:
        self._enter_once()
        value = await self._manager.__aenter__()
        _open[self] = None
        return value

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        _open.pop(self, None)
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
