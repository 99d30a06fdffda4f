"""An `h2` server without sockets, which both gRPC transports can reach in virtual time."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import SettingCodes

from pyetcd.client import AsyncClient, connections, http, pool
from pyetcd.client.async_stream import AsyncStream
from pyetcd.client.endpoints import Endpoints, Ranked
from pyetcd.client.exchange import BlockingTransport
from pyetcd.client.grpc import blocking, transport
from pyetcd.client.grpc.methods import PROBE
from pyetcd.client.transport import Address
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.protocol.framing import frames
from pyetcd.protocol.messages.message import prefixed
from pyetcd.protocol.messages.rpc import LeaseKeepAliveResponse, ResponseHeader
from tests.support.virtual_time import virtual

# Every response begins with its header, so this one suits all methods.
RESPONSE = prefixed(LeaseKeepAliveResponse(ResponseHeader(revision=7)).encode())
GRPC = [(":status", "200"), ("content-type", "application/grpc")]
TIMEOUT_SECONDS = 5
URL, OTHER_URL = "http://127.0.0.1:1", "http://127.0.0.1:2"


def now() -> float:
    return asyncio.get_running_loop().time()


class Server:
    """Passes each call to `handle`, and keeps the names of the methods in the order of arrival."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.handle: Callable[[Peer, int], object] = Peer.respond
        self.handle_probe: Callable[[Peer, int], object] = Peer.respond
        self.max_streams = 100
        self.delay_seconds = 0.001
        self.connect_seconds = 0.0
        # Whether a new connection hangs from the start
        self.hangs: Callable[[Peer | Gateway], bool] = lambda _: False
        # The response to every HTTP/1.1 request. If it is empty, the connection is closed instead.
        self.gateway_response = b""
        # Receives the data of each call
        self.handle_data: Callable[[Peer, int, bytes], object] = lambda *_: None
        self.peers: list[Peer] = []
        self.gateways: list[Gateway] = []
        self.calls: list[str] = []
        monkeypatch.setattr(connections, "open_stream", self.open_stream)
        for module in (http, pool, blocking, transport):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=now))

    @property
    def open_peers(self) -> list[Peer]:
        return [peer for peer in self.peers if not peer.is_closed]

    @asynccontextmanager
    async def connect(
        self, kind: str, *urls: str, connect_seconds: float = 0
    ) -> AsyncIterator[GatewayClient]:
        """Open an "asyncio" or a "blocking" client, and check that it closes its connections."""
        sockets = BlockingTransport(
            pytest.fail,
            connect_seconds=connect_seconds,
            total_seconds=0,
            answer_seconds=TIMEOUT_SECONDS,
        )
        sockets.open = lambda address, seconds: asyncio.wait_for(self.open_stream(address), seconds)
        endpoints = Endpoints(
            Ranked(urls),
            timeout_seconds=TIMEOUT_SECONDS,
            connect_seconds=connect_seconds,
            transport=sockets if kind == "blocking" else None,
        )
        try:
            yield GatewayClient(endpoints)
        finally:
            await endpoints.close()
        assert not self.open_peers

    async def open_stream(self, address: Address, *settings: Any) -> AsyncStream:
        await asyncio.sleep(self.connect_seconds)
        for on_accept in settings[2:]:
            on_accept()
        if not address.is_http2:
            gateway = Gateway(self)
            gateway.is_hung = self.hangs(gateway)
            self.gateways.append(gateway)
            return gateway
        peer = Peer(self, f"http://{address.host_header}")
        peer.is_hung = self.hangs(peer)
        self.peers.append(peer)
        return peer.stream


class Gateway(AsyncStream):
    """An HTTP/1.1 connection. The server keeps it open unless it responds with HTTP/1.0."""

    def __init__(self, server: Server) -> None:
        super().__init__()
        self._server = server
        self.is_hung = self.is_closed = False

    def write(self, data: bytes) -> None:
        if not self.is_hung:
            asyncio.get_running_loop().call_later(self._server.delay_seconds, self.respond)

    def respond(self) -> None:
        if response := self._server.gateway_response:
            self.data_received(response)
        if not response.startswith(b"HTTP/1.1"):
            self.eof_received()

    def is_idle(self) -> bool:
        return not self._is_lost

    def close(self) -> None:
        self.is_closed = True


class Peer:
    """The server's end of a connection, which is also the transport of the client's end."""

    def __init__(self, server: Server, url: str) -> None:
        self.server = server
        self.url = url
        self.stream = AsyncStream()
        self.stream.connection_made(self)
        self.h2 = H2Connection(H2Configuration(client_side=False))
        self.h2.initiate_connection()
        self.h2.update_settings({SettingCodes.MAX_CONCURRENT_STREAMS: server.max_streams})
        # A hung peer still records the calls that it receives, but sends nothing.
        self.is_hung = self.is_closed = False
        # The headers of each call other than a probe, by stream
        self.headers: dict[int, dict[bytes, bytes]] = {}
        self.events: list[events.Event] = []
        self._arrives_at = 0.0

    def write(self, data: bytes) -> None:
        for event in self.h2.receive_data(data):
            self.events.append(event)
            if isinstance(event, events.RequestReceived):
                headers = dict(event.headers)
                if headers[b":path"] == PROBE:
                    self.server.handle_probe(self, event.stream_id)
                else:
                    self.headers[event.stream_id] = headers
                    self.server.calls.append(headers[b":path"].decode().rpartition("/")[2])
                    self.server.handle(self, event.stream_id)
            elif isinstance(event, events.DataReceived):
                self.server.handle_data(self, event.stream_id, event.data)
        self.flush()

    def flush(self) -> None:
        self._arrives_at = max(self._arrives_at + 1e-6, now() + self.server.delay_seconds)
        if not self.is_hung and (data := self.h2.data_to_send()):
            asyncio.get_running_loop().call_at(self._arrives_at, self.stream.data_received, data)

    def respond(self, stream: int) -> None:
        self.begin(stream)
        self.finish(stream)

    def begin(self, stream: int) -> None:
        """Send one message, and leave the stream open."""
        self.h2.send_headers(stream, GRPC)
        self.h2.send_data(stream, RESPONSE)

    def finish(self, stream: int, code: int = 0) -> None:
        status = [("grpc-status", str(code)), ("grpc-message", "the reason")]
        self.h2.send_headers(stream, status, end_stream=True)
        self.flush()

    def get_extra_info(self, name: str) -> None:
        return None

    def is_closing(self) -> bool:
        return self.is_closed

    def abort(self) -> None:
        self.is_closed = True


def with_client(action: Callable[[AsyncClient], Awaitable[Any]]) -> Any:
    async def main() -> object:
        async with AsyncClient(URL) as client:
            return await action(client)

    return virtual(main)()


def after(seconds: float) -> Callable[[Peer, int], object]:
    return lambda peer, stream: asyncio.get_running_loop().call_later(seconds, peer.respond, stream)


def reset(peer: Peer, stream: int, code: int) -> None:
    peer.h2.reset_stream(stream, code)


def go_away(peer: Peer, stream: int, code: int = frames.NO_ERROR) -> None:
    """Claim that the previous stream was the last one to be processed."""
    payload = frames.number(stream - 2) + frames.number(code)
    goaway = frames.frame(frames.GOAWAY, 0, frames.CONNECTION, payload)
    asyncio.get_running_loop().call_soon(peer.stream.data_received, goaway)


def respond_with(*headers: tuple[str, str]) -> Callable[[Peer, int], object]:
    return lambda peer, stream: peer.h2.send_headers(stream, [*headers], end_stream=True)


PROXY_CLAIMS = {
    "REFUSED_STREAM": partial(reset, code=frames.REFUSED_STREAM),
    "INTERNAL_ERROR": partial(reset, code=frames.INTERNAL_ERROR),
    "GOAWAY": go_away,
    "UNAVAILABLE": respond_with(*GRPC, ("grpc-status", "14"), ("grpc-message", "upstream reset")),
    **{status: respond_with((":status", status)) for status in ("501", "502", "503", "504")},
}
