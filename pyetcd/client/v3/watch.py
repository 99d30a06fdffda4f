"""`EventStream` delivers all events for a key or prefix, even across failovers."""

import asyncio
from abc import abstractmethod
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from typing import Self

from pyetcd.client.endpoints import check_wait
from pyetcd.client.errors import ClientError, Closed, Refused
from pyetcd.client.lines import Lines
from pyetcd.client.request import json_object, text_of
from pyetcd.client.v3.gateway import (
    CHECK_SECONDS,
    RETRY_SECONDS,
    USER_NAME_EMPTY,
    GatewayClient,
    until_answered,
)
from pyetcd.client.v3.wire import (
    Event,
    Json,
    counted,
    event_from,
    integer_of,
    messages_of,
    revision_of,
)
from pyetcd.system import real_time as time


class Compacted(ClientError):
    """The server no longer has the events that a watch needs.

    Either they were compacted, or the cluster was restored from a backup. Read the keys again, and
    start a new watch at the revision of that read plus one.
    """

    def __init__(self, revision: int) -> None:
        super().__init__(revision)
        # The first revision that can still be read.
        self.revision = revision

    def __str__(self) -> str:
        return f"the events before revision {self.revision} have been compacted"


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

    def __init__(self, stream: "EventStream", progress: bool) -> None:
        self._stream = stream
        self._progress = progress

    async def __anext__(self) -> Batch:
        await self._stream.wait(self._progress)
        return self._stream.pop_batch(self._progress)


class EventStream(AsyncWatch):
    """Delivers the events of a key range exactly once and in order."""

    def __init__(
        self,
        gateway: GatewayClient,
        key_range: Json,
        start_revision: int = 0,
        *,
        after: int = 0,
        wait_seconds: float | None = None,
        with_previous: bool = False,
    ) -> None:
        """Prepare a watch on `key_range`, which holds the request's `key` and `range_end` fields.

        The watch starts at `start_revision`, which may be in the future, or just past `after`, a
        revision that the store has already reached. `wait_seconds` limits each wait for an event.
        `with_previous` adds the key's previous state to each event.
        """
        start_revision = int(counted("start_revision", start_revision, 0))
        self._wait_seconds = check_wait(wait_seconds)
        self._gateway = gateway
        self._key_range = key_range
        self._with_previous = bool(with_previous)
        # The revision at which to resume: all earlier events are in `_events` or already delivered.
        # If no start revision was given, this is 0 until the first connection.
        self._next_revision = after + 1 if after else start_revision
        # A revision that the store is known to have reached. If a member reports a lower one, the
        # cluster may have lost history.
        self._reached = after
        self._events: deque[Event] = deque()
        # The revision of a progress notification that followed the buffered events, or 0
        self._progress = 0
        # An error to raise once the buffered events have been delivered
        self._error: ClientError | None = None
        self._lines: Lines | None = None
        self._has_ended = False
        self._heard_at = time.monotonic()

    async def __aenter__(self) -> Self:
        """Start the watch. Raises Refused or Unavailable if the request fails."""
        await self._connect()
        if not self._next_revision:
            await self._reconnect()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._has_ended = True
        self._disconnect()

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
        if progress and self._progress and not self._events:
            revision, self._progress = self._progress, 0
            return Batch(revision, ())
        # The batch is complete, because we never ask the server to split a revision into fragments.
        revision = self._events[0].kv.mod_revision
        events = []
        while self._events and self._events[0].kv.mod_revision == revision:
            events.append(self._events.popleft())
        return Batch(revision, tuple(events))

    async def fill(self, progress: bool = False) -> None:
        """Like `wait`, but also process every further message that has already arrived."""
        await self.wait(progress)
        try:
            while self._lines is not None and self._lines.has_next:
                await self._receive(self._lines)
        except ClientError as error:
            self._error = error

    async def take(self) -> list[Event]:
        """Wait for an event, then return all buffered events. Raises the same errors as `wait`."""
        await self.fill()
        events = [*self._events]
        self._events.clear()
        return events

    @property
    def silent_seconds(self) -> float:
        """The number of seconds since the connection was lost, or 0 while connected."""
        return 0.0 if self._lines is not None else time.monotonic() - self._heard_at

    async def wait(self, progress: bool = False) -> None:
        """Wait for an event or, if `progress` is true, a progress notification.

        Reconnects as needed. Raises TimeoutError after `wait_seconds`, Refused if the server
        rejects the watch, and Compacted if the events are no longer available.
        """
        try:
            async with asyncio.timeout(None if self._events else self._wait_seconds):
                while not (self._events or (progress and self._progress)):
                    if self._error is not None:
                        error, self._error = self._error, None
                        raise error
                    if self._has_ended:
                        raise Closed("the watch was closed when its `with` block exited")
                    if self._lines is None:
                        await self._reconnect()
                    else:
                        await self._receive(self._lines)
        except TimeoutError:
            raise TimeoutError(f"no event within {self._wait_seconds} s") from None

    async def _connect(self) -> None:
        request = {
            **self._key_range,
            "start_revision": str(self._next_revision),
            # Without progress notifications, an idle watch would reconnect at an old revision,
            # which might have been compacted by then.
            "progress_notify": True,
            "prev_kv": self._with_previous,
        }
        self._lines = lines = await self._gateway.open("watch", {"create_request": request})
        if not self._next_revision:
            # The first message carries the revision at which the watch starts.
            await self._receive(lines)

    async def _reconnect(self) -> None:
        while self._lines is None:
            await asyncio.sleep(RETRY_SECONDS)
            await until_answered(self._connect)

    def _disconnect(self) -> None:
        if self._lines is not None:
            self._lines.close()
            self._lines = None

    async def _receive(self, lines: Lines) -> None:
        """Handle the next message, or the end of the connection."""
        line = await self._next_line(lines)
        # Treat an error such as "no leader" like a closed connection. If the problem persists, the
        # attempt to reconnect will report it.
        message = None if line is None else json_object(line).get("result")
        if not isinstance(message, dict):
            self._disconnect()
        elif message.get("canceled"):
            self._disconnect()
            compacted = integer_of(message, "compact_revision")
            if compacted:
                raise Compacted(compacted)
            reason = text_of(message, "cancel_reason")
            # USER_NAME_EMPTY means that authentication was enabled after the watch started. If the
            # client has credentials, it reconnects and logs in instead of failing.
            if not (self._gateway.has_user and reason.endswith(USER_NAME_EMPTY)):
                raise Refused(400, reason)
        else:
            if message.get("created") and revision_of(message) < self._reached:
                await self._check_history()
            self._take(message)

    async def _next_line(self, lines: Lines) -> bytes | None:
        """Return the next line, or None if the connection closed or the member is unresponsive."""
        while True:
            try:
                async with asyncio.timeout(CHECK_SECONDS):
                    line = await lines.next()
            except TimeoutError:
                if not await self._gateway.answers(lines.endpoint):
                    return None
            else:
                if line is not None:
                    self._heard_at = time.monotonic()
                return line
            self._heard_at = time.monotonic()

    async def _check_history(self) -> None:
        """Raise Compacted if the cluster has lost revisions that this watch has seen.

        That happens after a restore from a backup. A linearizable read tells this case apart from a
        member that is merely lagging.
        """
        answer = await self._gateway.read("kv/range", {**self._key_range, "count_only": True})
        revision = revision_of(answer)
        if revision < self._reached:
            self._disconnect()
            raise Compacted(revision)

    def _take(self, message: Json) -> None:
        events = [event_from(fields) for fields in messages_of(message, "events")]
        if events:
            self._events += events
            self._progress = 0
            # Don't use the header's revision: some events up to it may not have been sent yet.
            self._reached = events[-1].kv.mod_revision
        elif not self._next_revision or not message.get("created"):
            # This is a progress notification, or the first message of a watch that has no start
            # revision. Either way, no events up to the header's revision remain to be received.
            self._reached = max(self._reached, revision_of(message))
            if not message.get("created"):
                self._progress = self._reached
        else:
            return
        self._next_revision = max(self._next_revision, self._reached + 1)
