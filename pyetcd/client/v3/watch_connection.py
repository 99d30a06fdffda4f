"""`WatchConnection` reads the messages of one watch, and moves it to another member if needed."""

import asyncio
from collections.abc import Awaitable
from typing import Final, NamedTuple

from pyetcd.base.system import real_time as time
from pyetcd.client.errors import ClientError, Refused, refusal
from pyetcd.client.messages import Messages
from pyetcd.client.transport import CHECK_SECONDS
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.wire import Event, KeyRange, event_from, header_of
from pyetcd.client.v3.witness import RecentKeys, Witness
from pyetcd.protocol.messages.rpc import (
    RangeRequest,
    RangeResponse,
    ResponseHeader,
    WatchCreateRequest,
    WatchResponse,
)

# A stream that works is never silent for longer, because it is checked.
_MAX_SILENT_SECONDS: Final = CHECK_SECONDS + 1


class Compacted(ClientError):
    """The server no longer has the events that a watch needs.

    Either they were compacted, or the cluster was restored or replaced, and has another history.
    Read the keys again, and start a new watch at the revision of that read plus one.
    """

    def __init__(self, revision: int) -> None:
        super().__init__(revision)
        # The first revision that can still be read.
        self.revision = revision

    def __str__(self) -> str:
        return f"the events before revision {self.revision} have been compacted"


class Disconnected(ClientError):
    """A watch has lost its connection for longer than it may. The message may give a reason."""


class CannotResume(Disconnected):
    """A watch with `reconnect_seconds` has reached a member again, but cannot continue there."""


class Update(NamedTuple):
    """One message of a watch. Without events, it is a progress notification."""

    # Everything up to and including this revision has been received.
    revision: int
    events: list[Event]
    message: WatchResponse


class WatchConnection:
    """Receives the events of a key range exactly once and in order, even across failovers.

    Cancelling `next` abandons a reconnection or a probe in progress. It must therefore run in a
    background task, and never directly under a caller's timeout.
    """

    def __init__(
        self,
        gateway: GatewayClient,
        key_range: KeyRange,
        start_revision: int = 0,
        *,
        after: int = 0,
        with_previous: bool = False,
        watch_id: int = 0,
        reconnects: bool = True,
        reconnect_seconds: float | None = None,
        follows_moves: bool = False,
    ) -> None:
        """Prepare a watch without connecting. `EventStream` describes most arguments.

        With `reconnect_seconds`, any failure to resume within that time raises Disconnected.
        `follows_moves` is for callers that cannot simply read the keys again; see `RecentKeys`.
        """
        self._gateway = gateway
        self._key_range = key_range
        self._reconnects = reconnects
        self._reconnect_seconds = reconnect_seconds
        # When the last confirmed connection was closed
        self._closed_at = 0.0
        # Whether a connection has broken since the last update
        self._was_interrupted = False
        # The response that cancelled the watch, unless a server has accepted it again since
        self.cancellation: WatchResponse | None = None
        self._with_previous = bool(with_previous)
        self._watch_id = watch_id
        self._witness: Witness = RecentKeys(gateway, follows_moves=follows_moves)
        # Whether a connection was lost, and no later one has been confirmed yet
        self._is_resuming = False
        # The stream that was last confirmed. A slow watch leaves it, and may rejoin it unchecked.
        self._confirmed: object = None
        # The revision at which to resume: all earlier events have been received. If no start
        # revision was given, this is 0 until the first connection.
        self._next_revision = after + 1 if after else start_revision
        # A revision that the store is known to have reached. If a member reports a lower one, the
        # cluster may have lost history.
        self._reached = after
        # The caller already has the result of all events up to this revision.
        self._skipped = 0
        # The revision for Compacted, once events have been missed
        self._compacted = 0
        self._stream: Messages[WatchResponse] | None = None
        # The token that the connection was opened with
        self._token = ""
        # Whether the watch has caused a login since a server last accepted it
        self._has_logged_in = False
        self._heard_at = time.monotonic()

    async def open(self) -> None:
        """Start the watch. Raises Refused or Unavailable if the request fails."""
        await self._connect()
        try:
            # Without a start revision, the watch starts at the revision in the first message.
            while not self._next_revision:
                await self._in_time(self._receive())
        except BaseException:
            self.close()
            raise

    def skip_to(self, revision: int, witness: Witness) -> None:
        """Continue an open watch after a later linearizable read, whose keys `witness` knows."""
        # etcd's gRPC proxy may omit the cluster ID.
        if revision < self._reached or self._witness.cluster_id not in (0, witness.cluster_id):
            self.close()  # The watch may follow another history, which resuming it will check.
            self._confirmed = None
        self._witness = witness
        self.skip(revision)

    def skip(self, revision: int) -> None:
        """Leave out the events up to a revision, whose result the caller already has."""
        self._skipped = self._reached = revision
        self._next_revision = revision + 1

    def close(self) -> None:
        """Close the connection. A later `next` opens a new one."""
        if self._stream is not None:
            if not self._is_resuming:
                self._closed_at = time.monotonic()
                self._heard_at = self._closed_at - self._stream.silent_seconds
            self._stream.close()
            self._is_resuming, self._stream = True, None

    @property
    def next_revision(self) -> int:
        """The revision before which all events have been received, once the watch is open."""
        return self._next_revision

    @property
    def is_confirmed(self) -> bool:
        """Whether the watch is connected to a member that has its history."""
        return self._stream is not None and not self._is_resuming

    @property
    def silent_seconds(self) -> float:
        """The time since the watch's stream last responded, or 0 if it responds as it should."""
        if (stream := self._stream) is None or self._is_resuming:
            return time.monotonic() - self._heard_at
        return seconds if (seconds := stream.silent_seconds) > _MAX_SILENT_SECONDS else 0.0

    async def next(self) -> Update:
        """Wait for events or a progress notification, reconnecting if necessary.

        Raises Refused if the server rejects the watch, and Compacted if events have been missed.
        """
        try:
            while not self._compacted:
                if (update := await self._in_time(self._receive())) is not None:
                    self._was_interrupted = False
                    return update
            raise Compacted(self._compacted)
        except ClientError as error:
            self.close()
            is_rejected = isinstance(error, Compacted | Refused)
            if is_rejected and self._was_interrupted and self._reconnect_seconds:
                raise CannotResume(f"the watch could not resume: {error}") from error
            raise

    async def catch_up(self) -> None:
        """Let the task that calls `next` handle what has arrived, unless the watch is resuming."""
        if self._stream is not None and not self._is_resuming:
            await self._stream.catch_up()

    async def _connect(self) -> Messages[WatchResponse]:
        # Without progress notifications, an idle watch would reconnect at an old revision, which
        # might have been compacted by then.
        request = WatchCreateRequest(*self._key_range, self._next_revision, progress_notify=True)
        request.prev_kv, request.watch_id = self._with_previous, self._watch_id
        # Read it first, because another watch may replace it while this one is being rejected.
        token = self._gateway.token
        self._stream = await self._gateway.watch(request)
        self._token = token or self._gateway.token
        return self._stream

    async def _in_time[T](self, step: Awaitable[T]) -> T:
        """Await a step, which `reconnect_seconds` limits while the watch is resuming."""
        if (seconds := self._reconnect_seconds) is None or not self._is_resuming:
            return await step
        try:
            async with asyncio.timeout(self._closed_at + seconds - time.monotonic()):
                return await step
        except TimeoutError:
            raise Disconnected(f"the watch could not reconnect within {seconds:g} s") from None

    async def _receive(self) -> Update | None:
        """Handle the next message, or the end of the connection."""
        stream = self._stream
        if stream is None:
            await self._gateway.background.outage.pause()
            stream = await self._gateway.until_answered(self._connect)
        message, reason = None, ""
        try:
            message = await stream.next()
        except Refused as error:
            # Treat an error such as "no leader" like a closed connection. If the problem persists,
            # the attempt to reconnect will report it.
            reason = error.args[1]
        if message is None:
            self._was_interrupted = True
            self.close()
            if not self._reconnects:
                raise Disconnected(reason)
            return None
        if message.canceled:
            self.close()
            self.cancellation = message
            self._compacted = message.compact_revision
            if not self._compacted:
                await self._log_in_or_raise(message.cancel_reason)
            return None
        if message.created:
            await self._on_created(header_of(message), stream.shared_stream)
            return None
        if self._skipped and message.events:
            message.events = [
                event
                for event in message.events
                if event.kv and event.kv.mod_revision > self._skipped
            ]
            if not message.events:
                return None
        events = [*map(event_from, message.events)]
        for event in message.events:
            self._witness.note(event)
        # With events, ignore the header's revision: some events up to it may still be on their way.
        self._reach(events[-1].kv.mod_revision if events else header_of(message).revision)
        return Update(self._reached, events, message)

    async def _log_in_or_raise(self, reason: str) -> None:
        """Prepare to repeat a rejected watch with a new token, or raise Refused if that was tried.

        The reason does not tell whether the token is at fault, because etcd 3.4 reports a stale
        token as "permission denied".
        """
        if self._has_logged_in or not self._gateway.has_user:
            self._has_logged_in = False
            raise refusal(400, reason)
        await self._in_time(self._gateway.until_answered(lambda: self._gateway.log_in(self._token)))
        self._has_logged_in = True

    async def _on_created(self, header: ResponseHeader, shared: object) -> None:
        """Handle the first message of a connection, and check that its history is the same."""
        self._has_logged_in = False
        self.cancellation = None
        revision, witness = header.revision, self._witness
        witness.cluster_id = witness.cluster_id or header.cluster_id
        if not self._next_revision:
            self._reach(revision)
        elif not self._reached:
            self._reach(min(revision, self._next_revision - 1))
        elif revision < self._reached:
            # Either the member lags, or the cluster was restored from a backup and has lost
            # revisions that this watch has seen. A linearizable read tells which.
            request = RangeRequest(self._key_range[0] or b"\0", count_only=True)
            revision = header_of(await self._gateway.read(request, RangeResponse)).revision
        has_moved = self._is_resuming and shared is not self._confirmed
        is_in_doubt = has_moved or header.cluster_id != witness.cluster_id
        if revision < self._reached or (
            is_in_doubt and not await witness.confirms(self._reached, header.cluster_id)
        ):
            self._compacted = revision
        else:
            witness.cluster_id, self._is_resuming = header.cluster_id, False
            self._confirmed = shared

    def _reach(self, revision: int) -> None:
        self._reached = max(self._reached, revision)
        self._next_revision = max(self._next_revision, self._reached + 1)
