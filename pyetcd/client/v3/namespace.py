"""The gateways behind a client's views, which add a key prefix or a deadline to all requests.

They work on the messages, so locks, watches and other features need no special handling.
"""

import asyncio
from collections.abc import Awaitable, Iterator
from typing import Any, cast

from pyetcd.client.errors import Attempt, Refused, Unavailable
from pyetcd.client.idempotence import is_idempotent
from pyetcd.client.messages import Messages
from pyetcd.client.v3.background import Background
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.streams import Relayed
from pyetcd.client.v3.wire import Key, encoded, prefix_end
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth import Permission
from pyetcd.protocol.messages.auth_service import AuthRoleGetResponse
from pyetcd.protocol.messages.lease import LeaseTimeToLiveResponse
from pyetcd.protocol.messages.rpc import WatchCreateRequest, WatchResponse


class Namespace(GatewayClient):
    """A gateway that prefixes keys and delegates to `outer`, which owns the connections and token.

    The prefix itself is not a key in the namespace, because its relative name would be empty.
    """

    def __init__(self, outer: GatewayClient, prefix: Key) -> None:
        super().__init__(outer._endpoints)
        self._outer = outer
        self._prefix = encoded(prefix)

    @property
    def background(self) -> Background:
        return self._outer.background

    def absolute(self, key: bytes) -> bytes:
        return self._outer.absolute(self._prefix + key)

    async def call[M: Message](self, message: Message, kind: type[M], **options: Any) -> M:
        response = await self._outer.call(self._with_prefix(message), kind, **options)
        # These two responses can list keys outside the namespace.
        if isinstance(response, LeaseTimeToLiveResponse):
            response.keys = [*filter(None, map(self._relative, response.keys))]
        elif isinstance(response, AuthRoleGetResponse):
            response.perm = [*filter(None, map(self._overlap, response.perm))]
        else:
            self._remove_prefix(response)
        return response

    async def watch(self, request: WatchCreateRequest) -> Messages[WatchResponse]:
        return Relayed(await self._outer.watch(self._with_prefix(request)), self._remove_prefix)

    async def open[M: Message](
        self, message: Message, kind: type[M], **options: Any
    ) -> Messages[M]:
        return await self._outer.open(message, kind, **options)  # A snapshot has no keys.

    async def log_in(self, old_token: str) -> None:
        await self._outer.log_in(old_token)

    def _with_prefix[M: Message](self, request: M) -> M:
        """Return a copy of a request with the prefix added to every key."""
        request = cast(M, request.decode(request.encode()))
        for part in _keyed_parts(request):
            if not part.key:
                raise Refused(400, "etcdserver: key is not provided")
            part.key = self._prefix + part.key
            if end := getattr(part, "range_end", b""):
                part.range_end = prefix_end(self._prefix) if end == b"\0" else self._prefix + end
        return request

    def _remove_prefix(self, response: Message) -> None:
        for part in _keyed_parts(response):
            part.key = self._relative(part.key)

    def _relative(self, key: bytes) -> bytes:
        """Strip the prefix from a key, or return b"" if the key is outside the namespace."""
        return key[len(self._prefix) :] if key.startswith(self._prefix) else b""

    def _overlap(self, permission: Permission) -> Permission | None:
        """Return the part of a permission that lies in the namespace, with relative keys."""
        key, end = permission.key, permission.range_end
        if end:
            key = max(key, self._prefix + b"\0")
            if end != b"\0" and end <= key:
                return None
            end = self._relative(end) or b"\0"
        key = self._relative(key)
        return Permission(permission.permType, key, end) if key else None


class Limited(Namespace):
    """A gateway that limits the total time of each request."""

    def __init__(self, outer: GatewayClient, seconds: float) -> None:
        if not seconds > 0:
            raise ValueError(f"a deadline must be a positive number of seconds, not {seconds!r}")
        super().__init__(outer, b"")
        self._seconds = seconds

    async def call[M: Message](self, message: Message, kind: type[M], **options: Any) -> M:
        call = self._outer.call(message, kind, **options)
        # A renewal has a timeout of its own, and a late response to it still counts.
        if options.get("timeout_seconds") or asyncio.current_task() is None:
            return await call
        is_write = not (options.get("idempotent") or is_idempotent(message))
        return await self._limit(call, options.get("endpoint"), is_write)

    async def watch(self, request: WatchCreateRequest) -> Messages[WatchResponse]:
        return await self._limit(self._outer.watch(request), None, False)

    async def _limit[T](self, request: Awaitable[T], endpoint: str | None, is_write: bool) -> T:
        endpoint = endpoint or self._endpoints.preferred
        try:
            async with asyncio.timeout(self._seconds):
                return await request
        except TimeoutError:
            self._endpoints.avoid(endpoint)  # Otherwise, a short deadline would never fail over.
            reason = f"client: no response within the deadline of {self._seconds:g} s"
            attempt = Attempt(endpoint, reason, unreachable=False)
            raise Unavailable((attempt,), maybe_done=is_write) from None


def _keyed_parts(message: Message) -> Iterator[Any]:
    """Yield the message, and those inside it, if they have a key."""
    if hasattr(message, "key"):
        yield message
        return
    for name in message.fields():
        value = getattr(message, name)
        for part in value if isinstance(value, list) else [value]:
            if isinstance(part, Message):
                yield from _keyed_parts(part)
