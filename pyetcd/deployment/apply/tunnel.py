"""Sends HTTP requests to the members through SSH.

TLS runs from this process to the member, so the administrator's key never leaves this machine.
"""

import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, TypeAlias

from pyetcd.client.errors import Attempt
from pyetcd.client.http import BadAnswer, Connection
from pyetcd.client.reasons import reason_of, untrusted
from pyetcd.client.request import Answer, EndpointRequest
from pyetcd.client.transport import NoAnswer, OnHeader, split_url
from pyetcd.deployment.apply.relay import Socket
from pyetcd.deployment.apply.remote import Relay, Remote

Link: TypeAlias = Socket | Relay
# The machine that connects, or None for this one, and the host to which it connects
_Route: TypeAlias = tuple[Remote | None, str]


class Routes:
    """Chooses the machine from which to connect to each member."""

    def __init__(self, homes: Mapping[str, Remote] = {}) -> None:
        """`homes` has the machines that can be reached, by the client URLs of their members."""
        self._homes = homes
        # The route that has last worked for each URL
        self._known: dict[str, _Route] = {}

    def connect(self, url: str) -> Link:
        """Return a connection to a member. Raises OSError, with the reason of the best route."""
        address, home = split_url(url, url)[0], self._homes.get(url)
        routes: list[_Route] = [self._known[url]] if url in self._known else []
        if home is not None and isinstance(home.machine.host, str):
            # A member with a name listens on all addresses, and only ssh may know that name.
            routes.append((home, "127.0.0.1"))
        other = next((remote for remote in self._homes.values() if remote is not home), None)
        # A firewall may open the client port to only some of these.
        routes += [(remote, address.host) for remote in (home, other) if remote]
        errors = []
        for remote, host in dict.fromkeys([*routes, (None, address.host)]):
            if (link := remote.relay(url) if remote else Socket()) is None:
                continue
            try:
                link.connect(host, address.port)
            except OSError as error:
                errors.append(error)
                is_reliable = (remote, host) in (self._known.get(url), (home, address.host))
                if is_reliable and isinstance(error, ConnectionRefusedError):
                    break  # The member is down, so the other routes would only take time.
            else:
                self._known[url] = remote, host
                return link
        raise errors[0]


class Tunnel:
    """The client's `Transport` for one member. Its methods block."""

    def __init__(self, routes: Routes, tls: ssl.SSLContext | None) -> None:
        self._routes = routes
        self._tls = tls
        self._connection: Connection[Any] | None = None
        # What the member has served, in DER format
        self.certificate = b""

    def connect(self, url: str) -> Connection[Any]:
        """Return the connection, which is opened if necessary. Raises OSError."""
        if self._connection is None or not self._connection.is_open:
            address = split_url(url, url)[0]
            stream = _Stream(self._routes.connect(url))
            try:
                if self._tls is not None:
                    self.certificate = stream.start_tls(self._tls, address.tls_name)
            except OSError:
                stream.close()
                raise
            self._connection = Connection[Any](stream, address.host_header)
        return self._connection

    async def exchange(
        self,
        endpoint: str,
        url: str,
        request: EndpointRequest,
        headers: Mapping[str, str],
        on_header: OnHeader | None,
    ) -> tuple[Answer, str]:
        target, body = split_url(endpoint, url)[1], request.as_json().body
        try:
            connection = self.connect(endpoint)
            status, _ = await connection.request(request.method, target, headers, body)
            return Answer(status, await connection.read_all()), ""
        except (OSError, BadAnswer) as error:
            await self.close()
            reason = untrusted(error) or reason_of(error, endpoint)
            raise NoAnswer(Attempt(endpoint, reason)) from None

    def set_timeout(self, seconds: float) -> None:
        """Do nothing, because each route has a fixed timeout."""

    def speaks_grpc(self, endpoint: str) -> bool:
        return False

    async def close(self) -> None:
        if self._connection is not None and self._connection.is_open:
            self._connection.close()


class _Stream:
    """What a `Connection` needs of its stream to send requests one after the other."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._session: ssl.SSLObject | None = None

    def start_tls(self, context: ssl.SSLContext, name: str) -> bytes:
        """Return the server's certificate."""
        self._session = context.wrap_bio(self._incoming, self._outgoing, server_hostname=name)
        self._complete(self._session.do_handshake)
        return self._session.getpeercert(binary_form=True) or b""

    async def send(self, data: bytes) -> None:
        # The data leaves with the next read, which saves a round trip.
        (self._session or self._outgoing).write(data)

    async def receive(self) -> bytes:
        if self._session is None:
            return self._link.exchange(self._outgoing.read())
        return self._complete(partial(self._session.read, 1 << 16))

    def close(self) -> None:
        with suppress(OSError):
            self._link.close()

    def _complete[Result](self, operation: Callable[[], Result]) -> Result:
        while True:
            with suppress(ssl.SSLWantReadError):
                return operation()
            if not (data := self._link.exchange(self._outgoing.read())):
                raise ConnectionResetError
            self._incoming.write(data)
