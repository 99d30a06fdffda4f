"""The blocking and the asyncio transport treat connections and their failures alike."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from typing import Any

import pytest
import pytest_asyncio

from pyetcd.client.connections import Connections
from pyetcd.client.errors import Closed
from pyetcd.client.exchange import BlockingTransport, complete
from pyetcd.client.request import Answer, EndpointRequest
from pyetcd.client.transport import NoAnswer, Transport
from tests.support.polling import until

pytestmark = pytest.mark.asyncio

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


class Peer:
    """A server whose responses the test writes, and a transport that is connected to it."""

    def __init__(self, transport: Transport, run: Callable[[Any], Awaitable[Any]]) -> None:
        self.transport = transport
        self.url = ""
        self.requests: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()
        self.connections: set[asyncio.StreamWriter] = set()
        self._run = run

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections.add(writer)
        try:
            while await reader.readuntil(b"\r\n\r\n"):
                self.requests.put_nowait(writer)
        except asyncio.IncompleteReadError, ConnectionError:
            self.connections.discard(writer)
        finally:
            writer.close()

    def ask(self, **options: Any) -> asyncio.Future[tuple[Answer, str]]:
        request = EndpointRequest("GET", "/", **options)
        exchange = self.transport.exchange(self.url, f"{self.url}/", request, {}, None)
        return asyncio.ensure_future(self._run(exchange))


def in_thread(call: Coroutine[Any, None, Any]) -> Awaitable[Any]:
    return asyncio.to_thread(complete, call)


@pytest_asyncio.fixture(params=["asyncio", "blocking"])
async def peer(request: pytest.FixtureRequest) -> AsyncIterator[Peer]:
    if request.param == "asyncio":
        peer = Peer(Connections(None, 20, 0), lambda call: call)
    else:
        limits = {"connect_seconds": 0, "total_seconds": 0, "answer_seconds": 20}
        peer = Peer(BlockingTransport(pytest.fail, **limits), in_thread)
    async with await asyncio.start_server(peer.serve, "127.0.0.1", 0) as server:
        peer.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        yield peer
        await peer.transport.close()
        await until(lambda: not peer.connections)


async def test_server_that_closes_the_connection_is_not_unreachable(peer: Peer) -> None:
    asked = peer.ask()
    (await peer.requests.get()).close()
    with pytest.raises(NoAnswer, match="closed the connection without a response") as caught:
        await asked
    assert (caught.value.attempt.unreachable, caught.value.attempt.unsent) == (False, False)


async def test_silent_server_times_out(peer: Peer) -> None:
    with pytest.raises(NoAnswer, match="exceeded header timeout"):
        await peer.ask(timeout_seconds=0.02)


async def test_pending_request_fails_when_the_transport_is_closed(peer: Peer) -> None:
    asked = peer.ask()
    await peer.requests.get()
    await peer.transport.close()
    with pytest.raises(Closed):
        await asked


async def test_connections_left_over_from_a_burst_are_closed(
    peer: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    burst = [peer.ask() for _ in range(3)]
    for writer in [await peer.requests.get() for _ in burst]:
        writer.write(OK)
    await asyncio.gather(*burst)
    asked = peer.ask()
    writer = await peer.requests.get()
    assert len(peer.connections) == 3
    monkeypatch.setattr("pyetcd.client.http.MAX_IDLE_SECONDS", -1)
    writer.write(OK)
    await asked
    await until(lambda: peer.connections <= {writer})
