"""Runs a proxy in the test's event loop."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Any

from pyetcd.http import Listener, bind
from pyetcd.proxy.cluster_file import ClusterFile
from pyetcd.proxy.endpoints import MemberEndpoints
from pyetcd.proxy.forwarding import Relay, TimeLimits
from pyetcd.proxy.proxy import Forwarder
from scripts.harness.processes import free_port
from tests.pyetcd.member.bootstrap.network import FakeNetwork

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nX-Etcd-Index: 7\r\n\r\nhi"
LIMITS = TimeLimits(connect_seconds=30, write_seconds=30, read_seconds=0)
CLOSE = ("Connection: close",)


class InOrder(Random):
    """Keeps the order of lists."""

    def shuffle(self, x: object) -> None:
        """Do nothing."""


def refused_url() -> str:
    """Return a URL on which no server listens."""
    return f"http://127.0.0.1:{free_port()}"


@asynccontextmanager
async def forwarder_of(
    urls: Sequence[str],
    directory: Path,
    *,
    limits: TimeLimits = LIMITS,
    readonly: bool = False,
    drops_cors: bool = False,
) -> AsyncIterator[tuple[int, Forwarder]]:
    """Run a proxy that tries these client URLs in this order; yield its port and its handler."""
    endpoints = MemberEndpoints(
        ("http://p:1",),
        FakeNetwork().network(),
        ClusterFile(directory),
        failure_wait_seconds=60,
        refresh_seconds=30,
        clock=asyncio.get_running_loop().time,
        rng=InOrder(),
    )
    endpoints.update(urls)
    crashes: list[BaseException] = []
    relay = Relay(limits)
    forwarder = Forwarder(
        endpoints,
        relay,
        proxy_id="1d",
        readonly=readonly,
        drops_cors=drops_cors,
    )
    listener = Listener(forwarder.handle, clock=lambda: 0.0, on_crash=crashes.append)
    bound = bind("127.0.0.1", 0)
    await listener.start(bound)
    try:
        yield bound.getsockname()[1], forwarder
    finally:
        await listener.close(grace_seconds=0.01)
        await relay.close()
    assert crashes == []


@asynccontextmanager
async def proxy_of(urls: Sequence[str], directory: Path, **options: Any) -> AsyncIterator[int]:
    """Run a proxy with the options of `forwarder_of`; yield its port."""
    async with forwarder_of(urls, directory, **options) as (port, _):
        yield port
