"""How the client uses, checks and replaces its connections, in virtual time."""

import asyncio
from functools import partial

import pytest

from pyetcd.client import AsyncClient, Unavailable, v2
from pyetcd.client.connections import MAX_REQUESTS
from pyetcd.client.endpoints import Ranked
from pyetcd.client.grpc.protocol import UNAVAILABLE
from pyetcd.client.grpc.transport import GATEWAY_SECONDS
from pyetcd.client.transport import FRESH_SECONDS, STALL_SECONDS
from pyetcd.client.v3.lease import Lease, keep_alive
from pyetcd.protocol.renewals import MAX_DELAY_SECONDS
from tests.pyetcd.client.grpc.channels import channels_of
from tests.pyetcd.client.grpc.virtual_server import GRPC, OTHER_URL, URL, Peer, Server, now
from tests.support.polling import until
from tests.support.virtual_time import virtual

HEADER = b'{"header": {"revision": "7"}}'
RENEWED = b'{"result": {"TTL": "60"}}'


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Server:
    monkeypatch.setattr("pyetcd.base.system.real_time.monotonic", now)
    return Server(monkeypatch)


def offer_only_http1(server: Server, body: bytes = HEADER) -> None:
    """Behave like a proxy that forwards HTTP/2 as HTTP/1.1, which has no path for the probe."""
    server.handle_probe = lambda peer, stream: peer.h2.send_headers(
        stream, [(":status", "404")], end_stream=True
    )
    server.gateway_response = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)


def lose_write(peer: Peer, stream: int) -> None:
    """Respond like a member without a quorum."""
    peer.h2.send_headers(stream, GRPC)
    peer.finish(stream, UNAVAILABLE)


@virtual
async def test_busy_writer_sends_no_probes(server: Server) -> None:
    async with AsyncClient(Ranked([URL, OTHER_URL])) as client:
        await client.put("k", "v")
        server.handle_probe = lambda *_: pytest.fail("a probe was sent")
        for _ in range(5):
            await asyncio.sleep(0.9 * FRESH_SECONDS)
            await client.put("k", "v")


@pytest.mark.parametrize("hung_successors", [0, 2])
@virtual
async def test_renewal_leaves_a_hung_member_behind_a_balancer(
    server: Server, hung_successors: int
) -> None:
    async with AsyncClient(URL, timeout_seconds=60) as client:
        await client.count_prefix("k")
        (hung,) = server.peers
        hung.is_hung = True
        server.hangs = lambda _: len(server.peers) <= hung_successors
        first = asyncio.create_task(keep_alive(client._gateway, 1, URL))
        await asyncio.sleep(STALL_SECONDS + 0.1)
        async with asyncio.timeout((hung_successors + 1) * STALL_SECONDS):
            await keep_alive(client._gateway, 1, URL)
        # The first attempt still counts if its member wakes up.
        hung.is_hung = False
        hung.flush()
        await first
        assert server.open_peers == server.peers[-1:]


@virtual
async def test_renewal_leaves_a_hung_gateway_behind_a_balancer(server: Server) -> None:
    offer_only_http1(server)
    async with AsyncClient(URL, timeout_seconds=60) as client:
        await asyncio.gather(*(client.count_prefix("k") for _ in range(10)))
        offer_only_http1(server, RENEWED)
        hung = [*server.gateways]
        for gateway in hung:
            gateway.is_hung = True
        first = asyncio.create_task(keep_alive(client._gateway, 1, URL))
        await asyncio.sleep(STALL_SECONDS + 0.1)
        assert await asyncio.wait_for(keep_alive(client._gateway, 1, URL), 0.1) == 60
        # The first attempt still counts if its member wakes up.
        (waiting,) = (gateway for gateway in hung if not gateway.is_closed)
        waiting.respond()
        assert await first == 60


@virtual
async def test_connection_is_replaced_if_its_member_is_unavailable(server: Server) -> None:
    async with AsyncClient(URL) as client:
        await client.put("k", "v")
        await asyncio.sleep(STALL_SECONDS + 0.1)
        server.handle = lose_write
        with pytest.raises(Unavailable):
            await client.put("k", "v")
        await until(lambda: server.peers[0].is_closed)
        server.handle = Peer.respond
        await client.put("k", "v")
        assert [len(peer.headers) for peer in server.peers] == [2, 1]


@virtual
async def test_gateway_connection_is_replaced_if_its_member_is_unavailable(server: Server) -> None:
    offer_only_http1(server)
    async with AsyncClient(URL) as client:
        await client.put("k", "v")
        body = b'{"code": 14, "message": "etcdserver: request timed out"}'
        offer_only_http1(server, body)
        server.gateway_response = server.gateway_response.replace(b"200 OK", b"503 Unavailable")
        with pytest.raises(Unavailable, match="timed out"):
            await client.put("k", "v")
        offer_only_http1(server)
        await client.put("k", "v")
        assert [gateway.is_closed for gateway in server.gateways] == [True, False]


@virtual
async def test_repeated_failures_open_few_connections(server: Server) -> None:
    server.handle = lose_write
    async with AsyncClient(URL) as client:
        ends_at = now() + 3.5 * STALL_SECONDS
        while now() < ends_at:
            with pytest.raises(Unavailable):
                await client.put("k", "v")
            await asyncio.sleep(STALL_SECONDS / 10)
    assert len(server.peers) == 3


async def renew_for(seconds: float, urls: list[str], server: Server, fail) -> None:
    """Keep a lease through a fault, which begins when its renewal is due."""
    async with AsyncClient(Ranked(urls)) as client:
        await client.count_prefix("k")
        await asyncio.sleep(1)
        fail()
        renewals = client._gateway.background.renewals
        with renewals.race(partial(keep_alive, client._gateway, 1)):
            await asyncio.sleep(seconds)


@pytest.mark.parametrize("urls", [[URL], [URL, OTHER_URL]])
@virtual
async def test_renewal_that_a_working_member_delays_causes_no_further_dial(server, urls) -> None:
    def stall_disks(peer: Peer, stream: int) -> None:
        def time_out() -> None:
            if not peer.is_closed and peer.h2.streams[stream].open:
                status = ("grpc-status", "14"), ("grpc-message", "etcdserver: request timed out")
                peer.h2.send_headers(stream, [*GRPC, *status], end_stream=True)
                peer.flush()

        if server.calls[-1] == "Status":
            peer.respond(stream)
        else:
            asyncio.get_running_loop().call_later(3, time_out)

    await renew_for(9, urls, server, lambda: setattr(server, "handle", stall_disks))
    assert [peer.url for peer in server.peers] == urls


@pytest.mark.parametrize(
    ("urls", "seconds", "dials"),
    [([URL], 0.3, 1), ([URL, OTHER_URL], 3, 1), ([URL, OTHER_URL], 6, 3)],
)
@virtual
async def test_member_without_a_leader_is_left_at_once_only_if_it_is_the_only_endpoint(
    server: Server, urls: list[str], seconds: float, dials: int
) -> None:
    def lose_leader(peer: Peer, stream: int) -> None:
        if b"hasleader" in peer.headers[stream]:
            lose_write(peer, stream)

    await renew_for(seconds, urls, server, lambda: setattr(server, "handle", lose_leader))
    assert len(server.peers) == 1 + dials


@virtual
async def test_renewal_backs_off_from_hung_members_if_there_are_several(server: Server) -> None:
    def hang() -> None:
        server.peers[0].is_hung, server.hangs = True, lambda _: True

    await renew_for(11, [URL, OTHER_URL], server, hang)
    assert len(server.peers) == 1 + 6


@pytest.mark.parametrize("outage_seconds", [2.1, 3.9])
@pytest.mark.parametrize("fault", ["hung", "no leader"])
@virtual
async def test_one_good_second_behind_a_balancer_is_enough_to_renew(
    server: Server, fault: str, outage_seconds: float
) -> None:
    broken: list[Peer] = []

    def handle(peer: Peer, stream: int) -> None:
        if peer not in broken:
            peer.respond(stream)
        elif b"hasleader" in peer.headers[stream]:
            lose_write(peer, stream)

    def hangs(peer: Peer) -> bool:
        broken.append(peer)
        return fault == "hung"

    async with AsyncClient(URL) as client:
        await client.count_prefix("k")
        server.handle, server.hangs = handle, hangs
        server.peers[0].is_hung = hangs(server.peers[0])
        with client._gateway.background.renewals.race(
            partial(keep_alive, client._gateway, 1)
        ) as race:
            await asyncio.sleep(outage_seconds)
            assert not race.winner.done()
            assert len(server.peers) <= 2 + outage_seconds / STALL_SECONDS
            server.hangs = lambda _: False
            await asyncio.wait_for(race.winner, 1)


@virtual
async def test_dials_back_off_until_a_call_has_succeeded(server: Server) -> None:
    async with AsyncClient(URL) as client:
        for _ in range(2):
            server.handle, before = lose_write, len(server.peers)
            for _ in range(12):
                await asyncio.sleep(0.3)
                with pytest.raises(Unavailable):
                    await client.put("k", "v")
            assert len(server.peers) - before == 3
            server.handle = Peer.respond
            await client.put("k", "v")


@virtual
async def test_client_without_watches_sends_nothing(server: Server) -> None:
    async with AsyncClient(URL) as client:
        await client.count_prefix("k")
        (peer,) = server.peers
        peer.events.clear()
        await asyncio.sleep(600)
        # An earlier call may have left a timer.
        channels_of(client)[0].expire(now())
        assert (peer.events, server.peers) == ([], [peer])


@virtual
async def test_gateway_is_used_with_few_connections_until_grpc_works_again(server: Server) -> None:
    offer_only_http1(server)
    async with AsyncClient(URL) as client:
        await asyncio.gather(*(client.put("k", "v") for _ in range(2 * MAX_REQUESTS)))
        assert (len(server.peers), len(server.gateways)) == (1, MAX_REQUESTS)
        server.handle_probe = Peer.respond
        await asyncio.sleep(GATEWAY_SECONDS - 1)
        await client.put("k", "v")
        assert (client._gateway.is_multiplexed, server.calls) == (False, [])
        await asyncio.sleep(2)
        await client.put("k", "v")
        assert (client._gateway.is_multiplexed, server.calls) == (True, ["Put"])


@virtual
async def test_cancelled_call_does_not_undo_the_fallback(server: Server) -> None:
    offer_only_http1(server)
    async with AsyncClient(URL) as client:
        await client.count_prefix("k")
        server.gateways[0].is_hung = True
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.count_prefix("k"), 0.1)
        assert not client._gateway.is_multiplexed


@virtual
async def test_v2_client_opens_few_connections(server: Server) -> None:
    offer_only_http1(server, b'{"action": "set", "node": {"key": "/k", "value": "v"}}')
    async with v2.Client(URL) as client:
        await asyncio.gather(*(client.set("/k", "v") for _ in range(2 * MAX_REQUESTS)))
    assert len(server.gateways) == MAX_REQUESTS


@virtual
async def test_queue_for_the_gateway_of_a_hung_member_fails_at_once(server: Server) -> None:
    server.hangs = lambda _: True
    async with AsyncClient(f"{URL}/path", timeout_seconds=5) as client:
        began_at = now()
        puts = (client.put("k", "v") for _ in range(4 * MAX_REQUESTS))
        errors = await asyncio.gather(*puts, return_exceptions=True)
        assert now() - began_at < 2 * 5 + 0.1
    assert sum(error.maybe_done for error in errors) <= 2 * MAX_REQUESTS


@virtual
async def test_balancer_without_members_does_not_cause_a_fallback(server: Server) -> None:
    def close(peer: Peer, _: int) -> None:
        server.handle_probe, peer.is_hung = Peer.respond, True
        peer.stream.eof_received()

    async with AsyncClient(URL) as client:
        server.handle_probe = close
        with pytest.raises(Unavailable, match="closed the connection") as caught:
            await client.put("k", "v")
        assert not caught.value.maybe_done
        # A member comes back just after the attempt with gRPC.
        offer_only_http1(server)
        server.handle_probe = close
        await client.put("k", "v")
        assert (client._gateway.is_multiplexed, server.calls) == (True, ["Put"])


@virtual
async def test_only_background_renewals_may_be_delayed_and_that_causes_no_check(server) -> None:
    def delay(peer: Peer, stream: int) -> None:
        asyncio.get_running_loop().call_later(MAX_DELAY_SECONDS, peer.respond, stream)

    async with AsyncClient(Ranked([URL, OTHER_URL])) as client:
        await keep_alive(client._gateway, 1)
        lease = Lease(client._gateway, 10)
        await lease.grant()
        server.handle = delay
        await lease.renew()
    assert server.calls == ["LeaseKeepAlive", "LeaseGrant", "LeaseKeepAlive"]
    (peer,) = server.peers
    marks = [headers.get(b"pyetcd-background") for headers in peer.headers.values()]
    assert marks == [None, None, b"true"]


@virtual
async def test_client_without_a_timeout_waits_for_a_slow_connection(server: Server) -> None:
    server.connect_seconds = 10
    async with AsyncClient(URL, timeout_seconds=0) as client:
        await client.put("k", "v")
    assert server.calls == ["Put"]
