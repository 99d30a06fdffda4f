"""Serves watch requests, which wait for events.

A poll (`wait=true`) finishes with its first event, whereas a stream (`stream=true`) stays open. The
response headers are sent after a short delay even without an event, because Go clients would
otherwise time out. An event that arrives during that delay is sent together with the headers.

Thousands of watchers can wait for the same event, so the event is encoded once for all of them. In
each time slice we write to only some of the watchers, so that other requests need not wait for
thousands of writes. Events that accumulate while a stream waits are sent in a single write.
"""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from itertools import tee
from typing import Final

from pyetcd.base.scheduler import Scheduler, Work
from pyetcd.base.step_size import StepSize
from pyetcd.http import LAST_CHUNK, Request, StreamedResponse, chunk, error
from pyetcd.http.outbox import FOREVER, MAX_BACKLOG_BYTES
from pyetcd.http.response import TOO_MANY_REQUESTS
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.v2.api.authentication import Guard
from pyetcd.v2.api.long_answer import send_pieces
from pyetcd.v2.api.parameters import Parameters
from pyetcd.v2.api.watch_login import WatchLogin
from pyetcd.v2.store import Event, PathWatcher, Store
from pyetcd.v2.store.history import CAPACITY

# How long a poll waits for an event before it sends the response headers alone
HEAD_SECONDS: Final = 0.01
# The maximum number of watchers to write to in one step (about 0.5 ms of work)
WATCHERS_PER_STEP: Final[StepSize] = 64
# A step finishes early once it has written this many bytes (a few milliseconds of work).
BYTES_PER_STEP: Final[StepSize] = 1 << 20
# A stream is flushed immediately once its queued events exceed this size.
WAITING_BYTES: Final = 1 << 20
# The number of bytes charged to the client's budget for each watch, excluding the path
WATCH_BYTES: Final = 1000


class Watches:
    """Starts watches on a store, and caches the encoded events that they share."""

    def __init__(
        self,
        store: Store,
        format_head: Callable[[int], bytes],
        refuse: Callable[[Request, EtcdError], None],
        scheduler: Scheduler,
        guard: Guard,
    ) -> None:
        """Create the handler. `format_head` returns the response headers for a store index."""
        self.scheduler = scheduler
        self._store = store
        self._format_head = format_head
        self._refuse = refuse
        self._guard = guard
        self.queue = WatcherQueue(scheduler)
        # The most recently encoded event and its chunk, cached for the next watcher to reuse
        self._framed_event: Event | None = None
        self._framed = b""
        # The most recent large event and its encoded pieces. The pieces can use a hundred
        # megabytes, so they are cached for only one event-loop iteration.
        self._long_event: Event | None = None
        self._pieces: Iterator[bytes] = iter(())

    def begin(self, request: Request, path: str, wanted: Parameters) -> None:
        """Start a poll or a stream."""
        if not request.hold(WATCH_BYTES + len(path)):
            error(request, 429, TOO_MANY_REQUESTS)
            return
        watch = _Stream(self, request) if wanted.stream else _Poll(self, request)
        on_event = watch.on_event
        if header := request.header(b"authorization"):
            on_event = WatchLogin(watch, request, header, self._guard, self.scheduler).on_event
        try:
            watcher = self._store.watch(
                path,
                on_event,
                recursive=wanted.recursive,
                stream=wanted.stream,
                since_index=wanted.wait_index,
                on_lost=watch.on_events_lost,
            )
        except EtcdError as refusal:
            self._refuse(request, refusal)
            return
        head = self._format_head(watcher.start_index)
        event = watcher.history_event
        if event is not None and not wanted.stream:
            self.answer(request, None, head, event)
            return
        watch.begin(head, watcher)
        if event is not None:
            # As in etcd, a stream whose first event came from the history receives no more events.
            watch.on_event(event)

    def answer(
        self, request: Request, stream: StreamedResponse | None, head: bytes, event: Event
    ) -> None:
        """Send a poll's event. `stream` is None if the headers have not been sent yet."""
        if not event.is_small:
            stream = stream or request.start_stream(200, head)
            source = partial(self._store.pin, event)
            send_pieces(self.scheduler, request, stream, self.pieces(event), [source])
        elif stream is None:
            request.respond_in_chunks(200, head, self.frame(event) + LAST_CHUNK)
        else:
            stream.finish_with(self.frame(event) + LAST_CHUNK)

    def pieces(self, event: Event) -> Iterator[bytes]:
        """Return an event's JSON in pieces. Each piece is encoded once for all watchers."""
        if event is not self._long_event:
            self._long_event = event
            self._pieces = event.chunks()
            self.scheduler.call_later(0.0, self._forget_pieces)
        self._pieces, pieces = tee(self._pieces)
        return pieces

    def _forget_pieces(self) -> None:
        self._long_event = None
        self._pieces = iter(())

    def frame(self, event: Event) -> bytes:
        """Encode an event as an HTTP chunk, or return b"" if it is too large for one chunk."""
        if event is not self._framed_event:
            self._framed_event = event
            self._framed = chunk(event.body()) if event.is_small else b""
        return self._framed


class _Poll:
    """A watch that finishes with its first event.

    Invariants:
      1. `_request` is None once the response is sent or the client has disconnected.
      2. `_stream` is None until the headers are sent.
      3. `_watcher` is None once the watch has finished. Keeping the watcher would leave a
         reference cycle that only the garbage collector can free, and the collector rarely runs.
      4. `_event` holds the event while this poll waits in the `WatcherQueue`.
    """

    def __init__(self, watches: Watches, request: Request) -> None:
        self._watches = watches
        self._watcher: PathWatcher | None = None
        self._head = b""
        self._request: Request | None = request
        self._stream: StreamedResponse | None = None
        self._event: Event | None = None
        self.is_due = False

    @property
    def is_open(self) -> bool:
        return self._request is not None

    def begin(self, head: bytes, watcher: PathWatcher) -> None:
        """Wait for an event, and send the headers alone if none arrives soon."""
        assert self._request is not None, "a poll began after its end"
        self._watcher = watcher
        self._head = head
        self._request.on_disconnect = self.leave
        watches = self._watches
        watches.scheduler.call_later(HEAD_SECONDS, partial(watches.queue.add, self))

    def on_event(self, event: Event) -> None:
        assert self._request is not None, "a poll received a second event"
        # A graceful shutdown does not wait for requests that have this callback. Clear it now that
        # there is an event to send.
        self._request.on_disconnect = None
        self._watcher = None
        self._event = event
        if event.is_small:
            self._watches.queue.add(self)
        else:
            self.send()  # This writes at most the headers now, and schedules the rest.

    @property
    def waiting_bytes(self) -> int:
        """The approximate number of bytes that `send` will write."""
        return 0 if self._event is None else self._event.size

    def send(self) -> None:
        """Send the event and finish the response, or send only the headers if there is no event."""
        request, event = self._request, self._event
        if request is None:
            return
        try:
            if event is not None:
                self._request = None
                self._event = None
                self._watches.answer(request, self._stream, self._head, event)
            elif self._stream is None:
                self._stream = request.start_stream(200, self._head, self.leave)
        except Exception as bug:
            # Fail only this request. We may be running inside a write to the store, where an
            # exception would stop the member.
            request.crash(bug)

    def leave(self) -> None:
        """Remove the watcher, because the client disconnected or the server is shutting down."""
        if self._event is not None:
            self.send()
        self._request = None
        if self._watcher is not None:
            self._watcher.remove()
            self._watcher = None

    def on_events_lost(self) -> None:
        """Finish the response without an event, as etcd does when events were lost."""
        self.send()
        self._request = None
        self._watcher = None
        if self._stream is not None:
            self._stream.finish()


class _Stream:
    """A watch that stays open and sends every event.

    Invariants:
      1. While `_waiting` is not empty, the stream is in the `WatcherQueue`.
      2. `_waiting` holds at most WAITING_BYTES of events.
      3. `_watcher` is None once the watch has finished, as in `_Poll`.
      4. While `_long` is not empty, `_send_long` is draining it.
    """

    # Set by `begin`.
    _stream: StreamedResponse

    def __init__(self, watches: Watches, request: Request) -> None:
        self._watches = watches
        self._request = request
        self._watcher: PathWatcher | None = None
        self.is_due = False
        self._waiting: list[bytes] = []
        self.waiting_bytes = 0
        # The events to send after `_waiting`, as (size, pieces). Once a large event is queued here,
        # all later events are queued here too, so that they stay in order.
        self._long: deque[tuple[int, Iterator[bytes]]] = deque()
        self._long_size = 0
        # The part of `_long_size` that has been charged to the client's budget
        self._held_size = 0

    @property
    def is_open(self) -> bool:
        return self._watcher is not None

    def begin(self, head: bytes, watcher: PathWatcher) -> None:
        self._watcher = watcher
        self._stream = self._request.start_stream(200, head, self.leave)
        self._stream.patience_seconds = FOREVER

    def on_event(self, event: Event) -> None:
        try:
            self._add(event)
        except Exception as bug:
            self._crash(bug)

    def _crash(self, bug: Exception) -> None:
        """Abort only this stream. Raising instead could fail the write that sent the event."""
        self._stream.reset()
        self._request.crash(bug)

    def _add(self, event: Event) -> None:
        framed = self._watches.frame(event)
        if self._long or not framed:
            self._add_long(event)
            return
        self._waiting.append(framed)
        self.waiting_bytes += len(framed)
        self._watches.queue.add(self)
        if self.waiting_bytes > WAITING_BYTES:
            self.send()

    def _add_long(self, event: Event) -> None:
        if not self._long:
            self._watches.scheduler.add(self._send_long(), self._request)
        # Allow twice the usual backlog, because an event holds both the new and the old value.
        is_behind = len(self._long) >= CAPACITY or self._long_size > 2 * MAX_BACKLOG_BYTES
        self._long.append((event.size, self._watches.pieces(event)))
        self._long_size += event.size
        if is_behind or not self._charge():
            self._stream.give_up("has fallen too far behind")

    def _charge(self) -> bool:
        """Charge the events in `_long` to the client's budget. Return False if they don't fit.

        Only a backlogged client is charged. Clients that keep up all share the same few events, so
        they use little extra memory.
        """
        if self._stream.is_backlogged:
            if not self._stream.hold(self._long_size - self._held_size):
                return False
            self._held_size = self._long_size
        return True

    def _send_long(self) -> Work:
        """Send the events in `_long` piece by piece, including any that are added meanwhile."""
        self.send()
        while self._long and not self._stream.is_closed:
            size, pieces = self._long[0]
            for piece in pieces:
                self._stream.write(piece)
                yield self._stream
            if self._long:
                self._long.popleft()
                self._long_size -= size
                released = min(size, self._held_size)
                self._held_size -= released
                self._stream.release(released)
        self._long.clear()
        self._long_size = 0

    def _send_all(self) -> None:
        """Flush all queued events immediately, because the stream is closing."""
        self.send()
        while self._long:
            _, pieces = self._long.popleft()
            if not self._stream.is_closed:
                self._stream.write(b"".join(pieces))
        self._long_size = 0

    def send(self) -> None:
        """Send the events in `_waiting`, but not those in `_long`."""
        waiting = self._waiting
        if waiting:
            self._waiting = []
            self.waiting_bytes = 0
            try:
                self._stream.write_chunk(b"".join(waiting))
            except Exception as bug:
                self._crash(bug)

    def leave(self) -> None:
        if self._watcher is not None:
            self._watcher.remove()
            self._watcher = None
        self._send_all()

    def on_events_lost(self) -> None:
        self._send_all()
        self._watcher = None
        self._stream.finish()


class WatcherQueue:
    """A queue of watches with data to send. Each time slice serves a limited number of them.

    Invariants:
      1. While the queue is not empty, `_send_all` is draining it.
      2. `is_due` is true for exactly the watches in the queue.
    """

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._due: deque[_Poll | _Stream] = deque()
        self._is_sending = False

    def add(self, watch: _Poll | _Stream) -> None:
        """Arrange for `watch.send` to be called in a later time slice."""
        if watch.is_due:
            return
        watch.is_due = True
        self._due.append(watch)
        if not self._is_sending:
            self._is_sending = True
            self._scheduler.add(self._send_all())

    def _send_all(self) -> Work:
        while self._due:
            self._send_some()
            yield None
        self._is_sending = False

    def _send_some(self) -> None:
        due, size = self._due, 0
        for _ in range(min(len(due), WATCHERS_PER_STEP)):
            watch = due.popleft()
            watch.is_due = False
            size += watch.waiting_bytes
            watch.send()
            if size > BYTES_PER_STEP:
                return
