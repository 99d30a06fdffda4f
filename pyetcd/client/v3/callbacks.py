"""Runs callbacks, and rejects those of the wrong kind, whose code would silently never run."""

import asyncio
import inspect
import queue
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Any, Final

_NEEDS_ASYNC_CLIENT: Final = "Client cannot run a coroutine function as {}; use AsyncClient"


class CallbackMisuse(TypeError):
    """A callback has done something that is impossible in its thread."""


class Helper:
    """A thread for blocking work. Unlike an executor, it works after the main thread has exited."""

    def __init__(self) -> None:
        """Start the thread, which exits once this object is no longer used."""
        self._jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        threading.Thread(target=_work, args=[self._jobs], name="etcd-helper", daemon=True).start()
        weakref.finalize(self, self._jobs.put, None).atexit = False

    def run[T](self, function: Callable[..., T], *args: Any) -> asyncio.Future[T]:
        loop, context = asyncio.get_running_loop(), copy_context()
        future: asyncio.Future[T] = loop.create_future()

        def job() -> None:
            try:
                finish = partial(future.set_result, context.run(function, *args))
            except BaseException as error:
                # A future cannot hold a StopIteration.
                failure = RuntimeError(repr(error)) if isinstance(error, StopIteration) else error
                finish = partial(future.set_exception, failure)
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(lambda: future.done() or finish())

        self._jobs.put(job)
        return future


def _work(jobs: queue.SimpleQueue[Callable[[], None] | None]) -> None:
    while (job := jobs.get()) is not None:
        job()
        del job  # It would keep the client from being garbage-collected.


def check_function(role: str, function: object) -> None:
    """Raise TypeError if `function` cannot be called, or would only create a generator."""
    if not callable(function):
        if inspect.iscoroutine(function):
            function.close()
        raise TypeError(f"{role} must be a function, not {function!r}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{role} is a generator function, which would never run; remove `yield`")


def reject_blocking(role: str, function: object) -> None:
    """Raise TypeError for a plain `def`, which would block the loop that renews the leases."""
    check_function(role, function)
    while isinstance(function, partial):
        function = function.func
    # A lambda, a decorator or a callable object may return a coroutine.
    is_def = inspect.isroutine(function) and function.__name__ != "<lambda>"
    if (
        is_def
        and not inspect.iscoroutinefunction(function)
        and not hasattr(function, "__wrapped__")
    ):
        raise TypeError(f"AsyncClient needs a coroutine function as {role}; use `async def`")


def in_thread[T](
    callback: Callable[[T], object], role: str = "on_change"
) -> Callable[[T], Awaitable[None]]:
    """Wrap a callback to run in a thread, so that it can call the blocking client."""
    call = _guarded(callback, role)
    return partial(Helper().run, call)


def in_new_threads[T](job: Callable[[T], object]) -> Callable[[T], Awaitable[None]]:
    """Wrap a job so that each call gets a thread of its own.

    Libraries such as Django keep a connection per thread, which may be dead by the next call.
    """
    call = _guarded(job, "the job")

    def run(argument: T) -> None:
        try:
            call(argument)
        finally:
            _close_django_connections()

    return lambda argument: Helper().run(run, argument)


def _close_django_connections() -> None:
    """Close this thread's connections, which would pile up until a full garbage collection."""
    # Another thread may still be importing these modules.
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if settings is not None and connections is not None and settings.configured:
        connections.close_all()


def _guarded[T](callback: Callable[[T], object], role: str) -> Callable[[T], None]:
    check_function(role, callback)
    if inspect.iscoroutinefunction(callback):
        raise TypeError(_NEEDS_ASYNC_CLIENT.format(role))

    def call(argument: T) -> None:
        try:
            result = callback(argument)
        except (SystemExit, KeyboardInterrupt) as error:  # These would stop the client's loop.
            raise CallbackMisuse(
                f"{role} runs in a thread, so it cannot exit the program"
            ) from error
        # A lambda or a callable object shows its kind only when it is called.
        if inspect.iscoroutine(result):
            result.close()
            raise CallbackMisuse(_NEEDS_ASYNC_CLIENT.format(role))

    return call
