"""Watches, which resume after a lost connection, within `reconnect_seconds` if that is set."""

import itertools
import logging
import operator
import queue
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias, TypedDict, Unpack

from pyetcd.client import Closed
from pyetcd.client.etcd3 import etcdrpc
from pyetcd.client.etcd3.connection import Connection
from pyetcd.client.etcd3.events import Event, new_event
from pyetcd.client.etcd3.exceptions import (
    ConnectionTimeoutError,
    WatchTimedOut,
    for_callback,
    translate,
)
from pyetcd.client.etcd3.utils import Text, increment_last_byte, to_bytes
from pyetcd.client.v3.tenure import running
from pyetcd.client.v3.watch_connection import WatchConnection
from pyetcd.client.v3.wire import header_of
from pyetcd.protocol.messages import rpc

log = logging.getLogger(__name__)


@dataclass(eq=False)
class WatchResponse:
    """Events that arrived together. Without events, it is a progress notification."""

    header: etcdrpc.ResponseHeader
    events: list[Event]


class WatchOptions(TypedDict, total=False):
    range_end: Text | None
    start_revision: int | None
    progress_notify: bool
    filters: Iterable[int] | None
    prev_kv: bool


Cancel: TypeAlias = Callable[[], None]
# What a watch receives. An exception stops it, and None means that it was cancelled.
_Received: TypeAlias = WatchResponse | Exception | None


class WatchMethods(Connection):
    def _prepare(self) -> None:
        self._watch_ids = itertools.count()
        self._watches: dict[int, ExitStack] = {}
        self._callbacks = _CallbackThread()

    def close(self) -> None:
        """Cancel all watches and close all connections. Leases and locks remain until expiry."""
        super().close()
        for watch_id in [*self._watches]:
            self.cancel_watch(watch_id)
        self._callbacks.stop()

    def add_watch_callback(
        self,
        key: Text,
        callback: Callable[[Any], object],
        range_end: Text | None = None,
        start_revision: int | None = None,
        progress_notify: bool = False,
        filters: Iterable[int] | None = None,
        prev_kv: bool = False,
    ) -> int:
        """Watch a key or range, and return an ID for `cancel_watch`.

        `callback` receives each `WatchResponse`, or the exception that stops the watch. All
        callbacks of a client run in one background thread.
        """
        watch_id = next(self._watch_ids)

        def deliver(received: _Received) -> None:
            if watch_id in self._watches:
                if isinstance(received, Exception):
                    self.cancel_watch(watch_id)
                    received = for_callback(received)
                callback(received)

        schedule = self._callbacks.start()
        self._open(
            watch_id,
            lambda received: schedule(partial(deliver, received)),
            key,
            range_end=range_end,
            start_revision=start_revision,
            progress_notify=progress_notify,
            filters=filters,
            prev_kv=prev_kv,
        )
        return watch_id

    def add_watch_prefix_callback(
        self, key_prefix: Text, callback: Callable[[Any], object], **options: Unpack[WatchOptions]
    ) -> int:
        """Like `add_watch_callback`, for the keys with a prefix."""
        return self.add_watch_callback(key_prefix, callback, **_prefixed(key_prefix, options))

    def cancel_watch(self, watch_id: int) -> None:
        """Cancel a watch, unless it has stopped already."""
        with suppress(RuntimeError):  # The client is closed, or this is a forked child.
            self._watches.pop(watch_id, ExitStack()).close()

    def watch(self, key: Text, **options: Unpack[WatchOptions]) -> tuple[Iterator[Event], Cancel]:
        """Return an iterator over the changes to a key, and a function that cancels it."""
        responses, cancel = self.watch_response(key, **options)
        return (event for response in responses for event in response.events), cancel

    def watch_response(
        self, key: Text, **options: Unpack[WatchOptions]
    ) -> tuple[Iterator[WatchResponse], Cancel]:
        """Like `watch`, but iterate over whole responses."""
        return self._iterate(key, None, options)

    def watch_prefix(
        self, key_prefix: Text, **options: Unpack[WatchOptions]
    ) -> tuple[Iterator[Event], Cancel]:
        """Like `watch`, for the keys with a prefix."""
        return self.watch(key_prefix, **_prefixed(key_prefix, options))

    def watch_prefix_response(
        self, key_prefix: Text, **options: Unpack[WatchOptions]
    ) -> tuple[Iterator[WatchResponse], Cancel]:
        """Like `watch_response`, for the keys with a prefix."""
        return self.watch_response(key_prefix, **_prefixed(key_prefix, options))

    def watch_once(
        self, key: Text, timeout: float | None = None, **options: Unpack[WatchOptions]
    ) -> Event:
        """Return the next change to a key. Raises WatchTimedOut after `timeout` seconds."""
        options["progress_notify"] = False
        return self.watch_once_response(key, timeout, **options).events[0]

    def watch_once_response(
        self, key: Text, timeout: float | None = None, **options: Unpack[WatchOptions]
    ) -> WatchResponse:
        """Like `watch_once`, but return the whole response."""
        responses, cancel = self._iterate(key, timeout, options)
        try:
            return next(responses)
        except StopIteration:
            raise translate(Closed()) from None
        finally:
            cancel()

    def watch_prefix_once(
        self, key_prefix: Text, timeout: float | None = None, **options: Unpack[WatchOptions]
    ) -> Event:
        """Like `watch_once`, for the keys with a prefix."""
        return self.watch_once(key_prefix, timeout, **_prefixed(key_prefix, options))

    def watch_prefix_once_response(
        self, key_prefix: Text, timeout: float | None = None, **options: Unpack[WatchOptions]
    ) -> WatchResponse:
        """Like `watch_once_response`, for the keys with a prefix."""
        return self.watch_once_response(key_prefix, timeout, **_prefixed(key_prefix, options))

    def _iterate(
        self, key: Text, timeout: float | None, options: WatchOptions
    ) -> tuple[Iterator[WatchResponse], Cancel]:
        # This bypasses the callbacks' thread, so that a callback can wait for a watch or a lock.
        arrived: queue.SimpleQueue[_Received] = queue.SimpleQueue()
        watch_id = next(self._watch_ids)
        self._open(watch_id, arrived.put, key, **options)
        cancel = partial(self.cancel_watch, watch_id)

        def responses() -> Iterator[WatchResponse]:
            while True:
                try:
                    received = arrived.get(timeout=timeout)
                except queue.Empty:
                    raise WatchTimedOut(f"no event within {timeout} s") from None
                if received is None or watch_id not in self._watches:
                    return
                if isinstance(received, Exception):
                    cancel()
                    raise received
                yield received

        return responses(), cancel

    def _open(
        self,
        watch_id: int,
        enqueue: Callable[[_Received], object],
        key: Text,
        range_end: Text | None = None,
        start_revision: int | None = None,
        progress_notify: bool = False,
        filters: Iterable[int] | None = None,
        prev_kv: bool = False,
    ) -> None:
        connection = WatchConnection(
            self._client._client._gateway,
            (to_bytes(key), to_bytes(range_end or b"")),
            operator.index(start_revision or 0),
            with_previous=prev_kv,
            reconnect_seconds=self.reconnect_seconds,
            follows_moves=self.reconnect_seconds is None,
        )
        # A filter has the same number as the type of event that it omits.
        wanted: set[int] = {*rpc.FilterType} - {*map(rpc.FilterType, filters or ())}

        async def forward() -> None:
            try:
                while True:
                    response = (await connection.next()).message
                    events = [new_event(event) for event in response.events if event.type in wanted]
                    if events or (progress_notify and not response.events):
                        enqueue(WatchResponse(etcdrpc.ResponseHeader(header_of(response)), events))
            except Exception as error:
                enqueue(translate(error))

        @asynccontextmanager
        async def forwarding() -> AsyncIterator[None]:
            with closing(connection):
                await connection.open()
                with running(forward()):
                    yield

        # Register the watch first, because responses can arrive while it is being opened.
        watch = self._watches[watch_id] = ExitStack()
        watch.callback(enqueue, None)
        try:
            with self._translating_errors():
                watch.enter_context(self._client._enter(forwarding()))
        except BaseException as error:
            self.cancel_watch(watch_id)
            if isinstance(error, ConnectionTimeoutError):
                raise WatchTimedOut(f"the watch was not created within {self.timeout} s") from error
            raise


class _CallbackThread:
    """Runs functions one after another, in a thread that starts on first use in each process."""

    def __init__(self) -> None:
        self._starting = threading.Lock()
        self._thread: threading.Thread | None = None
        self._calls: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()

    def start(self) -> Callable[[Callable[[], None]], None]:
        """Return a function that schedules a call, without blocking."""
        with self._starting:
            if self._thread is None or not self._thread.is_alive():
                self._calls = queue.SimpleQueue()  # A forked child drops its parent's calls.
                self._thread = threading.Thread(target=self._run, name="etcd3 watch", daemon=True)
                self._thread.start()
        return self._calls.put

    def stop(self) -> None:
        self._calls.put(None)

    def _run(self) -> None:
        for call in iter(self._calls.get, None):
            try:
                call()
            except Exception:
                log.exception("a watch callback failed")


def _prefixed(prefix: Text, options: WatchOptions) -> WatchOptions:
    return {**options, "range_end": increment_last_byte(to_bytes(prefix))}
