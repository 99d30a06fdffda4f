"""How many HTTP/1.1 connections the asyncio transport opens, in virtual time."""

import asyncio
import ssl
from collections.abc import Awaitable
from types import SimpleNamespace

import pytest

from pyetcd.client import connections, http, pool
from pyetcd.client.async_stream import AsyncStream
from pyetcd.client.connections import MAX_REQUESTS, Connections
from pyetcd.client.request import EndpointRequest
from tests.support.virtual_time import virtual

URL = "http://127.0.0.1:1"


class Peer(AsyncStream):
    """A connection whose server takes two seconds to respond."""

    is_closed = False

    def write(self, data: bytes) -> None:
        response = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
        asyncio.get_running_loop().call_later(2, self.data_received, response)

    def is_idle(self) -> bool:
        return True

    def close(self) -> None:
        self.is_closed = True


@pytest.fixture
def peers(monkeypatch: pytest.MonkeyPatch) -> list[Peer]:
    opened: list[Peer] = []

    async def open_stream(*_: object) -> Peer:
        opened.append(Peer())
        return opened[-1]

    monkeypatch.setattr(connections, "open_stream", open_stream)
    clock = SimpleNamespace(monotonic=lambda: asyncio.get_running_loop().time())
    for module in (http, pool):
        monkeypatch.setattr(module, "time", clock)
    return opened


def ask(transport: Connections, *, is_urgent: bool = False) -> Awaitable[object]:
    request = EndpointRequest("GET", "/", is_urgent=is_urgent)
    return transport.exchange(URL, f"{URL}/", request, {}, None)


@virtual
async def test_requests_do_not_time_out_in_a_queue_that_moves(peers: list[Peer]) -> None:
    transport = Connections(None, 3, 0)
    await asyncio.gather(*(ask(transport) for _ in range(4 * MAX_REQUESTS)))
    await transport.close()
    assert [peer.is_closed for peer in peers] == [True] * MAX_REQUESTS


@virtual
async def test_successive_urgent_requests_share_a_connection(peers: list[Peer]) -> None:
    transport = Connections(None, 3, 0)
    for _ in range(3):
        await ask(transport, is_urgent=True)
    await transport.close()
    assert len(peers) == 1


@virtual
async def test_requests_use_the_event_loop_again_after_blocking(peers: list[Peer]) -> None:
    transport = Connections(None, 3, 0)
    with transport.blocking():
        pass
    await ask(transport)
    await transport.close()
    assert len(peers) == 1


@virtual
async def test_connection_is_reused_only_for_the_same_scheme_host_and_port(
    peers: list[Peer],
) -> None:
    transport = Connections(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), 3, 0)
    urls = [URL, "https://127.0.0.1:1", "https://localhost:1", "https://127.0.0.1:2"]
    for url in urls * 2:
        await transport.exchange(URL, f"{url}/", EndpointRequest("GET", "/"), {}, None)
    await transport.close()
    assert len(peers) == len(urls)
