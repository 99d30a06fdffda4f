"""How watches share a stream and check it, in virtual time."""

import asyncio
from contextlib import AsyncExitStack
from unittest.mock import AsyncMock

import pytest

from pyetcd.client import AsyncClient, Refused
from pyetcd.client.endpoints import Ranked
from pyetcd.client.transport import CHECK_SECONDS
from pyetcd.client.v3.watch_connection import Disconnected, WatchConnection
from pyetcd.protocol.messages.kv import Event, KeyValue
from pyetcd.protocol.messages.message import PREFIX_BYTES, prefixed
from pyetcd.protocol.messages.rpc import ResponseHeader, WatchRequest, WatchResponse
from tests.pyetcd.client.grpc.virtual_server import GRPC, OTHER_URL, URL, Peer, Server, now
from tests.support.polling import until
from tests.support.virtual_time import virtual


class WatchServer(Server):
    """Serves watches at revision 7, and responds to all other calls with an empty result."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(monkeypatch)
        monkeypatch.setattr("pyetcd.base.system.real_time.monotonic", now)
        self.handle, self.handle_data = self._begin, self._receive
        # The key of each watch, by stream and ID
        self.streams: dict[tuple[Peer, int], dict[int, bytes]] = {}
        # The streams that a balancer has sent to a member that now hangs
        self.hung: set[tuple[Peer, int]] = set()
        self.requests = 0
        self.expired_token = b"none"
        self.token_rejections = 0

    def change(self, key: bytes) -> None:
        event = Event(kv=KeyValue(key, mod_revision=8))
        for stream, watches in self.streams.items():
            for watch_id in (number for number in watches if watches[number] == key):
                self._send(stream, WatchResponse(watch_id=watch_id, events=[event]))

    def _begin(self, peer: Peer, stream: int) -> None:
        if self.calls[-1] == "Watch":
            self.streams[peer, stream] = {}
            peer.h2.send_headers(stream, GRPC)
        else:
            peer.respond(stream)

    def _receive(self, peer: Peer, stream: int, data: bytes) -> None:
        if (watches := self.streams.get((peer, stream))) is None:
            return
        self.requests += 1
        request = WatchRequest.decode(data[PREFIX_BYTES:])
        if request.progress_request is not None:
            return  # As while a watch waits for a future revision
        if (create := request.create_request) is None:
            del watches[request.cancel_request.watch_id]
        elif self.expired_token in peer.headers[stream].values():
            self.token_rejections += 1
            reason = "etcdserver: invalid auth token"
            refusal = WatchResponse(None, -1, created=True, canceled=True, cancel_reason=reason)
            self._send((peer, stream), refusal)
        elif create.watch_id in watches or create.key == b"secret":
            refusal = WatchResponse(None, -1, created=True, canceled=True, cancel_reason="no")
            self._send((peer, stream), refusal)
        else:
            watches[create.watch_id] = create.key
            self._send((peer, stream), WatchResponse(watch_id=create.watch_id, created=True))

    def _send(self, stream: tuple[Peer, int], response: WatchResponse) -> None:
        response.header = ResponseHeader(revision=7)
        if stream not in self.hung and not stream[0].is_closed:
            stream[0].h2.send_data(stream[1], prefixed(response.encode()))
            stream[0].flush()


def close(peer: Peer, _: int = 0) -> None:
    peer.is_hung = peer.is_closed = True
    peer.stream.eof_received()


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> WatchServer:
    return WatchServer(monkeypatch)


@virtual
async def test_watches_share_a_stream_and_a_rejection_ends_only_its_own(server: WatchServer):
    async with AsyncClient(URL) as client, AsyncExitStack() as stack:
        opening = (stack.enter_async_context(client.watch(key)) for key in ("a", "secret", "b"))
        first, rejected, last = await asyncio.gather(*opening, return_exceptions=True)
        assert isinstance(rejected, Refused)
        async with client.watch("brief"):
            pass
        server.change(b"b")
        server.change(b"a")
        assert [(await anext(watch)).kv.key for watch in (first, last)] == ["a", "b"]
        assert [[*watches.values()] for watches in server.streams.values()] == [[b"a", b"b"]]


@virtual
async def test_idle_stream_is_checked_rarely_and_kept(server: WatchServer, caplog):
    async with AsyncClient(URL) as client:
        mappings = [await client.mapping(prefix) for prefix in "abc"]
        for _ in range(45):
            await asyncio.sleep(CHECK_SECONDS / 10)
            assert [mapping.stale_seconds for mapping in mappings] == [0] * 3
    assert (len(server.streams), server.requests, caplog.text) == (1, 3 + 4, "")


@pytest.mark.parametrize("balancer", ["gRPC", "TCP"])
@virtual
async def test_mapping_reports_and_leaves_a_hung_member_although_other_calls_work(
    server: WatchServer, caplog: pytest.LogCaptureFixture, balancer: str
):
    async with AsyncClient(URL) as client:
        mapping = await client.mapping("k")
        for _ in range(2):
            await asyncio.sleep(1)
            await until(lambda: not mapping.stale_seconds)
            server.hung = {*server.streams}
            server.peers[-1].is_hung = balancer == "TCP"
            staleness = []
            for _ in range(int(2 * CHECK_SECONDS) + 1):
                await asyncio.sleep(1)
                staleness.append(mapping.stale_seconds)
                if balancer == "gRPC":
                    await client.get("other")
            assert CHECK_SECONDS < max(staleness) <= 2 * CHECK_SECONDS + 0.2
        server.change(b"k")
        await until(lambda: "k" in mapping)
        assert mapping.stale_seconds == 0
    assert caplog.text.count(f"{URL} stopped responding, so its watches reconnect") == 2


@virtual
async def test_new_watch_fails_over_from_a_hung_stream_within_its_timeout(server: WatchServer):
    client = AsyncClient(Ranked([URL, OTHER_URL]), timeout_seconds=1)
    async with client, client.watch("a"):
        server.peers[0].is_hung = True
        async with asyncio.timeout(1.1), client.watch("b"):
            assert [peer.url for peer, _ in server.streams] == [URL, OTHER_URL]


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_watches_reconnect_with_few_attempts(server: WatchServer, caplog):
    async with AsyncClient(URL) as client, AsyncExitStack() as stack:
        watches = [await stack.enter_async_context(client.watch("k")) for _ in range(20)]
        server.handle_probe = close
        close(server.peers[0])
        await asyncio.sleep(10)
        server.peers.clear()
        await asyncio.sleep(10)
        assert 0 < len(server.peers) < len(watches)
        server.handle_probe = Peer.respond
        await until(lambda: [*map(len, server.streams.values())] == [len(watches)] * 2)
        server.change(b"k")
        assert [(await anext(watch)).kv.mod_revision for watch in watches] == [8] * len(watches)
    assert caplog.text.count("waiting for a member to respond") == 1


@virtual
async def test_watch_that_is_given_up_before_its_confirmation_is_cancelled(server: WatchServer):
    async with AsyncClient(URL) as client, client.watch("a"):
        server.delay_seconds = 0.2
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1), client.watch("b"):
                pass
        await asyncio.sleep(1)
        assert [[*watches.values()] for watches in server.streams.values()] == [[b"a"]]


@virtual
async def test_watch_after_a_new_login_gets_a_stream_with_the_new_token(server: WatchServer):
    async with AsyncClient(URL) as client, AsyncExitStack() as stack:
        for token in ("old", "new", "new"):
            client._endpoints.authorization = token
            await stack.enter_async_context(client.watch("k"))
        tokens = [peer.headers[stream].values() for peer, stream in server.streams]
        assert [(b"old" in sent, b"new" in sent) for sent in tokens] == [
            (True, False),
            (False, True),
        ]


@virtual
async def test_stream_is_replaced_once_for_each_token_that_expires(server: WatchServer, caplog):
    async def log_in(old_token: str) -> None:
        client._endpoints.authorization = f"{old_token}+"

    client = AsyncClient(URL)
    client._endpoints.authorization, client._gateway.log_in = "token", log_in
    async with client, client.watch("k"):
        for expiries in range(3):
            await asyncio.sleep(4 * CHECK_SECONDS)
            assert (server.token_rejections, len(server.streams)) == (expiries, 1 + expiries)
            server.expired_token = client._gateway.token.encode()
    assert caplog.text == ""


@virtual
async def test_stream_is_kept_if_the_password_no_longer_works(server: WatchServer):
    client, log_in = AsyncClient(URL), AsyncMock(side_effect=Refused(400, "authentication failed"))
    client._endpoints.authorization, client._gateway.log_in = "token", log_in
    async with client, client.watch("k") as events:
        server.expired_token = b"token"
        await asyncio.sleep(4 * CHECK_SECONDS)
        server.change(b"k")
        assert ((await anext(events)).kv.key, log_in.await_count) == ("k", 1)


@pytest.mark.parametrize("fail", [close, lambda *_: None], ids=["closes", "hangs"])
@virtual
async def test_each_outage_gets_the_whole_time_to_reconnect(server: WatchServer, fail):
    async with AsyncClient(URL, timeout_seconds=0) as client:
        watch = WatchConnection(client._gateway, (b"k", b""), reconnect_seconds=10)
        await watch.open()
        waiting = asyncio.create_task(watch.next())
        for seconds in (5, 5, 5, 10.1):
            await asyncio.sleep(12)
            assert not waiting.done()
            server.handle_probe = fail
            close([*server.streams][-1][0])
            await asyncio.sleep(seconds)
            server.handle_probe = Peer.respond
        assert type(waiting.exception()) is Disconnected
