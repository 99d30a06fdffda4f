"""Runs the methods of an `AsyncClient` for programs without asyncio."""

import asyncio
import copy
import os
import re
import threading
import weakref
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import CancelledError, Future, wait
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    closing,
    contextmanager,
    suppress,
)
from functools import partial
from typing import Any, Concatenate, Final, ParamSpec, Self, TypeVar

from pyetcd.certificates.clients import system_context
from pyetcd.client.endpoints import Endpoints, Ranked
from pyetcd.client.errors import FORKED, Closed
from pyetcd.client.event_loop import new_event_loop
from pyetcd.client.exchange import BlockingTransport, complete
from pyetcd.client.v3.block import AsyncBlock, Block
from pyetcd.client.v3.client import AsyncClient
from pyetcd.client.v3.kv import Scan
from pyetcd.client.v3.watch import AsyncWatch, EventStream, Watch
from pyetcd.client.v3.wire import KeyValue

P = ParamSpec("P")
T = TypeVar("T")
U = TypeVar("U")

# The lookup of another name could take longer than the timeout of a call.
_WITHOUT_LOOKUP: Final = re.compile(r"unix:|http://(localhost|[\d.]+|\[[^]%]*\])(:|/|$)")

# How long garbage collection and the end of the program wait for a client to close
_CLOSE_SECONDS: Final = 1.0
# No iterator returns this.
_NEVER: Final = object()


class LoopThread:
    """The base class of `Client`: an `AsyncClient`, whose event loop has its own thread."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._loop = new_event_loop()
        self._process = os.getpid()
        self._thread = threading.Thread(
            target=_run_loop, args=[self._loop], name="etcd", daemon=True
        )
        self._thread.start()
        self._direct = _direct_client(client._endpoints)
        # For a namespace, the client that it came from, which must not be garbage-collected
        self._owner: Self | None = None
        self._finalizer = weakref.finalize(
            self, _close, self._client, self._loop, self._thread, self._direct
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections and mappings. It has no effect on a namespace or if repeated."""
        if self._owner is None:
            self._finalizer()
            self._thread.join()

    def _namespace(self, prefix: str) -> Self:
        """Return a client for a prefix that shares this one's thread and connections."""
        view = copy.copy(self)
        view._owner = self
        view._client = self._client.namespace(prefix)
        view._direct = None if self._direct is None else self._direct.namespace(prefix)
        return view

    def _check_open(self) -> None:
        """Raise Closed, or RuntimeError in a forked process."""
        if not self._finalizer.alive:
            raise Closed
        if os.getpid() != self._process:
            raise RuntimeError(FORKED)

    def _start(self, call: Coroutine[Any, Any, T]) -> Future[T]:
        """Begin a call. Raises RuntimeError if the client is closed."""
        try:
            self._check_open()
            future = asyncio.run_coroutine_threadsafe(call, self._loop)
        except RuntimeError:
            call.close()
            raise
        if not self._finalizer.alive:
            # Another thread closes the client, and the event loop may end before the call begins.
            self._thread.join()
            if future.cancel():
                call.close()
                raise Closed
        return future

    def _call(
        self,
        method: Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]],
        *args: P.args,
        **options: P.kwargs,
    ) -> T:
        """Return the result of one request, if possible without the event loop.

        To wake up another thread, and to be woken up, takes as long as the request itself.
        """
        if self._direct is None:
            return self._run(method(self._client, *args, **options))
        self._check_open()
        return complete(method(self._direct, *args, **options))

    def _scan(
        self,
        method: Callable[Concatenate[AsyncClient, P], AsyncIterator[KeyValue]],
        *args: P.args,
        **options: P.kwargs,
    ) -> Iterator[KeyValue]:
        """Return the keys of a scan, whose pages are read as in `_call`."""
        scan = method(self._client if self._direct is None else self._direct, *args, **options)
        assert isinstance(scan, Scan), "not a scan"

        def read_page() -> None:
            if not self._call(lambda _: scan.read_page()):
                raise StopIteration

        return self._pull(scan.kvs.popleft, read_page)

    def _run(self, call: Coroutine[Any, Any, T]) -> T:
        """Wait for a result. An exception such as KeyboardInterrupt cancels the call."""
        future = self._start(call)
        try:
            return future.result()
        except CancelledError:
            raise Closed from None
        finally:
            future.cancel()

    def _enter(self, manager: AbstractAsyncContextManager[T]) -> AbstractContextManager[T]:
        """Enter and leave an asynchronous context manager in one task, as it requires."""
        return self._enter_as(lambda value: value, manager)

    @contextmanager
    def _hold(self, manager: AbstractAsyncContextManager[T]) -> Iterator[T]:
        entered: Future[T] = Future()
        left = asyncio.Event()

        async def hold() -> None:
            # A decorated function enters a new one at each call.
            block = manager.again() if isinstance(manager, AsyncBlock) else manager
            async with block as value:
                entered.set_result(value)
                await left.wait()

        held = self._start(hold())
        # Has no effect if the block has begun.
        held.add_done_callback(lambda _: entered.cancel())
        try:
            value = entered.result()
        except CancelledError:
            if self._finalizer.alive:
                held.result()
            raise Closed from None
        except BaseException:
            held.cancel()
            raise
        try:
            yield value
        finally:
            # A forked process has no thread that could end `hold`.
            if os.getpid() == self._process:
                with suppress(RuntimeError):  # The block has closed the client and ended `hold`.
                    self._loop.call_soon_threadsafe(left.set)
                wait([held])
        if os.getpid() != self._process:
            raise RuntimeError(FORKED)
        # Only now, because LeaseLost must not replace an error of the block.
        try:
            held.result()
        except CancelledError:
            raise Closed from None

    def _iterate(
        self, manager: AbstractAsyncContextManager[AsyncIterator[T]]
    ) -> AbstractContextManager[Iterator[T]]:
        """Enter and leave the context manager of an iterator, which never ends."""

        def convert(items: AsyncIterator[T]) -> Iterator[T]:
            arrived: deque[T] = deque()

            async def receive() -> None:
                arrived.append(await anext(items))

            return self._pull(arrived.popleft, lambda: self._run(receive()))

        return self._enter_as(convert, manager)

    def _watch(
        self, manager: AbstractAsyncContextManager[AsyncWatch]
    ) -> AbstractContextManager[Watch]:
        """Enter and leave the context manager of a watch."""

        def convert(stream: AsyncWatch) -> Watch:
            assert isinstance(stream, EventStream), "not a watch"

            def fill(progress: bool = False) -> None:
                self._run(stream.fill(progress))

            return Watch(
                self._pull(stream.pop_event, fill),
                lambda progress: self._pull(
                    partial(stream.pop_batch, progress), partial(fill, progress)
                ),
            )

        return self._enter_as(convert, manager)

    def _enter_as(
        self, convert: Callable[[T], U], manager: AbstractAsyncContextManager[T]
    ) -> AbstractContextManager[U]:
        """Do the same as `_enter`, and convert the value that the `with` statement provides."""

        @contextmanager
        def hold() -> Iterator[U]:
            with self._hold(manager) as value:
                yield convert(value)

        if isinstance(manager, AsyncBlock):
            manager.is_used = True
        return Block(hold())

    def _pull(self, pop: Callable[[], T], fill: Callable[[], None]) -> Iterator[T]:
        """Return an iterator over a buffer. `pop` raises IndexError if it needs a call of `fill`.

        `fill` does not return the items, because an exception such as KeyboardInterrupt would lose
        them. It adds as many as it can, because a call of the other thread takes long.
        """

        def next_item() -> T:
            while True:
                self._check_open()
                with suppress(IndexError):  # Also if another thread has taken the last one
                    return pop()
                fill()

        # Not a generator, because that would end with the first exception.
        return iter(next_item, _NEVER)


def _run_loop(loop: asyncio.AbstractEventLoop) -> None:
    with closing(loop):
        loop.run_forever()


def _direct_client(endpoints: Endpoints) -> AsyncClient | None:
    """Return a client of the same endpoints that needs no event loop.

    There is none for TLS and users, whose connections and logins are shared.
    """
    if endpoints.has_tls or endpoints.credentials is not None:
        return None
    if not all(map(_WITHOUT_LOOKUP.match, endpoints.urls)):
        return None
    client = AsyncClient(Ranked(endpoints.urls), timeout_seconds=endpoints.timeout_seconds)
    client._endpoints.transport = BlockingTransport(
        system_context,
        connect_seconds=0,
        answer_seconds=endpoints.timeout_seconds,
        total_seconds=0,
    )
    return client


def _close(
    client: AsyncClient,
    loop: asyncio.AbstractEventLoop,
    thread: threading.Thread,
    direct: AsyncClient | None,
) -> None:
    """Close a client, also when it is garbage-collected or the program ends."""
    # A forked process has no such thread.
    if thread.is_alive():
        if direct is not None:
            complete(direct._endpoints.close())
        asyncio.run_coroutine_threadsafe(_end(client), loop)
        # Garbage collection can run on any thread, also on one with a lock that the loop needs.
        if thread is not threading.current_thread():
            thread.join(_CLOSE_SECONDS)


async def _end(client: AsyncClient) -> None:
    """Cancel all calls, close all connections, and stop the event loop."""
    calls = asyncio.all_tasks() - {asyncio.current_task()}
    for call in calls:
        # One that was cancelled before may be revoking its lease.
        if not call.cancelling():
            call.cancel()
    await asyncio.gather(*calls, return_exceptions=True)
    await client.close()
    asyncio.get_running_loop().stop()
