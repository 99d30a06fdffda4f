"""Reads requests from one connection and submits them to its pipeline.

A head is parsed only once it is complete, so responses do not depend on how TCP splits the data.
Connections have no timers or tasks of their own: the listener calls `check_timeout` every second.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Protocol, cast

from pyetcd.base.step_size import StepSize
from pyetcd.http import request_head as head
from pyetcd.http.body import Body, ChunkedBody
from pyetcd.http.budget import LARGE_BYTES, REQUEST_BYTES, ConnectionBudget
from pyetcd.http.lingering import linger
from pyetcd.http.outbox import UNREAD_SECONDS
from pyetcd.http.pipeline import Pipeline, Shared
from pyetcd.http.request import Request
from pyetcd.http.response import TOO_MANY_REQUESTS, refusal
from pyetcd.http.uploads import Upload, Uploads
from pyetcd.protocol.framing.header_memory import HEADER_FIELD_BYTES

# The number of requests that one connection may start per event-loop iteration. Without this limit,
# a single read containing thousands of requests would stall other clients.
REQUESTS_PER_ITERATION: StepSize = 8
# The HTTP/2 preface starts with an invalid HTTP/1.1 request, so that older servers reject it.
HTTP2_HEAD = b"PRI * HTTP/2.0\r\n\r\n"


class AnyConnection(Protocol):
    """The interface that the listener needs from a connection of any HTTP version."""

    def check_timeout(self) -> None:
        """Advance the timers by one second, and drop the connection if one has expired."""

    def shut_down(self) -> None:
        """Close the connection gracefully, after responding to the requests in progress."""

    def abort(self) -> None:
        """Drop the connection."""


class Connection:
    """One connection and the request that is being read from it.

    Implements asyncio.Protocol without subclassing it, because mypyc cannot compile the subclass.

    Invariants:
      1. `_head` is empty or holds an incomplete request head.
      2. `_request` and `_body` are None except while a request's body is incomplete.
      3. Once the connection's final request has been read, `_ignores_input` stays true.
    """

    # Set by `connection_made`.
    _pipeline: Pipeline

    def __init__(self, shared: Shared, connections: Connections) -> None:
        self._shared = shared
        self._connections = connections
        self._head = bytearray()
        self._request: Request | None = None
        self._body: Body | None = None
        self._ignores_input = False
        # The bytes charged for the incomplete request, and how many of them are for its head
        self._held_bytes = 0
        self._head_bytes = 0
        # Seconds since the incomplete head or body began to arrive
        self._incomplete_seconds = 0
        # Whether the client has sent at least one complete head
        self._has_sent_head = False

    # --- called by the listener ---

    def check_timeout(self) -> None:
        pipeline = self._pipeline
        pipeline.idle_seconds += 1
        self._incomplete_seconds += 1
        seconds = pipeline.idle_seconds
        limits = self._shared.limits
        if pipeline.lingering and pipeline.transport is not None:
            limit = UNREAD_SECONDS if linger(pipeline.transport) else limits.linger_seconds
            pipeline.check_progress()
        elif pipeline.write_paused:
            pipeline.check_progress()
            if pipeline.has_stream:
                return  # The stream's outbox enforces its own timeout.
            seconds, limit = pipeline.account.stalled_seconds, UNREAD_SECONDS
        elif pipeline.reading_paused:
            # A timeout is needed because a disconnect goes unnoticed while reading is paused.
            limit = UNREAD_SECONDS
        elif not pipeline.is_idle:
            # Pending responses time out only after the client has half-closed the connection. Even
            # then, an active stream is exempt as long as no response is waiting for an event.
            if not pipeline.is_half_open or (pipeline.has_stream and not pipeline.waits_for_events):
                return
            limit = limits.half_open_seconds
        elif self._head:
            seconds, limit = self._incomplete_seconds, limits.head_seconds
        elif self._request is not None:
            seconds, limit = self._incomplete_seconds, limits.body_seconds
        else:
            limit = limits.idle_seconds if self._has_sent_head else limits.head_seconds
        if seconds > limit:
            self.abort()

    def shut_down(self) -> None:
        if self._request is not None and self._pipeline.is_idle:
            # Finish reading the request. If it were cut off, the client could not safely retry it.
            self._request.close_after_answer()
            return
        self._ignores_input = True
        self._pipeline.shut_down()

    def abort(self) -> None:
        self._ignores_input = True
        self._pipeline.abort()

    # --- called by the transport ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        connections = self._connections
        # The cast is needed because uvloop's transports do not derive from asyncio's.
        self._pipeline = Pipeline(
            self._shared, cast(asyncio.Transport, transport), connections.budget
        )
        connections.open.add(self)
        if connections.is_closed:
            # This connection was accepted just before the listener closed.
            self.shut_down()
        elif len(connections.open) > self._shared.limits.connections:
            connections.dropped += 1
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Discard all requests. `exc` is ignored, since a client reset is not an error."""
        self._ignores_input = True
        self._discard_incomplete()
        connections = self._connections
        connections.open.discard(self)
        self._pipeline.on_connection_lost()
        if not connections.open and connections.on_empty is not None:
            connections.on_empty()

    def data_received(self, data: bytes) -> None:
        data = bytes(data)  # The default loop on Windows can pass a bytearray.
        if self._ignores_input:
            return
        try:
            if self._head:
                data = self._complete_head(data)
            self._read_requests(data, 0)
        except head.Refused as refused:
            self._refuse(refused)

    def eof_received(self) -> bool:
        """Handle a half-close by the client, and return whether to keep the connection open.

        Without TLS, pending requests still get their responses. The exception is when a request is
        waiting for an event: as with Go's CloseNotifier, the client is assumed to have given up.
        """
        self._ignores_input = True
        pipeline = self._pipeline
        if not pipeline.can_stay_half_open:
            return False
        if pipeline.is_idle or pipeline.waits_for_events:
            pipeline.is_half_open = pipeline.close_later()
            return pipeline.is_half_open
        pipeline.is_half_open = True
        pipeline.idle_seconds = 0
        pipeline.close_after_last_answer()
        return True

    def pause_writing(self) -> None:
        self._pipeline.pause_writing()

    def resume_writing(self) -> None:
        self._pipeline.resume_writing()

    # --- reading ---

    def _read_requests(self, data: bytes, position: int) -> bool:
        """Read the requests starting at `position`. Return False if some were deferred.

        Raises Refused if a request is invalid or exceeds a limit.
        """
        count = 0
        while position < len(data) and not self._ignores_input:
            if count == REQUESTS_PER_ITERATION and self._pipeline.defer(
                partial(self._read_deferred, data, position)
            ):
                self._pipeline.account.charge(len(data))
                return False
            read = self._read_request if self._request is None else self._read_body
            position = read(data, position)
            count += 1
        return True

    def _read_deferred(self, data: bytes, position: int) -> None:
        self._pipeline.account.release(len(data))
        try:
            if self._read_requests(data, position):
                self._pipeline.resume_after_defer()
        except head.Refused as refused:
            self._pipeline.resume_after_defer()
            self._refuse(refused)

    def _read_request(self, data: bytes, position: int) -> int:
        """Read the request at `position`, and return the position of the next request.

        An incomplete request is buffered. Raises Refused if the request is invalid or over a limit.
        """
        position = head.begin(data, position)
        if position == len(data):
            return position
        end = head.find_end(data, position)
        if end == -1:
            self._incomplete_seconds = 0
            self._head += data[position:]
            self._keep_incomplete_head()
            return len(data)
        if not self._has_sent_head and self._switch_to_http2(data, position):
            return len(data)
        limits = self._shared.limits
        request, headers = head.read(data[position:end], limits.head_bytes, self._pipeline)
        self._has_sent_head = True
        fields = HEADER_FIELD_BYTES * len(headers.items)
        self._head_bytes = REQUEST_BYTES + 2 * (end - position) + fields
        length = headers.length
        if length > limits.body_bytes:
            raise head.Refused(413)
        body_end = end + length
        if headers.is_chunked or body_end > len(data):
            self._incomplete_seconds = 0
            self._request = request
            body = ChunkedBody(limits.body_bytes) if headers.is_chunked else Body(length)
            self._body = body
            if headers.is_chunked or length > LARGE_BYTES:
                self._begin_upload(length)
            position = self._read_body(data, end)
            is_waiting = not body.is_complete and position == len(data)
            if is_waiting and headers.expects_continue and not request.http10:
                self._pipeline.continue_due = True
                self._pipeline.advance()
            return position
        if length:
            request.body = data[end:body_end]
        self._submit(request)
        return body_end

    def _switch_to_http2(self, data: bytes, position: int) -> bool:
        """Switch to HTTP/2 and return True if the client starts with the HTTP/2 preface."""
        switch, transport = self._shared.switch_to_http2, self._pipeline.transport
        if switch is None or transport is None or not data.startswith(HTTP2_HEAD, position):
            return False
        self._ignores_input = True
        self._connections.open.discard(self)
        self._pipeline.account.close()
        switch(transport, data[position:])
        return True

    def _keep_incomplete_head(self) -> None:
        """Charge for the buffered partial head. Raises Refused if it is invalid or too large."""
        head.check_size(self._head, self._shared.limits.head_bytes)
        self._count_incomplete(len(self._head))

    def _complete_head(self, data: bytes) -> bytes:
        """Add `data` to the partial head. Raises Refused if the head is invalid or too large.

        Returns the complete head and any data after it, or b"" if the head is still incomplete.
        """
        # Back up two bytes, because the final blank line may span the buffered and the new data.
        position = max(0, len(self._head) - 2)
        self._head += data
        if head.find_end(self._head, position) == -1:
            self._keep_incomplete_head()
            return b""
        data = bytes(self._head)
        self._discard_incomplete()
        return data

    def _begin_upload(self, size: int) -> None:
        pipeline = self._pipeline
        pipeline.end_upload()
        uploads = self._connections.uploads
        pipeline.upload = Upload(uploads, pipeline.account, size, pipeline.read_on)

    def _read_body(self, data: bytes, position: int) -> int:
        body, request = self._body, self._request
        assert body is not None, "a body without a head"
        assert request is not None, "a body without a request"
        position = body.feed(data, position)
        upload = self._pipeline.upload
        if not body.is_complete:
            self._count_incomplete(self._head_bytes + len(body.received))
            if upload is not None and not upload.is_complete:
                if not upload.receive(len(body.received)):
                    raise head.Refused(429, TOO_MANY_REQUESTS)
                if upload.is_queued:
                    self._pipeline.pause_reading()
        else:
            if upload is not None:
                upload.complete()
            request.body = bytes(body.received)
            self._discard_incomplete()
            self._pipeline.continue_due = False
            self._submit(request)
        return position

    def _submit(self, request: Request) -> None:
        """Charge for a complete request and submit it. Raises Refused if it is over budget."""
        request.held_bytes = self._head_bytes + len(request.body)
        if not self._pipeline.account.admit(request.held_bytes):
            raise head.Refused(429, TOO_MANY_REQUESTS)
        if self._connections.is_ending:
            request.keep_alive = False
        self._ignores_input = not request.keep_alive
        self._pipeline.submit(request)

    def _count_incomplete(self, count: int) -> None:
        if not self._pipeline.account.admit(count - self._held_bytes):
            raise head.Refused(429, TOO_MANY_REQUESTS)
        self._held_bytes = count

    def _discard_incomplete(self) -> None:
        self._head = bytearray()
        self._request = None
        self._body = None
        self._pipeline.account.release(self._held_bytes)
        self._held_bytes = 0

    def _refuse(self, refused: head.Refused) -> None:
        self._ignores_input = True
        self._discard_incomplete()
        pipeline = self._pipeline
        pipeline.end_upload()
        pipeline.continue_due = False
        answer = refusal(refused.status, refused.detail, self._shared.date)
        pipeline.submit(Request.refused(pipeline, answer))


class Connections:
    """All connections of a listener."""

    def __init__(self, budget: ConnectionBudget | None = None) -> None:
        self.open: set[AnyConnection] = set()
        # The HTTP/2 connections that have deferred input to the next event-loop iteration
        self.busy: set[AnyConnection] = set()
        self.budget = budget or ConnectionBudget()
        self.uploads = Uploads(self.budget)
        # How many connections were dropped at the connection limit since the last warning
        self.dropped = 0
        # Whether each connection is closed after its next request
        self.is_ending = False
        # Whether new connections are closed immediately
        self.is_closed = False
        # Called when the last connection has closed.
        self.on_empty: Callable[[], None] | None = None
