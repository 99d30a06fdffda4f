"""A route from one client to the servers, which a test can break for that client alone."""

import asyncio
from asyncio import StreamReader
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Literal, NamedTuple, cast
from urllib.parse import urlsplit

from pyetcd.client.transport import FRESH_SECONDS
from pyetcd.testing.faults import Faults
from pyetcd.testing.lease_holders import LeaseHolders, LinkStatus
from pyetcd.testing.network import Port
from pyetcd.testing.relay import Link, Relay, copy
from pyetcd.testing.thread import sleep
from raft.transport.addresses import close_ports


def outlast_last_response() -> None:
    """Wait until `pyetcd.client` no longer trusts a hung server with a write, but fails over."""
    sleep(FRESH_SECONDS)


class Target(NamedTuple):
    """A server, as far as a link needs to know it."""

    name: str
    url: str
    holders: LeaseHolders
    # The server's open routes, which add and remove themselves.
    routes: list[Route]
    is_running: Callable[[], bool]
    faults: Callable[[], Faults | None]


class ClientLink:
    """Dedicated endpoints for one client, so that a test can crash or cut off just that client.

    Create a link with `Server.link` or `Cluster.link`. A link forwards TCP connections, so it works
    with any library or process, and with TLS.
    """

    def __init__(self, servers: Iterable[Target]) -> None:
        """Do not call this directly; use `Server.link` or `Cluster.link`."""
        self._status = LinkStatus()
        self._routes = [Route(self, server) for server in servers]

    @property
    def endpoints(self) -> list[str]:
        """The URLs that the client should connect to, one per server."""
        return [route.url for route in self._routes]

    @property
    def url(self) -> str:
        """The first of `endpoints`."""
        return self.endpoints[0]

    @property
    def host(self) -> str:
        """The host part of `url`."""
        return urlsplit(self.url).hostname or ""

    @property
    def port(self) -> int:
        """The port of `url`."""
        return urlsplit(self.url).port or 0

    @property
    def is_connected(self) -> bool:
        """Whether traffic passes through the link."""
        return self._status.state == "connected"

    def crash(self) -> None:
        """Drop the client's connections and refuse new ones.

        To the servers, this looks as if the client's process had been killed. The client itself
        keeps running, but cannot renew or release anything. Unlike after `cut`, `advance` does not
        tell it that its leases have expired.
        """
        self._change("crashed")

    def cut(self) -> None:
        """Hold up all traffic, as a network partition does. Requests hang until they time out.

        If `advance` then expires a lease, a `pyetcd.client` in this process learns of that at once.
        """
        self._change("cut")
        outlast_last_response()

    def heal(self) -> None:
        """Undo `crash` or `cut`. Traffic that `cut` has held up is delivered."""
        self._change("connected")

    def close(self) -> None:
        """Close the link. This happens automatically when its server is closed or the test ends."""
        if self._status.state != "closed":
            self._status.state = "closed"
            for route in self._routes:
                route.close()

    def _change(self, state: Literal["connected", "cut", "crashed"]) -> None:
        if self._status.state == "closed":
            raise RuntimeError(f"the link {self.url} is closed; create another one with link()")
        self._status.state = state
        for route in self._routes:
            route.update()


class Route(Relay):
    """The part of a `ClientLink` that leads to one server."""

    def __init__(self, link: ClientLink, server: Target) -> None:
        self.link = link
        self._target = server
        self._port = Port()
        self._flowing = asyncio.Event()
        super().__init__(server.url, f"{urlsplit(server.url).scheme}://{self._port.address}")
        server.routes.append(self)
        self.update()

    def update(self) -> None:
        """Open, block or close the route to match the current state of the link and the server."""
        self._thread.call(self._update())

    def close(self) -> None:
        self._target.routes.remove(self)
        super().close()
        self._port.close()

    async def _update(self) -> None:
        if self.link.is_connected:
            self._flowing.set()
        else:
            self._flowing.clear()
        if self.link._status.state == "crashed":
            await self._close()
        elif self.link.is_connected and not self._target.is_running():
            # Refuse connections while the server is down, rather than accept and close them.
            # Clients retry a write on another member only if the connection was refused.
            await close_ports(self._listeners)
        elif not self._listeners:
            await self._listen(urlsplit(self.url).hostname or "", self._port.number)

    async def directions(self, link: Link) -> Iterable[Coroutine[Any, Any, None]]:
        link = link._replace(requests=self._gate(link.requests), answers=self._gate(link.answers))
        if (faults := self._target.faults()) is not None:
            copies = await faults.directions(link)
        else:
            copies = copy(link.requests, link.server), copy(link.answers, link.client)
        return self._identify(link.server.get_extra_info("sockname")[1]), *copies

    def _gate(self, source: StreamReader) -> StreamReader:
        return cast("StreamReader", _GatedReader(source, self._flowing))

    async def _identify(self, port: int) -> None:
        """Attribute the connection from `port` to this link until the connection is closed."""
        with self._target.holders.connection(self._target.name, port, self.link._status):
            await asyncio.Event().wait()


class _GatedReader:
    """A reader that delivers data and EOF only while the `flowing` event is set."""

    def __init__(self, source: StreamReader, flowing: asyncio.Event) -> None:
        self._source = source
        self._flowing = flowing

    async def read(self, limit: int) -> bytes:
        try:
            data = await self._source.read(limit)
        except OSError:
            data = b""
        await self._flowing.wait()
        return data
