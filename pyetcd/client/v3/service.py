"""Lists a server's address only while the server accepts connections, for `register_service`."""

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from typing import Final
from urllib.parse import urlsplit

from pyetcd.base.parsers.urls import is_unix
from pyetcd.client.errors import Closed
from pyetcd.client.listeners import listening_sockets
from pyetcd.client.stop_signals import StopSignals
from pyetcd.client.v3.block import async_block
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.registration import CLIENT_CLOSED, Registration, Registry
from pyetcd.client.v3.tenure import first_of
from pyetcd.client.v3.wire import Key, counted, decoded, encoded

log = logging.getLogger(__name__)

# The pause between two attempts to connect to the server, before and after the warning
_FIRST_PAUSE_SECONDS: Final = 0.05
_LAST_PAUSE_SECONDS: Final = 1.0
_PATIENCE_SECONDS: Final = 5.0
_CONNECT_SECONDS: Final = 2.0
_TIMED_OUT: Final = "timed out"
# How often a listed server's socket is looked up
_CHECK_SECONDS: Final = 0.4
# How long a stop waits for the deletion of the key, and then for the callers to learn of it
_DELETE_SECONDS: Final = 3.0
_LINGER_SECONDS: Final = 1.0


class Service:
    """One process's entry in the list of a service's addresses."""

    def __init__(
        self,
        gateway: GatewayClient,
        registry: Registry,
        prefix: Key,
        address: str,
        ttl_seconds: int,
        signals: StopSignals,
    ) -> None:
        self._host, self._port = _split(address)
        self._address = address
        self._key = f"{decoded(encoded(prefix))}{address}/{os.getpid()}"
        ttl_seconds = counted("ttl_seconds", ttl_seconds)
        if gateway.background.is_closing:
            raise Closed
        if _is_local(f"http://{address}") and not any(map(_is_local, gateway._endpoints.urls)):
            log.warning(
                "%s is a loopback address, so callers on other machines would call themselves;"
                " register the address at which they reach this server",
                address,
            )
        self._register = partial(
            Registration, gateway, registry, self._key, address, ttl_seconds, is_required=False
        )
        self._cleanups = gateway.background.cleanups
        self._signals = signals
        self._stopping = asyncio.Event()

    @async_block
    async def listed(
        self, cancel_on_close: Callable[[asyncio.Task[None]], None]
    ) -> AsyncIterator[None]:
        """Keep the entry up to date in the background during an `async with` block."""
        loop = asyncio.get_running_loop()
        self._signals.notify(partial(loop.call_soon_threadsafe, self._stopping.set))
        task = asyncio.create_task(self._run(cancel_on_close))
        task.add_done_callback(lambda _: self._signals.release())
        cancel_on_close(task)
        try:
            yield
        finally:
            self._stopping.set()
            await asyncio.wait([task])

    async def _run(self, cancel_on_close: Callable[[asyncio.Task[None]], None]) -> None:
        while not self._stopping.is_set():
            await first_of(self._wait_until_accepting(), self._wait_until_stopping())
            if not self._stopping.is_set():
                await self._list_while_open(cancel_on_close)

    async def _list_while_open(self, cancel_on_close: Callable[[asyncio.Task[None]], None]) -> None:
        if not self._signals.is_in_main_thread:
            text = (
                "%s cannot leave the list before its server stops; register it in the main thread"
            )
            log.warning(text, self._key)
        registration = self._register()
        registration.retry_all_errors()
        cancel_on_close(registration.task)
        try:
            await first_of(self._wait_until_closed(), self._wait_until_stopping())
        except asyncio.CancelledError:
            log.warning(CLIENT_CLOSED, self._key)
            raise
        finally:
            registration.task.cancel()
        await asyncio.wait([registration.task], timeout=_DELETE_SECONDS)
        if not registration.task.done():
            # The stop must not wait for the cluster again, as it would to resign from a job.
            self._cleanups.stop_waiting()
        elif self._signals.has_arrived:
            await asyncio.sleep(_LINGER_SECONDS)

    async def _wait_until_stopping(self) -> None:
        await self._stopping.wait()

    async def _wait_until_closed(self) -> None:
        """Return once the port rejects connections. A timeout only means that it is busy."""
        while True:
            sockets = listening_sockets()
            if (reason := await self._try_to_connect()) not in ("", _TIMED_OUT):
                text = "%s was listed until its port closed, so calls may have failed: %s"
                log.warning(text, self._key, reason)
                return
            # Behind a container's port mapping, the server listens on another port.
            watched = {socket for socket in sockets if socket[0] == self._port} or sockets
            is_open = True
            while is_open:
                await asyncio.sleep(_CHECK_SECONDS)
                # Where sockets cannot be looked up, connect unless a signal will announce the stop.
                is_open = watched <= listening_sockets() if watched else self._signals.is_installed

    async def _wait_until_accepting(self) -> None:
        loop = asyncio.get_running_loop()
        warn_at, has_warned = loop.time() + _PATIENCE_SECONDS, False
        while reason := await self._try_to_connect():
            if not has_warned and loop.time() >= warn_at:
                text = "%s is not registered yet, because %s accepts no connections: %s"
                log.warning(text, self._key, self._address, reason)
                has_warned = True
            await asyncio.sleep(_LAST_PAUSE_SECONDS if has_warned else _FIRST_PAUSE_SECONDS)

    async def _try_to_connect(self) -> str:
        """Return why the server has not accepted a connection, or "" if it has."""
        connect = asyncio.get_running_loop().create_connection
        try:
            async with asyncio.timeout(_CONNECT_SECONDS):
                transport, _ = await connect(asyncio.Protocol, self._host, self._port)
        except OSError as error:
            return str(error) or _TIMED_OUT
        transport.close()
        return ""


def _is_local(url: str) -> bool:
    if is_unix(url):
        return True
    host = urlsplit(url).hostname or ""
    with suppress(ValueError):
        return ip_address(host).is_loopback
    return host == "localhost"


def _split(address: str) -> tuple[str, int]:
    """Return the host and port of an address. Raises TypeError or ValueError."""
    if not isinstance(address, str):
        raise TypeError(f"the address must be a str such as '10.0.0.5:8000', not {address!r}")
    with suppress(ValueError):
        parts = urlsplit(f"//{address}")
        host, port = parts.hostname, parts.port
        is_plain = parts.netloc == address and parts.username is None
        if is_plain and host and port and host not in ("0.0.0.0", "::") and host.encode("idna"):
            return host, port
    raise ValueError(
        f"invalid address {address!r}: expected the HOST:PORT at which other machines reach this"
        " server, such as '10.0.0.5:8000'"
    )
