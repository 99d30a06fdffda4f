"""Sends gRPC calls in an event loop. All calls to an endpoint share its `Link`."""

import asyncio
import math
from collections.abc import Mapping
from typing import Final

from pyetcd.client.async_stream import AsyncStream
from pyetcd.client.errors import Closed
from pyetcd.client.grpc.channel import TimedCall
from pyetcd.client.grpc.link import Link, OnlyGateway
from pyetcd.client.grpc.methods import Rpc, answer_of, check_end, headers_of
from pyetcd.client.grpc.transport import GrpcTransport
from pyetcd.client.http import MAX_IDLE_SECONDS
from pyetcd.client.messages import Duplex, decode
from pyetcd.client.pool import Pool
from pyetcd.client.request import Answer, EndpointRequest
from pyetcd.client.transport import FRESH_SECONDS, Address, NoAnswer
from pyetcd.protocol.messages import Message
from pyetcd.protocol.renewals import BACKGROUND_METADATA, MAX_DELAY_SECONDS

# Replaces FRESH_SECONDS if there is no other endpoint, so that a probe only helps behind a balancer
_LAST_FRESH_SECONDS: Final = 1.0
# How often a call is sent to one endpoint if the server keeps declining it
_MAX_SENDS: Final = 5
# This says nothing about the member, because the whole cluster may be slow.
_TIMED_OUT: Final = "etcdserver: request timed out"


class LoopGrpc(GrpcTransport[AsyncStream]):
    """The transport of the Python clients."""

    def __init__(self, pool: Pool[AsyncStream]) -> None:
        super().__init__(pool)
        self._links: dict[str, Link] = {}

    def close(self) -> list[asyncio.Task[None]]:
        """Fail all calls with Closed. Return the tasks that are still ending."""
        return [task for link in self._links.values() for task in link.close()]

    async def _call(
        self,
        endpoint: str,
        address: Address,
        method: Rpc,
        data: bytes,
        request: EndpointRequest,
        headers: Mapping[str, str],
    ) -> Answer | None:
        link = self._links.get(endpoint)
        if link is None:
            link = self._links[endpoint] = Link(self, endpoint, address)
        link.has_alternatives = request.has_alternatives
        fields = headers_of(method.path, link.headers, headers)
        delay = 0.0
        if request.is_background:
            fields, delay = (*fields, (BACKGROUND_METADATA.encode(), b"true")), MAX_DELAY_SECONDS
        limit, max_wait = self.pool.limits(request, headers)
        is_careful, is_write = "Expect" in headers, not request.idempotent
        max_silence = _LAST_FRESH_SECONDS if is_write else MAX_IDLE_SECONDS
        max_silence = FRESH_SECONDS if is_careful else max_silence
        sends = 0
        while True:
            if self.pool.is_closed:
                raise Closed
            call = TimedCall(fields, data, method.is_open, limit)
            call.max_wait = max_wait or math.inf
            call.is_urgent = request.is_urgent or sends > 0
            call.streams = request.streams
            call.waiter = waiter = link.loop.create_future()
            link.submit(call, max_silence, is_write=is_write)
            # A renewal cannot wait until a member without a quorum reports a timeout.
            stall = None
            if request.is_urgent:
                stall = link.loop.call_later(delay + link.check_seconds, link.check, call, headers)
            try:
                await waiter
            except BaseException:
                link.withdraw(call)
                raise
            finally:
                if stall is not None:
                    stall.cancel()
            if call.messages:
                link.note_success()
            elif not (request.is_urgent and call.reason.startswith(_TIMED_OUT)):
                link.replace(call)
            if call.messages and request.streams:
                call.limit = call.due = math.inf
                return Answer(200, b"", messages=_Messages(endpoint, method, link, call))
            if call.messages and method.is_open and call.channel is not None:
                # The server now ends the call, which unlike a cancellation is no error in its logs.
                call.channel.end_requests(call)
                break
            if call.error is not None:
                if isinstance(call.error, OnlyGateway):
                    return None
                raise self._failure(endpoint, call, is_careful and link.is_connected)
            sends += 1
            may_repeat = not call.has_sent or (call.is_declined and not is_write)
            if not may_repeat or call.http_status or sends == _MAX_SENDS:
                break
        return answer_of(call, method, endpoint)

    def _failure(self, endpoint: str, call: TimedCall, is_silent: bool) -> Exception:
        """Return a new exception for a call's error, which many calls may share."""
        if isinstance(call.error, NoAnswer):
            return NoAnswer(call.error.attempt)
        assert call.error is not None, "the call has not failed"
        unsent = not call.has_sent
        return self.pool.failure(endpoint, call.error, unsent, is_silent and unsent)


class _Messages(Duplex[Message]):
    def __init__(self, endpoint: str, method: Rpc, link: Link, call: TimedCall) -> None:
        assert call.channel is not None, "a response to a call that was not sent"
        self.endpoint = endpoint
        self._method = method
        self._link = link
        self._call = call
        self._channel = call.channel

    @property
    def silent_seconds(self) -> float:
        return self._link.loop.time() - self._call.heard_at

    @property
    def unread_count(self) -> int:
        return len(self._call.messages)

    async def next(self) -> Message | None:
        call = self._call
        if isinstance(call.error, Closed):
            raise Closed
        while not (call.messages or call.is_over):
            call.waiter = waiter = self._link.loop.create_future()
            await waiter
            if isinstance(call.error, Closed):
                raise Closed
        if not call.messages:
            check_end(call)
            return None
        message = await decode(self._method.response, call.messages[0])
        self._channel.take(call)
        return message

    def send(self, request: Message) -> None:
        self._channel.send(self._call, request.encode())

    def abandon(self) -> None:
        self._channel.connection.is_accepting = False
        self.close()

    def close(self) -> None:
        self._link.withdraw(self._call)
