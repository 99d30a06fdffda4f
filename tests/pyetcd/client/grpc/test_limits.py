"""The client against an `h2` server that is slow or declines calls, in virtual time."""

import asyncio
from collections.abc import Callable

import pytest
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import SettingCodes

from pyetcd.client import AsyncClient, Unavailable, connections
from pyetcd.client.async_stream import AsyncStream
from pyetcd.client.grpc.methods import PROBE
from pyetcd.client.v3.lease import keep_alive
from pyetcd.framing import frames
from pyetcd.v3.messages.message import prefixed
from pyetcd.v3.messages.rpc import LeaseKeepAliveResponse, ResponseHeader
from raft.testing.virtual_time import virtual_time

# Every response begins with its header, so this one suits all methods.
RESPONSE = prefixed(LeaseKeepAliveResponse(ResponseHeader(revision=7)).encode())
GRPC = [(":status", "200"), ("content-type", "application/grpc")]
URL = "http://127.0.0.1:1"


class Server:
    """Passes each call to `handle`, and keeps the names of the methods in the order of arrival."""

    def __init__(self) -> None:
        self.handle: Callable[[Peer, int], object] = Peer.respond
        self.max_streams = 100
        self.delay_seconds = 0.001
        self.peers: list[Peer] = []
        self.calls: list[str] = []

    async def open_stream(self, *_: object) -> AsyncStream:
        self.peers.append(Peer(self))
        return self.peers[-1].stream


class Peer:
    """The server's end of a connection, which is also the transport of the client's end."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.stream = AsyncStream()
        self.stream.connection_made(self)
        self.h2 = H2Connection(H2Configuration(client_side=False))
        self.h2.initiate_connection()
        self.h2.update_settings({SettingCodes.MAX_CONCURRENT_STREAMS: server.max_streams})
        self._arrives_at = 0.0

    def write(self, data: bytes) -> None:
        for event in self.h2.receive_data(data):
            if isinstance(event, events.RequestReceived):
                path = dict(event.headers)[b":path"]
                if path == PROBE:
                    self.respond(event.stream_id)
                else:
                    self.server.calls.append(path.decode().rpartition("/")[2])
                    self.server.handle(self, event.stream_id)
        self.flush()

    def flush(self) -> None:
        loop = asyncio.get_running_loop()
        self._arrives_at = max(self._arrives_at + 1e-6, loop.time() + self.server.delay_seconds)
        if data := self.h2.data_to_send():
            loop.call_at(self._arrives_at, self.stream.data_received, data)

    def respond(self, stream: int) -> None:
        self.h2.send_headers(stream, GRPC)
        self.h2.send_data(stream, RESPONSE)
        self.finish(stream)

    def finish(self, stream: int) -> None:
        self.h2.send_headers(stream, [("grpc-status", "0")], end_stream=True)
        self.flush()

    def is_closing(self) -> bool:
        return False

    def abort(self) -> None: ...


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Server:
    fake = Server()
    monkeypatch.setattr(connections, "open_stream", fake.open_stream)
    return fake


def with_client(action: Callable[[AsyncClient], object]) -> object:
    async def main() -> object:
        async with AsyncClient(URL) as client:
            return await action(client)

    return virtual_time(main)()


def after(seconds: float) -> Callable[[Peer, int], object]:
    return lambda peer, stream: asyncio.get_running_loop().call_later(seconds, peer.respond, stream)


async def renew_beside_reads(client: AsyncClient) -> float:
    """Return how long a renewal takes that follows 20 reads."""
    reads = asyncio.gather(*(client.count_prefix("k") for _ in range(20)))
    await asyncio.sleep(0.05)
    began_at = asyncio.get_running_loop().time()
    await keep_alive(client._gateway, 1, URL)
    seconds = asyncio.get_running_loop().time() - began_at
    await reads
    return seconds


def test_calls_queue_for_streams_and_a_renewal_goes_first(server: Server) -> None:
    server.max_streams, server.handle = 3, after(0.2)
    with_client(renew_beside_reads)
    assert (server.calls.index("LeaseKeepAlive"), len(server.peers)) == (2, 1)


def test_renewal_does_not_wait_for_slow_calls(server: Server) -> None:
    server.max_streams = 3
    server.handle = lambda *call: after(4 if server.calls[-1] == "Range" else 0)(*call)
    assert with_client(renew_beside_reads) < 1


def test_call_that_makes_progress_outlasts_its_timeout(server: Server) -> None:
    def trickle(peer: Peer, stream: int) -> None:
        def send(position: int) -> None:
            peer.h2.send_data(stream, RESPONSE[position : position + 1])
            peer.flush()

        peer.h2.send_headers(stream, GRPC)
        for position in range(len(RESPONSE)):
            asyncio.get_running_loop().call_later(4 * position, send, position)
        asyncio.get_running_loop().call_later(4 * len(RESPONSE), peer.finish, stream)

    server.handle = trickle
    assert with_client(lambda client: client.put("k", "v")) == 7


def test_declined_write_is_sent_again(server: Server) -> None:
    def decline(peer: Peer, stream: int) -> None:
        server.handle = Peer.respond
        peer.h2.reset_stream(stream, frames.REFUSED_STREAM)

    server.handle = decline
    assert with_client(lambda client: client.put("k", "v")) == 7
    assert server.calls == ["Put", "Put"]


@pytest.mark.parametrize(
    ("code", "sends"), [(frames.REFUSED_STREAM, 5), (frames.INTERNAL_ERROR, 1)]
)
def test_write_that_is_always_reset_fails(server: Server, code: int, sends: int) -> None:
    server.handle = lambda peer, stream: peer.h2.reset_stream(stream, code)
    with pytest.raises(Unavailable) as caught:
        with_client(lambda client: client.put("k", "v"))
    assert (len(server.calls), caught.value.maybe_done) == (sends, sends == 1)


def test_long_round_trip_is_not_mistaken_for_a_hang(server: Server) -> None:
    async def renew(client: AsyncClient) -> int:
        await client.count_prefix("k")
        connected = len(server.peers)
        for _ in range(5):
            await keep_alive(client._gateway, 1, URL)
        return len(server.peers) - connected

    server.delay_seconds = 0.7
    assert with_client(renew) == 0
