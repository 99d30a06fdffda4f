"""A proxy that speaks only HTTP/1.1, so that the Python client falls back to the JSON gateway."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from typing import Final

from pyetcd.protocol.framing.frames import PREFACE
from scripts.harness.balancer import copy
from scripts.soak.endpoints import Endpoint

_HOST: Final = "127.0.0.1"


@asynccontextmanager
async def http1_proxy(member: Endpoint) -> AsyncIterator[Endpoint]:
    """Provide an endpoint without TLS that leads to a member, using the member's credentials."""
    connections: set[asyncio.Task[None]] = set()

    def accept(requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(_forward(member, requests, client))
        connections.add(task)
        task.add_done_callback(connections.discard)

    try:
        with closing(await asyncio.start_server(accept, _HOST, 0)) as server:
            yield Endpoint(_HOST, server.sockets[0].getsockname()[1])
    finally:
        for task in connections:
            task.cancel()


async def _forward(
    member: Endpoint, requests: asyncio.StreamReader, client: asyncio.StreamWriter
) -> None:
    with closing(client), suppress(OSError, EOFError):
        line = await requests.readuntil(b"\r\n")
        if PREFACE.startswith(line):
            client.write(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")
        else:
            responses, server = await member.connect()
            server.write(line)
            await asyncio.gather(copy(requests, server), copy(responses, client))
