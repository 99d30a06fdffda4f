"""`EventStream` delivers all events for a key or prefix, even across failovers."""

from abc import abstractmethod
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from typing import Final, Self

from pyetcd.client.endpoints import check_wait
from pyetcd.client.errors import Closed
from pyetcd.client.v3.feed import Feed
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.watch_connection import Compacted as Compacted
from pyetcd.client.v3.watch_connection import WatchConnection
from pyetcd.client.v3.watch_stream import size_of
from pyetcd.client.v3.wire import Event, KeyRange, counted

# A watch stops reading once it has this much that the caller has not consumed.
_READ_AHEAD_BYTES: Final = 1 << 18


@dataclass(frozen=True, slots=True)
class Batch:
    """The events of one revision, such as all the changes that one transaction made.

    Attributes:
        revision: The watch has delivered everything up to and including this revision.
        events: The events, or none if this is a progress notification.
    """

    revision: int
    events: tuple[Event, ...]


class AsyncWatch(AsyncIterator[Event]):
    """An async iterator over watch events. Create one with `AsyncClient.watch`."""

    @abstractmethod
    def batches(self, *, progress: bool = False) -> AsyncIterator[Batch]:
        """Iterate over the remaining events one revision at a time.

        If `progress` is true, an idle watch also yields an empty batch whenever the server reports
        its revision, by default every ten minutes (`--watch-progress-notify-interval`).
        """


class Watch(Iterator[Event]):
    """An iterator over watch events. Create one with `Client.watch`."""

    def __init__(self, events: Iterator[Event], batches: Callable[[bool], Iterator[Batch]]) -> None:
        self._events = events
        self._batches = batches

    def __next__(self) -> Event:
        return next(self._events)

    def batches(self, *, progress: bool = False) -> Iterator[Batch]:
        """Iterate over the remaining events one revision at a time.

        If `progress` is true, an idle watch also yields an empty batch whenever the server reports
        its revision, by default every ten minutes (`--watch-progress-notify-interval`).
        """
        return self._batches(progress)


class _Batches(AsyncIterator[Batch]):
    """A batch iterator that, unlike a generator, can be resumed after a TimeoutError."""

    def __init__(self, stream: EventStream, progress: bool) -> None:
        self._stream = stream
        self._progress = progress

    async def __anext__(self) -> Batch:
        await self._stream.wait(self._progress)
        return self._stream.pop_batch(self._progress)


class EventStream(AsyncWatch):
    """Delivers the events of a key range exactly once and in order.

    A background task fills a buffer, from which any thread can take events with the `pop` methods.
    """

    def __init__(
        self,
        gateway: GatewayClient,
        key_range: KeyRange,
        start_revision: int = 0,
        wait_seconds: float | None = None,
        with_previous: bool = False,
        *,
        after: int = 0,
        reconnects: bool = True,
    ) -> None:
        """Prepare a watch without connecting.

        The watch starts at `start_revision`, which may be in the future, or just past `after`, a
        revision that the store has already reached. `wait_seconds` limits each wait for an event.
        `with_previous` adds the key's previous state to each event. If `reconnects` is false, a
        lost connection raises Disconnected.
        """
        start_revision = counted("start_revision", start_revision, 0)
        self._wait_seconds = check_wait(wait_seconds)
        self._connection = WatchConnection(
            gateway,
            key_range,
            start_revision,
            after=after,
            with_previous=with_previous,
            reconnects=reconnects,
            follows_moves=True,
        )
        self._events: deque[Event] = deque()
        # The revision of a progress notification that followed the buffered events, if any
        self._progress: deque[int] = deque(maxlen=1)
        self._feed = Feed(self._read_ahead, gateway.background.feeds)

    async def __aenter__(self) -> Self:
        """Start the watch. Raises Refused or Unavailable if the request fails."""
        await self._connection.open()
        self._feed.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._feed.close(Closed("the watch was closed when its `with` block exited"))
        self._connection.close()

    async def __anext__(self) -> Event:
        """Return the next event, waiting if necessary. Raises the same errors as `wait`."""
        await self.wait()
        return self.pop_event()

    def batches(self, *, progress: bool = False) -> AsyncIterator[Batch]:
        return _Batches(self, progress)

    def pop_event(self) -> Event:
        """Return the next event without waiting. Raises IndexError if there is none."""
        return self._events.popleft()

    def pop_batch(self, progress: bool) -> Batch:
        """Return the next batch without waiting. Raises IndexError if there is none."""
        if progress and not self._events:
            revision = self._progress.popleft()
            # Check again, because the loop's thread may have added events before this notification.
            if not self._events:
                return Batch(revision, ())
        # The batch is complete, because we never ask the server to split a revision into fragments.
        revision = self._events[0].kv.mod_revision
        events = []
        while self._events and self._events[0].kv.mod_revision == revision:
            events.append(self._events.popleft())
        return Batch(revision, tuple(events))

    async def wait(self, progress: bool = False) -> None:
        """Wait for an event or, if `progress` is true, a progress notification.

        Raises TimeoutError after `wait_seconds`, Refused if the server rejects the watch, and
        Compacted if the events are no longer available. Earlier events are delivered first.
        """
        if not await self._feed.wait(
            lambda: bool(self._events or (progress and self._progress)), self._wait_seconds
        ):
            raise TimeoutError(f"no event within {self._wait_seconds} s")

    async def _read_ahead(self) -> None:
        """Fill the buffer until it is full. `Feed` calls this again once it is empty."""
        size = 0
        while size < _READ_AHEAD_BYTES:
            update = await self._connection.next()
            size = size_of(update.message) + (size if self._events else 0)
            if update.events:
                self._progress.clear()
                self._events += update.events
            else:
                self._progress.append(update.revision)
            self._feed.notify()
