"""Connects to a peer through a third member, which `raft.transport.relay` serves.

TLS and the handshake run from end to end inside the tunnel. The peer therefore checks the dialer
exactly as on a direct connection, and the relay cannot send messages in another member's name.
"""

import asyncio
import socket
from collections.abc import Sequence
from ssl import SSLContext
from typing import NamedTuple

from raft.transport.addresses import describe, dialed, is_path
from raft.transport.connection import Connection, dial, greet, resolve_url
from raft.transport.dialing import start_tls
from raft.transport.handshake import Hello
from raft.transport.network import HOST_OF_SOCKETS
from raft.transport.settings import Local
from raft.transport.splice import Splice


class Via(NamedTuple):
    """A member that relays."""

    member_id: int
    url: str


async def dial_through(local: Local, via: Via, hello: Hello, urls: Sequence[str]) -> Connection:
    """Like `dial`, but connect through `via` to the recipient of `hello`, whose URLs are `urls`."""
    if not urls:
        raise OSError("it has no known URL")
    request = local.hello(via.member_id)._replace(relay_to=hello.recipient)
    connection = await dial(via.url, request, tls=local.client_tls, network=local.network)
    try:
        # The relay names the URL that it has dialed. Trusting an unknown one would let it choose
        # the name in the certificate, or turn TLS off.
        url = connection.answer_text if connection.answer_text in urls else urls[0]
        host, port, tls = resolve_url(url, local.client_tls)
        if tls is not None:
            try:
                connection = await _secure(local, hello, connection, host, tls)
            except OSError as error:
                raise describe(error, dialed(host, port)) from None
    except BaseException:
        connection.close()
        raise
    await greet(connection, url, hello._replace(relayed_by=via.member_id))
    return connection


async def _secure(
    local: Local, hello: Hello, tunnel: Connection, host: str, tls: SSLContext
) -> Connection:
    """Return a TLS connection to `host` that runs inside `tunnel`.

    A socket pair separates the two layers of TLS, because asyncio mishandles errors if one runs
    directly on the other.
    """
    loop = asyncio.get_running_loop()
    inner, outer = socket.socketpair()
    try:
        _, bridge = await loop.create_connection(Connection, sock=outer)
        Splice((hello.sender, hello.recipient), bridge, tunnel, local.splices)
        transport, connection = await loop.create_connection(Connection, sock=inner)
    except BaseException:
        inner.close()  # The event loop has taken over `outer`.
        raise
    await start_tls(transport, connection, HOST_OF_SOCKETS if is_path(host) else host, tls)
    return connection
