"""How the client uses, checks and replaces its connection to a real member."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from pyetcd.client import AsyncClient, Unavailable, connections, outage, v2
from pyetcd.client.endpoints import Endpoints, Ranked
from pyetcd.client.exchange import BlockingTransport, complete
from pyetcd.client.grpc import blocking, channel, in_loop, link, transport
from pyetcd.client.grpc.methods import COMMON, PROBE
from pyetcd.client.grpc.protocol import STREAM_WINDOW
from pyetcd.client.messages import fields_of
from pyetcd.client.v3 import kv
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.protocol.framing import frames
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import RangeResponse, ResponseHeader
from pyetcd.testing import Server
from tests.pyetcd.client.grpc.balancer import Balancer
from tests.pyetcd.client.grpc.channels import channels_of, shorten_wait_for_sign_of_life
from tests.support.polling import until

pytestmark = pytest.mark.asyncio

PING = frames.frame(frames.PING, 0, frames.CONNECTION, bytes(8))


@pytest_asyncio.fixture
async def balancer(etcd: Server) -> AsyncIterator[Balancer]:
    async with Balancer(etcd.url) as running:
        yield running


@pytest.fixture
def hurried(monkeypatch: pytest.MonkeyPatch) -> None:
    """Notice hung connections at once. A healthy one may then be replaced too."""
    for module in (channel, link, connections):
        monkeypatch.setattr(module, "STALL_SECONDS", 0.02)


async def test_one_connection_carries_everything(balancer: Balancer, monkeypatch) -> None:
    monkeypatch.setattr(link, "STALL_SECONDS", 60)
    monkeypatch.setattr(channel, "STALL_SECONDS", 60)
    async with AsyncClient(balancer.url) as client, AsyncExitStack() as stack:
        watches = await asyncio.gather(
            *(stack.enter_async_context(client.watch("k")) for _ in range(30))
        )
        async with client.lock("l") as lock:
            await client.put("k", "v")
            assert await client.lease_renew(lock.lease) == 10
        assert await asyncio.gather(*(client.get_value("k") for _ in range(200))) == [b"v"] * 200
        assert [(await anext(watch)).kv.value for watch in watches] == [b"v"] * 30
        await stack.aclose()
        await until(lambda: not channels_of(client)[0].connection.calls)
    assert len(balancer.sent) == 1


@pytest.mark.slow
async def test_slow_watcher_buffers_little_and_misses_nothing(etcd: Server) -> None:
    async with (
        AsyncClient(etcd.url) as client,
        client.watch("k") as slow,
        client.watch("k") as fast,
    ):
        for number in range(40):
            await client.put("k", b"%100000d" % number)
            assert int((await anext(fast)).kv.value) == number
        calls = channels_of(client)[0].calls
        buffered = sum(len(data) for call in calls for data in [*call.messages][1:])
        assert 0 < buffered <= STREAM_WINDOW
        assert [int((await anext(slow)).kv.value) for _ in range(40)] == [*range(40)]


async def test_other_tasks_run_while_a_large_list_is_decoded() -> None:
    response = RangeResponse(
        ResponseHeader(revision=7),
        [KeyValue(b"%d" % n, value=bytes(9999)) for n in range(50)],
        True,
    )
    decoding = asyncio.create_task(fields_of(RangeResponse, response.encode()))
    turns = 0
    while not decoding.done():
        await asyncio.sleep(0)
        turns += 1
    assert decoding.result() == response.to_dict()
    assert turns > 5


async def test_list_that_is_converted_in_steps_is_complete(etcd: Server, monkeypatch) -> None:
    monkeypatch.setattr(kv, "DEFAULT_PAGE_SIZE", 2)
    async with AsyncClient(etcd.url) as client:
        await asyncio.gather(*(client.put(key, "") for key in "abcde"))
        assert [found.key for found in (await client.get_prefix("")).kvs] == [*"abcde"]


async def test_write_fails_over_from_a_member_that_hung_after_its_last_response(
    etcd: Server, balancer: Balancer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(in_loop, "FRESH_SECONDS", 0)
    async with AsyncClient(Ranked([balancer.url, etcd.url])) as client:
        await client.put("k", "1")
        shorten_wait_for_sign_of_life(monkeypatch, balancer.url)
        balancer.hangs = 100
        balancer.hang()
        await client.put("k", "second value")
    assert not any(b"second value" in sent for sent in balancer.sent)
    assert etcd.client.get("k").version == 2


async def test_busy_writer_sends_no_probes(etcd: Server, balancer: Balancer, monkeypatch) -> None:
    monkeypatch.setattr(in_loop, "FRESH_SECONDS", 60)
    probes = []
    monkeypatch.setattr(channel.Channel, "probe", lambda *arguments: probes.append(arguments))
    async with AsyncClient(Ranked([balancer.url, etcd.url])) as client:
        for _ in range(5):
            await client.put("k", "1")
    assert not probes


async def test_write_is_not_sent_again_when_its_connection_breaks(
    balancer: Balancer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(in_loop, "_LAST_FRESH_SECONDS", 60)
    async with AsyncClient(balancer.url) as client:
        await client.get("k")
        balancer.hang()
        write = asyncio.create_task(client.put("k", "only once"))
        await until(lambda: b"only once" in balancer.sent[0])
        await balancer.reset()
        with pytest.raises(Unavailable) as caught:
            await write
        assert caught.value.maybe_done
        assert await client.get("k") is None


async def test_write_is_not_sent_on_a_connection_that_closed_while_the_loop_was_blocked(
    etcd: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(in_loop, "_LAST_FRESH_SECONDS", 60)
    async with AsyncClient(etcd.url) as client:
        await client.put("k", "1")
        etcd.kill()
        etcd.start()
        await client.put("k", "2")


@pytest.mark.parametrize("is_http1", [False, True])
async def test_renewal_leaves_a_hung_member_behind_a_balancer(
    etcd: Server, hurried: None, is_http1: bool
) -> None:
    async with (
        Balancer(etcd.url, is_http1=is_http1) as balancer,
        AsyncClient(balancer.url) as client,
    ):
        lease = await client.lease_grant(60)
        await asyncio.gather(*(client.get("k") for _ in range(10)))
        balancer.hang()
        balancer.hangs = 0 if is_http1 else 2

        def renew() -> asyncio.Task[object]:
            request = {"ID": str(lease)}
            return asyncio.create_task(
                client._gateway.call(
                    "lease/keepalive", request, idempotent=True, endpoint=balancer.url
                )
            )

        first = renew()
        await asyncio.sleep(0.03)
        assert (await renew())["result"]["TTL"] == "60"
        # The first attempt still counts if its member wakes up.
        balancer.resume()
        assert (await first)["result"]["TTL"] == "60"
        if not is_http1:
            await until(lambda: len(channels_of(client)) == 1)


@pytest.mark.parametrize("is_http1", [False, True])
async def test_connection_is_replaced_if_its_member_is_unavailable(
    etcd: Server, is_http1: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Balancer(etcd.url, is_http1=is_http1) as proxy, AsyncClient(proxy.url) as client:
        await client.put("k", "v")
        monkeypatch.setattr(link, "STALL_SECONDS", 0)
        before = len(proxy.sent)
        etcd.disturb_next_write("lost")
        with pytest.raises(Unavailable, match="timed out"):
            await client.put("k", "v")
        if not is_http1:
            (old,) = channels_of(client)
            await until(lambda: old not in channels_of(client))
        await client.put("k", "next value")
        assert len(proxy.sent) > before
        assert (b"next value" in proxy.sent[-1]) != is_http1


async def test_repeated_failures_open_few_connections(
    etcd: Server, balancer: Balancer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(link, "STALL_SECONDS", 60)
    async with AsyncClient(balancer.url) as client:
        for _ in range(5):
            etcd.disturb_next_write("lost")
            with pytest.raises(Unavailable, match="timed out"):
                await client.put("k", "v")
    assert len(balancer.sent) == 1


async def test_connection_is_replaced_if_an_urgent_call_stalls_on_a_responsive_member(
    etcd: Server, balancer: Balancer, hurried: None
) -> None:
    async with AsyncClient(balancer.url) as client:
        await client.get("k")
        etcd.disturb_next_write("late", delay_seconds=60)
        put = client._gateway.call("kv/put", {"key": "aw=="}, endpoint=balancer.url)
        stalled = asyncio.create_task(put)
        await until(lambda: len(channels_of(client)) == 2)
        assert not stalled.done()
        stalled.cancel()
        await until(lambda: len(channels_of(client)) == 1)


@pytest.mark.slow
async def test_watch_leaves_a_hung_member_behind_a_balancer(
    etcd: Server, balancer: Balancer, monkeypatch: pytest.MonkeyPatch, caplog
) -> None:
    monkeypatch.setattr(channel, "CHECK_SECONDS", 0.2)
    async with AsyncClient(balancer.url) as client, client.watch("k", wait_seconds=10) as events:
        for value in (b"1", b"2"):
            balancer.hang()
            etcd.client.put("k", value)
            assert (await anext(events)).kv.value == value
        assert len(channels_of(client)) == 1
    assert f"{balancer.url} stopped responding, so its watches reconnect" in caplog.text


async def test_idle_watch_alternates_pings_with_probes_and_stays_connected(
    balancer: Balancer,
) -> None:
    async with AsyncClient(balancer.url) as client, client.watch("k"):
        (idle,) = channels_of(client)
        pings = []
        for _ in range(4):
            heard_at = idle.heard_at
            idle.expire(heard_at + channel.CHECK_SECONDS)
            await until(lambda: idle.heard_at != heard_at and len(idle.calls) == 1)  # noqa: B023
            pings.append(balancer.sent[0].count(PING))
        assert (pings, len(balancer.sent)) == ([1, 1, 2, 2], 1)


async def test_client_without_watches_sends_nothing(balancer: Balancer) -> None:
    async with AsyncClient(balancer.url) as client:
        await client.get("k")
        (idle,) = channels_of(client)
        assert idle.expire(idle.heard_at + 3600) == float("inf")
        assert not idle.connection.awaits_pong
        assert not idle.calls


async def test_gateway_is_used_with_few_connections_until_grpc_works_again(
    etcd: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connections, "MAX_REQUESTS", 4)
    async with Balancer(etcd.url, is_http1=True) as proxy, AsyncClient(proxy.url) as client:
        await asyncio.gather(*(client.put("k", "v") for _ in range(30)))
        assert (etcd.client.get("k").version, len(proxy.sent)) == (30, 1 + 4)
        assert not client._gateway.is_multiplexed
        proxy.is_http1 = False
        now = transport.time.monotonic
        monkeypatch.setattr(transport.time, "monotonic", lambda: now() + transport.GATEWAY_SECONDS)
        await client.get("k")
        assert proxy.sent[-1].startswith(frames.PREFACE)
        assert client._gateway.is_multiplexed


async def test_cancelled_call_does_not_undo_the_fallback(etcd: Server) -> None:
    async with Balancer(etcd.url, is_http1=True) as proxy, AsyncClient(proxy.url) as client:
        await client.get("k")
        proxy.hang()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.get("k"), 0.01)
        assert not client._gateway.is_multiplexed


@pytest.mark.parametrize("fault", ["restart", "hang"])
async def test_pyetcdctl_checks_an_idle_connection_before_a_write(
    etcd: Server, balancer: Balancer, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    monkeypatch.setattr(blocking, "FRESH_SECONDS", 0 if fault == "hang" else 60)
    sockets = BlockingTransport(None, connect_seconds=5, total_seconds=0, answer_seconds=5)
    endpoints = Endpoints(balancer.url, transport=sockets)

    def put(timeout_seconds: float) -> None:
        request = {"key": "aw=="}
        complete(GatewayClient(endpoints).call("kv/put", request, timeout_seconds=timeout_seconds))

    await asyncio.to_thread(put, 5)
    if fault == "hang":
        balancer.hang()
        # Only the probe of the hung connection is short of time.
        take_idle = blocking.BlockingGrpc._take_idle
        monkeypatch.setattr(
            blocking.BlockingGrpc,
            "_take_idle",
            lambda grpc, address, limit: limit.restart(0.02) or take_idle(grpc, address, limit),
        )
    else:
        await balancer.reset()
        await asyncio.sleep(0.01)
    await asyncio.to_thread(put, 5)
    sockets.abort()
    assert (etcd.client.get("k").version, len(balancer.sent)) == (2, 2)


async def test_method_that_grpc_lacks_goes_to_the_gateway(etcd: Server, monkeypatch) -> None:
    monkeypatch.setitem(COMMON, "/v3/kv/put", COMMON["/v3/kv/put"]._replace(path=b"/a/b"))
    async with AsyncClient(etcd.url) as client:
        assert await client.put("k", "v") == (await client.get("k")).mod_revision
        assert client._gateway.is_multiplexed


async def test_v2_client_opens_few_connections(balancer: Balancer, monkeypatch) -> None:
    monkeypatch.setattr(connections, "MAX_REQUESTS", 4)
    async with v2.Client(balancer.url) as client:
        await asyncio.gather(*(client.set("/k", "v") for _ in range(30)))
    assert len(balancer.sent) == 4


async def test_queue_for_the_gateway_of_a_hung_member_fails_at_once(
    balancer: Balancer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connections, "MAX_REQUESTS", 1)
    balancer.hangs = 100
    async with AsyncClient(f"{balancer.url}/path", timeout_seconds=0.05) as client:
        puts = (client.put("k", "v") for _ in range(50))
        errors = await asyncio.gather(*puts, return_exceptions=True)
    assert sum(error.maybe_done for error in errors) <= 2


async def test_balancer_without_members_does_not_cause_a_fallback(balancer: Balancer) -> None:
    async with AsyncClient(balancer.url) as client:
        balancer.closes = 2
        with pytest.raises(Unavailable, match="closed the connection") as caught:
            await client.put("k", "v")
        assert not caught.value.maybe_done
        # A member comes back just after the attempt with gRPC.
        balancer.closes = 1
        await client.put("k", "v")
        assert PROBE in balancer.sent[-1]
        assert client._gateway.is_multiplexed


async def test_watches_reconnect_with_few_attempts(
    etcd: Server, balancer: Balancer, monkeypatch: pytest.MonkeyPatch, caplog
) -> None:
    monkeypatch.setattr(outage, "_FIRST_SECONDS", 0.002)
    async with AsyncClient(balancer.url) as client, AsyncExitStack() as stack:
        watches = [await stack.enter_async_context(client.watch("k")) for _ in range(50)]
        balancer.closes = 12
        await balancer.reset()
        etcd.client.put("k", "v")
        assert [(await anext(watch)).kv.value for watch in watches] == [b"v"] * 50
    assert caplog.text.count("waiting for a member to respond") == 1


async def test_tls_context_still_works_for_http1(etcd_factory: Callable[..., Server]) -> None:
    etcd = etcd_factory(tls=True)
    tls = ssl.create_default_context(cafile=etcd.ca_file)
    async with AsyncClient(etcd.url, tls=tls) as client:
        await client.put("k", "v")
        assert (
            channels_of(client)[0]
            ._stream._transport.get_extra_info("ssl_object")
            .selected_alpn_protocol()
            == "h2"
        )
    _, writer = await asyncio.open_connection(etcd.host, etcd.port, ssl=tls)
    assert writer.get_extra_info("ssl_object").selected_alpn_protocol() is None
    writer.transport.abort()
