"""`Connections` sends requests in an event loop, and keeps connections open for reuse."""

import asyncio
import ssl
from collections.abc import Mapping
from typing import Final

from pyetcd.certificates.clients import system_context
from pyetcd.client.async_stream import AsyncStream, Resolver, open_stream
from pyetcd.client.forks import Origin
from pyetcd.client.pool import Pool
from pyetcd.client.request import Answer, EndpointRequest
from pyetcd.client.transport import Address, OnHeader

_UNCLOSED: Final = (
    "a client of etcd was not closed: open it with `async with`, or call `await client.close()`"
)
_OTHER_LOOP: Final = (
    "this client belongs to another event loop; create a client in each event loop, for example in"
    " each test"
)


class _LoopPool(Pool[AsyncStream]):
    """A pool of asyncio connections, bound to the event loop that created it."""

    def __init__(
        self, tls: ssl.SSLContext | None, connect_seconds: float, answer_seconds: float
    ) -> None:
        super().__init__(connect_seconds, answer_seconds)
        self.loop = asyncio.get_running_loop()
        self._tls = tls
        self._resolver = Resolver()

    async def _open(self, address: Address, seconds: float | None) -> AsyncStream:
        tls = (self._tls or system_context()) if address.is_tls else None
        async with asyncio.timeout(seconds):
            return await open_stream(address, tls, self._resolver)


class Connections:
    """The asyncio implementation of `pyetcd.client.transport.Transport`."""

    def __init__(
        self, tls: ssl.SSLContext | None, timeout_seconds: float, connect_seconds: float
    ) -> None:
        self._tls = tls
        self._timeout_seconds = timeout_seconds
        self._connect_seconds = connect_seconds
        self._pool: _LoopPool | None = None
        self._origin = Origin()

    def __del__(self) -> None:
        if self._pool is not None and not self._origin.is_inherited:
            loop = self._pool.loop
            loop.call_exception_handler({"message": _UNCLOSED})
            if not loop.is_closed():
                loop.call_soon_threadsafe(self._pool.abort)

    async def close(self) -> None:
        """Close all connections. A later request opens new ones."""
        pool, self._pool = self._pool, None
        if pool is not None:
            await pool.close()
            await asyncio.sleep(0)  # The event loop closes the sockets in its next iteration.

    async def exchange(
        self,
        endpoint: str,
        url: str,
        request: EndpointRequest,
        headers: Mapping[str, str],
        on_header: OnHeader | None,
    ) -> tuple[Answer, str]:
        """Call `Pool.exchange`, creating the pool on first use because it needs a running loop."""
        if self._pool is None:
            self._pool = _LoopPool(self._tls, self._connect_seconds, self._timeout_seconds)
        elif self._pool.loop is not asyncio.get_running_loop():
            raise RuntimeError(_OTHER_LOOP)
        return await self._pool.exchange(endpoint, url, request, headers, on_header)
