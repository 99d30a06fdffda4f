"""Wherever a connection fails, a write arrives at most once, and is in doubt exactly if it has."""

import asyncio
import errno
import ssl
from contextlib import suppress
from functools import partial
from itertools import product

import pytest
from h2 import events

from pyetcd.client import AsyncClient, Refused, Unavailable
from pyetcd.client.async_stream import AsyncStream
from pyetcd.client.errors import Closed
from pyetcd.client.v3.lease import keep_alive
from pyetcd.protocol.framing import frames
from pyetcd.protocol.messages.history import RevertRequest
from pyetcd.protocol.messages.rpc import PutRequest, PutResponse, RangeRequest, RangeResponse
from tests.pyetcd.client.grpc.virtual_server import (
    GRPC,
    OTHER_URL,
    PROXY_CLAIMS,
    URL,
    Gateway,
    Peer,
    Server,
    go_away,
    reset,
    respond_with,
)
from tests.support.virtual_time import virtual

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"
ENDPOINTS = [URL], [URL, OTHER_URL]
# All of RFC 9113, and two unknown ones, of which the second ends in the byte of REFUSED_STREAM
ERROR_CODES = [*range(14), 14, 0x107]


def errors() -> list[OSError]:
    numbers = errno.ECONNRESET, errno.ECONNREFUSED, errno.EPIPE, errno.ETIMEDOUT, errno.EHOSTUNREACH
    alerts = "[SSL: TLSV1_ALERT_INTERNAL_ERROR]", "[SSL: CERTIFICATE_VERIFY_FAILED]"
    return [*(OSError(number, "") for number in numbers), *map(ssl.SSLError, alerts)]


def breakdowns() -> list:
    return ["silence", "end", "garbage", *errors()]


def break_down(stream: AsyncStream, how) -> None:
    later = asyncio.get_running_loop().call_later
    if how == "garbage":
        later(0.01, stream.data_received, b"\xff" * 20 + b"\n")
    elif how != "silence":
        later(0.01, stream.connection_lost, None if how == "end" else how)


class Cluster(Server):
    """Counts the requests that arrive in full, over either protocol."""

    def __init__(self, monkeypatch) -> None:
        super().__init__(monkeypatch)
        self.bodies = 0
        # By step, what the next HTTP/1.1 request gets before its connection breaks down, and how
        self.faults = {}
        self.connect_error = None
        # What the last failed write has raised
        self.error = None
        monkeypatch.setattr(Gateway, "write", lambda stream, data: self._receive(stream, data))

    @property
    def arrivals(self) -> int:
        return self.bodies + sum(
            isinstance(event, events.StreamEnded) and event.stream_id in peer.headers
            for peer in self.peers
            for event in peer.events
        )

    async def open_stream(self, *arguments):
        if self.connect_error is not None:
            raise self.connect_error
        return await super().open_stream(*arguments)

    def _receive(self, stream: Gateway, data: bytes) -> None:
        step = (
            "check"
            if data.startswith(b"POST /v3/kv/range ") and b"count_only" in data
            else "body"
            if data.endswith(b"}")
            else "head"
        )
        self.bodies += step == "body"
        normal = b"HTTP/1.1 100 Continue\r\n\r\n" if step == "head" else OK
        response, how = self.faults.pop(step, (normal, "silence"))
        if step == "check":  # Each attempt to connect makes one.
            self.faults[step] = response, how
        if response:
            stream.data_received(response)
        break_down(stream, how)

    async def put(self, gateway, value=b"") -> tuple[str, int]:
        """Return what the client reports, and how often the write has arrived after a while."""
        outcome, before = "done", self.arrivals
        try:
            await gateway.call(PutRequest(b"k", value), PutResponse)
        except Unavailable as error:
            self.error = error
            outcome = "in doubt" if error.maybe_done else "failed"
        except Refused:
            outcome = "refused"
        await asyncio.sleep(20)
        return outcome, self.arrivals - before


@pytest.fixture(params=["asyncio", "blocking"])
def kind(request) -> str:
    return request.param


def grpc_faults() -> dict:
    def breaking(how):
        def handle(peer: Peer, _stream: int) -> None:
            peer.is_hung = True
            break_down(peer.stream, how)

        return handle

    return {**PROXY_CLAIMS, **{repr(how): breaking(how) for how in breakdowns()}}


@pytest.mark.sampled
@pytest.mark.parametrize("is_reused", [False, True])
@virtual
async def test_grpc_write_that_has_arrived_is_in_doubt_after_any_fault(
    monkeypatch, kind, is_reused
):
    for urls, (name, fault) in product(ENDPOINTS, grpc_faults().items()):
        async with (cluster := Cluster(monkeypatch)).connect(kind, *urls) as gateway:
            if is_reused:
                await gateway.call(RangeRequest(b"k"), RangeResponse)
            cluster.handle = fault
            assert await cluster.put(gateway) == ("in doubt", 1), (urls, name)


@pytest.mark.sampled
@virtual
async def test_write_that_has_arrived_is_in_doubt_after_any_http2_error_code(monkeypatch):
    for kind, code in product(["asyncio", "blocking"], ERROR_CODES):
        for fault in (reset, go_away):
            async with (cluster := Cluster(monkeypatch)).connect(kind, URL, OTHER_URL) as gateway:
                cluster.handle = partial(fault, code=code)
                assert await cluster.put(gateway) == ("in doubt", 1), (kind, fault, code)


@pytest.mark.sampled
@virtual
async def test_only_refused_stream_declines_a_call(monkeypatch):
    for code in ERROR_CODES:
        async with (cluster := Cluster(monkeypatch)).connect("asyncio", URL) as gateway:
            cluster.handle = partial(reset, code=code)
            with pytest.raises(Unavailable):
                await gateway.call(RangeRequest(b"k"), RangeResponse)
            assert cluster.arrivals == (5 if code == frames.REFUSED_STREAM else 1), code


@pytest.mark.slow
@virtual
async def test_only_a_method_that_grpc_lacks_is_sent_again_to_the_gateway(monkeypatch, kind):
    # The statuses with which etcd rejects a request, and UNIMPLEMENTED
    expected = dict.fromkeys((3, 5, 7, 8, 9, 11, 16), ("refused", 1)) | {12: ("done", 2)}
    async with (cluster := Cluster(monkeypatch)).connect(kind, URL, OTHER_URL) as gateway:
        for code in range(1, 17):
            cluster.handle = respond_with(*GRPC, ("grpc-status", str(code)))
            assert await cluster.put(gateway) == expected.get(code, ("in doubt", 1)), code


@pytest.mark.sampled
@virtual
async def test_grpc_write_that_has_arrived_only_in_part_has_failed(monkeypatch, kind):
    for name, fault in grpc_faults().items():
        async with (cluster := Cluster(monkeypatch)).connect(kind, URL) as gateway:
            cluster.handle = fault
            # A proxy's response to a request is not examined that closely.
            is_response = name.isdigit() or name == "UNAVAILABLE"
            outcome = await cluster.put(gateway, bytes(frames.DEFAULT_WINDOW))
            assert outcome == ("in doubt" if is_response else "failed", 0), name
            repeats = kind == "asyncio" and not is_response and name != "'silence'"
            assert len(cluster.calls) == (5 if repeats else 1), name


@pytest.mark.sampled
@virtual
async def test_read_is_repeated_at_the_same_endpoint_only_if_it_was_declined(monkeypatch):
    for name, fault in grpc_faults().items():
        async with (cluster := Cluster(monkeypatch)).connect("asyncio", URL) as gateway:
            cluster.handle = fault
            with suppress(Unavailable):
                await gateway.call(RangeRequest(b"k"), RangeResponse)
            assert cluster.arrivals == (5 if name in ("REFUSED_STREAM", "GOAWAY") else 1), name


@pytest.mark.sampled
@pytest.mark.parametrize("path", ["", "/gateway"])
@virtual
async def test_write_without_a_connection_has_failed(monkeypatch, kind, path):
    for error in [*errors(), *([UnicodeError("label too long")] if path else [])]:
        async with (cluster := Cluster(monkeypatch)).connect(kind, URL + path) as gateway:
            cluster.connect_error = error
            assert await cluster.put(gateway) == ("failed", 0), error
            assert not (isinstance(error, ssl.SSLError) and cluster.error.unreachable)
            cluster.connect_error = None
            assert await cluster.put(gateway) == ("done", 1), error


@pytest.mark.sampled
@virtual
async def test_write_has_failed_if_neither_protocol_passes_its_check(monkeypatch, kind):
    for fault in [*product([b""], breakdowns()), (OK.replace(b"200", b"500"), "end")]:
        async with (cluster := Cluster(monkeypatch)).connect(kind, URL) as gateway:
            cluster.handle_probe, cluster.faults["check"] = PROXY_CLAIMS["502"], fault
            assert await cluster.put(gateway) == ("failed", 0), fault


@pytest.mark.sampled
@pytest.mark.parametrize("is_cancelled", [False, True])
@virtual
async def test_write_that_was_given_up_is_not_sent_when_the_member_wakes(
    monkeypatch, kind, is_cancelled
):
    async with (cluster := Cluster(monkeypatch)).connect(kind, URL) as gateway:
        cluster.delay_seconds = 10
        if is_cancelled:
            cluster.delay_seconds = 2
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(cluster.put(gateway), 1)
            await asyncio.sleep(20)
        else:
            assert await cluster.put(gateway) == ("failed", 0)
        assert cluster.calls == []


@pytest.mark.sampled
@pytest.mark.parametrize("is_reused", [False, True])
@pytest.mark.parametrize("path", ["", "/gateway"])
@virtual
async def test_http_write_fails_over_only_before_its_body(monkeypatch, kind, path, is_reused):
    steps = [("head", b""), ("body", b""), ("body", OK[:20]), ("body", OK[:-1])]
    for urls, (step, response), how in product(ENDPOINTS, steps, breakdowns()):
        if response and (how == "garbage" or not path):
            continue
        cluster = Cluster(monkeypatch)
        cluster.handle_probe = respond_with((":status", "404"))
        async with cluster.connect(kind, *(url + path for url in urls)) as gateway:
            if is_reused:
                await gateway.call(RangeRequest(b"k"), RangeResponse)
            cluster.faults[step] = response, how
            expected = "done" if step == "head" else "in doubt"
            assert await cluster.put(gateway) == (expected, 1), (urls, step, response, how)


@pytest.mark.sampled
@pytest.mark.parametrize("alert", ["TLSV13_ALERT_CERTIFICATE_REQUIRED", "TLSV1_ALERT_UNKNOWN_CA"])
@virtual
async def test_write_has_failed_if_the_server_rejects_the_certificate(monkeypatch, kind, alert):
    async with (cluster := Cluster(monkeypatch)).connect(kind, f"{URL}/gateway") as gateway:
        cluster.faults["body"] = b"", ssl.SSLError(1, f"[SSL: {alert}]")
        assert ((await cluster.put(gateway))[0], cluster.error.unreachable) == ("failed", False)


@pytest.mark.sampled
@virtual
async def test_late_response_is_never_taken_for_that_of_the_next_write(monkeypatch, kind):
    for seconds in (1, 10):  # The caller or the client gives up.
        async with (cluster := Cluster(monkeypatch)).connect(kind, f"{URL}/gateway") as gateway:
            cluster.faults["body"] = b"", "silence"
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(cluster.put(gateway), seconds)
            assert [stream.is_closed for stream in cluster.gateways] == [True]


@pytest.mark.sampled
@virtual
async def test_renewal_succeeds_only_with_a_message_and_without_an_error(monkeypatch, kind):
    def retract(peer: Peer, stream: int) -> None:
        peer.begin(stream)
        peer.finish(stream, 14)

    for name, fault in {**grpc_faults(), "retracted": retract}.items():
        async with (cluster := Cluster(monkeypatch)).connect(kind, URL) as gateway:
            cluster.handle = fault
            with pytest.raises(Unavailable, match="timeout" if name == "'silence'" else None):
                await keep_alive(gateway, 1)


@pytest.mark.sampled
@pytest.mark.parametrize("target", ["/v3/history/revert", "/v3/other"])
@virtual
async def test_method_that_only_the_gateway_has_is_sent_there_once(monkeypatch, kind, target):
    request = RevertRequest(b"k") if "revert" in target else PutRequest(b"k")
    async with (cluster := Cluster(monkeypatch)).connect(kind, URL, OTHER_URL) as gateway:
        cluster.faults["body"] = b"HTTP/1.0 502 Bad Gateway\r\n\r\n<html>", "end"
        with pytest.raises(Unavailable, match="may have been applied"):
            await gateway.call(request, PutResponse, target=target)
        assert (cluster.bodies, cluster.calls) == (1, [])


@pytest.mark.sampled
@pytest.mark.parametrize("iterations", range(3))
@virtual
async def test_declined_call_is_not_sent_again_after_closing(monkeypatch, iterations):
    cluster, client = Cluster(monkeypatch), AsyncClient(URL)
    cluster.handle = lambda *_: None
    read = asyncio.create_task(client.get("k"))
    await asyncio.sleep(1)
    closing = asyncio.create_task(client.close())
    for _ in range(iterations):
        await asyncio.sleep(0)
    PROXY_CLAIMS["GOAWAY"](cluster.peers[0], *cluster.peers[0].headers)
    with pytest.raises(Closed):
        await read
    await closing
    assert (cluster.calls, cluster.open_peers) == (["Range"], [])


@pytest.mark.sampled
@pytest.mark.parametrize("successor", ["refused", "only HTTP/1.1", "working"])
@virtual
async def test_fate_of_a_later_connection_does_not_change_that_of_a_sent_write(
    monkeypatch, successor
):
    async with (cluster := Cluster(monkeypatch)).connect("asyncio", URL) as gateway:
        cluster.handle = grpc_faults()["'silence'"]
        first = asyncio.create_task(cluster.put(gateway))
        await asyncio.sleep(1)
        cluster.handle = Peer.respond
        if successor == "refused":
            cluster.connect_error = ConnectionRefusedError()
        elif successor != "working":
            cluster.handle_probe = respond_with((":status", "404"))
        expected = ("failed", 0) if successor == "refused" else ("done", 1)
        assert (await cluster.put(gateway), (await first)[0]) == (expected, "in doubt")
