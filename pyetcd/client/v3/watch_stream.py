"""Carries all watches of a client on one gRPC stream, and checks that stream.

A proxy opens a connection or chooses a member for each stream. Sharing one keeps the connections
few, and only a response on the stream itself shows that its member still works.
"""

import asyncio
import copy
import itertools
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias

from pyetcd.client.endpoints import Endpoints
from pyetcd.client.errors import ClientError, Refused
from pyetcd.client.liveness import log
from pyetcd.client.messages import Duplex, Messages
from pyetcd.client.transport import CHECK_SECONDS, HUNG
from pyetcd.client.v3.tenure import running
from pyetcd.protocol.messages.rpc import (
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WatchResponse,
)

# Opens a stream with its first watch
Open: TypeAlias = Callable[[WatchCreateRequest], Awaitable[Messages[WatchResponse]]]
# Replaces a token, unless that has happened already
LogIn: TypeAlias = Callable[[str], Awaitable[None]]

# A watch with this much unread leaves a stream that it shares, and resumes once it has caught up.
MAX_UNREAD_BYTES: Final = 1 << 20
_OVERHEAD_BYTES: Final = 100
# How long a check waits for the response to a progress request
_PROGRESS_SECONDS: Final = 0.5
# How servers reject a watch for its token. etcd 3.4 always gives the last reason.
_STALE_TOKEN: Final = ("invalid auth token", "revision of auth store is old", "permission denied")


def size_of(response: WatchResponse) -> int:
    """Estimate the memory that a response takes."""
    kvs = (kv for event in response.events for kv in (event.kv, event.prev_kv) if kv)
    return _OVERHEAD_BYTES + sum(_OVERHEAD_BYTES + len(kv.key) + len(kv.value) for kv in kvs)


class WatchStreams:
    """A client's streams. An older one remains after a new login or a change of endpoint."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        self._streams: list[_Stream] = []

    async def start(
        self, request: WatchCreateRequest, open_stream: Open, log_in: LogIn
    ) -> Messages[WatchResponse]:
        """Start a watch, adding a number of its own to its ID. Raises what `open_stream` does."""
        while self._endpoints.speaks_grpc:
            stream = next((stream for stream in self._streams if stream.takes_watches), None)
            stream = stream or _Stream(self._endpoints, self._streams, open_stream, log_in)
            if (responses := await stream.add(request)) is not None:
                return responses
        return await open_stream(request)


class _Watch(Messages[WatchResponse]):
    """One watch on a stream, and the responses that it has not read yet."""

    def __init__(self, stream: _Stream, request: WatchCreateRequest) -> None:
        self.request = request
        # The ID that the server has confirmed
        self.id: int | None = None
        # What `WatchStreams.start` returns, None if it must try again, or what it raises
        self.outcome: Messages[WatchResponse] | Exception | None = None
        self.has_outcome = asyncio.Event()
        self.unread_bytes = 0
        self._stream = stream
        self._unread: deque[tuple[WatchResponse, int]] = deque()
        self._changed = asyncio.Event()
        self._error: Exception | None = None

    def settle(self, outcome: Messages[WatchResponse] | Exception | None) -> None:
        if not self.has_outcome.is_set():
            self.outcome = outcome
            self.has_outcome.set()

    def deliver(self, response: WatchResponse) -> None:
        self.settle(self)
        self._unread.append((response, size := size_of(response)))
        self.unread_bytes += size
        self._changed.set()

    def end(self, error: Exception | None) -> None:
        self.settle(None if isinstance(error, Refused) else error)
        self._error = error
        self._changed.set()

    async def next(self) -> WatchResponse | None:
        while not self._unread:
            if self._error is not None:
                raise self._error
            if self not in self._stream.watches:
                return None
            self._changed.clear()
            await self._changed.wait()
        response, size = self._unread.popleft()
        self.unread_bytes -= size
        self._stream.has_room.set()
        return response

    def close(self) -> None:
        self._stream.remove(self)

    async def catch_up(self) -> None:
        # The goal is fixed, because a busy stream may never run out of responses.
        stream, goal = self._stream, self._stream.received_count
        while stream.dispatched_count < goal and self in stream.watches:  # noqa: ASYNC110
            await asyncio.sleep(0)  # The stream's task needs only its turn, and no more input.
        await super().catch_up()

    @property
    def silent_seconds(self) -> float:
        return self._stream.silent_seconds

    @property
    def shared_stream(self) -> object:
        return self._stream


class _Stream:
    """One stream, which is closed when its last watch leaves."""

    def __init__(
        self, endpoints: Endpoints, streams: list[_Stream], open_stream: Open, log_in: LogIn
    ) -> None:
        # An ordered set
        self.watches: dict[_Watch, None] = {}
        # Cleared while the only watch has too much unread, so that flow control holds the server
        self.has_room = asyncio.Event()
        self.has_room.set()
        # How many responses have been taken from the connection, and passed on to their watches
        self._taken_count = self.dispatched_count = 0
        self._endpoints = endpoints
        self._streams = streams
        self._duplex: Duplex[WatchResponse] | None = None
        self._token = ""
        self._log_in = log_in
        # Set when a check is rejected for the token, which a stream cannot change
        self._token_is_stale = asyncio.Event()
        self._numbers = itertools.count(1)
        self._by_id: dict[int, _Watch] = {}
        # The requests to create a watch that have not been sent, and those that await a response.
        # A rejection has no ID, so only the order identifies it. A check has no watch.
        self._unsent: deque[tuple[WatchCreateRequest, _Watch | None]] = deque()
        self._asked: deque[_Watch | None] = deque()
        # etcd's gRPC proxy chooses IDs itself and may respond out of order, so it is asked in turn.
        self._keeps_ids: bool | None = None
        self._task = asyncio.create_task(self._run(open_stream))
        streams.append(self)

    @property
    def takes_watches(self) -> bool:
        if not self.has_room.is_set() or self._task.get_loop() is not asyncio.get_running_loop():
            return False
        current = self._endpoints.preferred, self._endpoints.authorization
        return self._duplex is None or (self._duplex.endpoint, self._token) == current

    @property
    def silent_seconds(self) -> float:
        return 0.0 if self._duplex is None else self._duplex.silent_seconds

    @property
    def received_count(self) -> int:
        return 0 if self._duplex is None else self._taken_count + self._duplex.unread_count

    async def add(self, request: WatchCreateRequest) -> Messages[WatchResponse] | None:
        """Start a watch. Return None if it needs another stream."""
        request.watch_id = request.watch_id >> 32 << 32 | next(self._numbers)
        watch = _Watch(self, request)
        self.watches[watch] = None
        self._unsent.append((request, watch))
        self._send_unsent()
        seconds = self._endpoints.timeout_seconds or None
        try:
            with running(self._leave_if_silent(watch, seconds)):
                await watch.has_outcome.wait()
        except BaseException:
            if isinstance(watch.outcome, Messages):
                watch.outcome.close()
            self.remove(watch)
            raise
        if isinstance(watch.outcome, Exception):
            raise watch.outcome
        return watch.outcome

    async def _leave_if_silent(self, watch: _Watch, seconds: float | None) -> None:
        """Give a new watch the timeout of a call, which may be too short to give up the others."""
        while seconds and watch in self.watches:
            await asyncio.sleep(seconds)
            if self._duplex is not None and self.silent_seconds >= seconds:
                self._endpoints.avoid(self._duplex.endpoint)
                self._retire()
                self.remove(watch)

    def remove(self, watch: _Watch, error: Exception | None = None) -> None:
        if watch not in self.watches:
            return
        del self.watches[watch]
        watch.end(error)
        if not self.watches:
            self._retire()
            self._task.cancel()
            if self._duplex is not None:
                self._duplex.close()
        elif watch.id is not None:
            del self._by_id[watch.id]
            self._cancel(watch.id)

    def _retire(self) -> None:
        if self in self._streams:
            self._streams.remove(self)

    async def _run(self, open_stream: Open) -> None:
        await asyncio.sleep(0)  # Even an eager task must let the first watch arrive.
        error = None
        try:
            request, first = self._unsent.popleft()
            assert first is not None, "a stream starts with a watch"
            self._asked.append(first)
            try:
                responses = await open_stream(request)
            except Refused as refusal:
                first.settle(refusal)  # It may concern only this watch.
                raise
            if isinstance(responses, Duplex):
                self._duplex, self._token = responses, self._endpoints.authorization
                first.settle(first)
                with running(self._check(responses)), running(self._end_if_stale(responses)):
                    while (response := await responses.next()) is not None:
                        self._taken_count += 1
                        await self._dispatch(response)
                        self.dispatched_count += 1
            elif first in self.watches:
                first.settle(responses)  # A stream of the JSON gateway cannot be shared.
            else:
                responses.close()
        except Exception as failure:
            error = failure
        finally:
            if self._duplex is not None:
                self._duplex.close()
            for watch in [*self.watches]:
                self.remove(watch, copy.copy(error))

    async def _dispatch(self, response: WatchResponse) -> None:
        watch = self._asked.popleft() if response.created and self._asked else None
        is_new = response.created and not response.canceled
        if watch is not None and is_new and self._keeps_ids is None:
            self._keeps_ids = response.watch_id == watch.request.watch_id
        self._send_unsent()
        if watch is None and response.created and response.cancel_reason.endswith(_STALE_TOKEN):
            self._token_is_stale.set()
        if watch is None and not is_new:
            watch = self._by_id.get(response.watch_id)
        if watch is None or watch not in self.watches:
            if is_new:
                self._cancel(response.watch_id)
            return
        if is_new:
            watch.id, self._by_id[response.watch_id] = response.watch_id, watch
        while watch.unread_bytes > MAX_UNREAD_BYTES:
            if len(self.watches) > 1:
                self.remove(watch)
                return
            self.has_room.clear()
            await self.has_room.wait()
        watch.deliver(response)

    def _send_unsent(self) -> None:
        while self._duplex is not None and self._unsent and (self._keeps_ids or not self._asked):
            request, watch = self._unsent.popleft()
            self._asked.append(watch)
            self._duplex.send(WatchRequest(request))

    def _cancel(self, watch_id: int) -> None:
        assert self._duplex is not None, "a watch was created before its stream"
        self._duplex.send(WatchRequest(cancel_request=WatchCancelRequest(watch_id)))

    async def _check(self, duplex: Duplex[WatchResponse]) -> None:
        """Ask a silent stream for a response, and end it if none comes."""
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(CHECK_SECONDS - duplex.silent_seconds)
            await self.has_room.wait()
            if duplex.silent_seconds < CHECK_SECONDS * 0.9:
                continue
            asked_at = loop.time()
            with running(self._ask(duplex)):
                await asyncio.sleep(CHECK_SECONDS)
            if duplex.silent_seconds > loop.time() - asked_at and self.has_room.is_set():
                reason = f"no response to a check within {CHECK_SECONDS:g} s"
                log.warning(HUNG, duplex.endpoint, reason)
                self._endpoints.avoid(duplex.endpoint)
                duplex.abandon()
                return

    async def _ask(self, duplex: Duplex[WatchResponse]) -> None:
        """Create an existing watch again, which servers reject as a duplicate.

        etcd logs that request if its token has expired, so a stream with a token first tries a
        progress request. That alone would not do, because servers ignore it while a watch waits
        for a future revision, and etcd's gRPC proxy does not support it.
        """
        if self._token and self._keeps_ids:
            duplex.send(WatchRequest(progress_request=WatchProgressRequest()))
            silent_seconds = duplex.silent_seconds
            await asyncio.sleep(_PROGRESS_SECONDS)
            if duplex.silent_seconds < silent_seconds:
                return
        for watch_id, watch in itertools.islice(self._by_id.items(), 1):
            # Only the first key, because etcd's gRPC proxy reads the range to check permissions
            self._unsent.append((WatchCreateRequest(watch.request.key, watch_id=watch_id), None))
            self._send_unsent()

    async def _end_if_stale(self, duplex: Duplex[WatchResponse]) -> None:
        """Make the watches reconnect with a new token. If there is none, they still work here."""
        while True:
            await self._token_is_stale.wait()
            self._token_is_stale.clear()
            try:
                await self._log_in(self._token)
            except Refused:
                return
            except ClientError:
                continue
            if self._endpoints.authorization != self._token:
                duplex.close()
