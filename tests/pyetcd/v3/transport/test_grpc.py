"""The gRPC server and Google's client, on real sockets."""

import asyncio
import gzip
import http.client
import queue
import ssl
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from itertools import chain, count, groupby
from pathlib import Path
from typing import Any

import grpc
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.tls import Certificates
from pyetcd.base.scheduler import SLICE_SECONDS, Scheduler
from pyetcd.http.budget import CONNECTION_BYTES
from pyetcd.http.outbox import FOREVER, MAX_BACKLOG_BYTES, UNREAD_SECONDS
from pyetcd.protocol.framing import frames as f
from pyetcd.protocol.messages import Message, Parts
from pyetcd.protocol.messages.health import HealthCheckRequest
from pyetcd.protocol.messages.kv import Event, KeyValue
from pyetcd.protocol.messages.rpc import (
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RangeStreamResponse,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from pyetcd.protocol.v3_errors import CANCELED, OK, OUT_OF_RANGE, V3Error
from pyetcd.testing.certificates import Authority
from pyetcd.v3.transport.call import Methods
from pyetcd.v3.transport.grpc import GrpcServer
from pyetcd.v3.transport.pacing import STEP_BYTES
from tests.pyetcd.v3.fake_services import FakeServices, Timers, Watch
from tests.pyetcd.v3.transport.grpc_calls import METHODS, call, callable_of
from tests.support.http import never, read_responses
from tests.support.http2 import Frame, OneConnection, ServerThread, field, head


class Server(ServerThread):
    """A server with `FakeServices`."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self.services = FakeServices()
        self.grpc = GrpcServer(self.services.methods, Scheduler(Timers().call_later, float))
        super().__init__(self.grpc.open, tls=tls)


@pytest.fixture
def server() -> Iterator[Server]:
    """Start a server, and stop it after the test."""
    with Server() as server:
        yield server


@pytest.fixture
def channel(server: Server) -> Iterator[grpc.Channel]:
    """Return a connected client."""
    with grpc.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        yield channel


def call_of(name: str) -> bytes:
    """Return the header fields of a call."""
    path = field(b":path", METHODS[name][0].encode())
    return b"\x83\x86" + path + field(b"content-type", b"application/grpc")


@pytest.mark.slow
@pytest.mark.every_build
def test_many_concurrent_calls_all_get_responses(channel: grpc.Channel) -> None:
    put = callable_of(channel, "KV.Put")
    calls = [put.future(PutRequest(b"%d" % i, b"v" * i), timeout=20) for i in range(1000)]
    for pending in calls:
        pending.result()
    assert call(channel, "KV.Range", RangeRequest(b"999")).kvs[0].value == b"v" * 999


def test_messages_larger_than_the_windows_are_complete(channel: grpc.Channel) -> None:
    value = bytes(range(256)) * 7000
    call(channel, "KV.Put", PutRequest(b"k", value))
    assert call(channel, "KV.Range", RangeRequest(b"k")).kvs[0].value == value


@pytest.mark.parametrize(
    ("name", "request_", "code", "text"),
    [
        (
            "KV.Range",
            RangeRequest(b"compacted"),
            grpc.StatusCode.OUT_OF_RANGE,
            "etcdserver: mvcc: required revision has been compacted",
        ),
        (
            "KV.Put",
            PutRequest(b"k", b"v" * 3_000_000),
            grpc.StatusCode.RESOURCE_EXHAUSTED,
            "grpc: received message larger than max (3000008 vs. 2097152)",
        ),
        (
            "KV.DeleteRange",
            RangeRequest(b"k"),
            grpc.StatusCode.UNIMPLEMENTED,
            "unknown method DeleteRange for service etcdserverpb.KV",
        ),
    ],
)
def test_rejection_has_the_etcd_code_and_message(
    channel: grpc.Channel, name: str, request_: Message, code: grpc.StatusCode, text: str
) -> None:
    with pytest.raises(grpc.RpcError) as error:
        call(channel, name, request_)
    assert (error.value.code(), error.value.details()) == (code, text)


@pytest.mark.parametrize(
    ("request_", "flag"),
    [
        (b"\x12\x00" * 10_000, "20000 bytes, because --max-txn-ops"),
        (bytes(3_000_000), "3000000 bytes, because --max-request-bytes"),
    ],
    ids=["fields", "bytes"],
)
def test_log_names_the_client_size_and_flag_of_an_oversized_message(
    channel: grpc.Channel, caplog: pytest.LogCaptureFixture, request_: bytes, flag: str
) -> None:
    with pytest.raises(grpc.RpcError):
        channel.unary_unary("/etcdserverpb.KV/Put")(request_, timeout=20)
    (line,) = [message for message in caplog.messages if flag in message]
    assert "from 127.0.0.1:" in line


@pytest.mark.slow
@pytest.mark.every_build
def test_watch_sends_events_until_the_client_cancels(server: Server, channel: grpc.Channel) -> None:
    requests: queue.Queue[WatchRequest] = queue.Queue()
    responses = callable_of(channel, "Watch.Watch")(iter(requests.get, None), timeout=20)
    requests.put(WatchRequest())
    assert next(responses).created
    for i in range(100):
        call(channel, "KV.Put", PutRequest(b"k", b"%d" % i))
        assert next(responses).events[0].kv.value == b"%d" % i
    responses.cancel()
    while server.services.watches:
        call(channel, "KV.Range", RangeRequest(b"k"))


def test_invalid_message_stops_the_watches_of_its_stream(
    server: Server, channel: grpc.Channel
) -> None:
    path, _ = METHODS["Watch.Watch"]
    messages = [WatchRequest().encode(), b"\xff"]
    with pytest.raises(grpc.RpcError):
        list(channel.stream_stream(path)(iter(messages), timeout=20))
    assert not server.services.watches


def test_stream_closes_after_the_client_has_closed_its_side(channel: grpc.Channel) -> None:
    requests = [LeaseKeepAliveRequest(ID=i) for i in range(10)]
    responses = callable_of(channel, "Lease.LeaseKeepAlive")(iter(requests), timeout=20)
    assert [response.ID for response in responses] == list(range(10))


@pytest.mark.slow
@pytest.mark.every_build
def test_compressed_requests_are_limited_after_decompression(channel: grpc.Channel) -> None:
    put = callable_of(channel, "KV.Put")
    put(PutRequest(b"k", b"v" * 1_000_000), timeout=20, compression=grpc.Compression.Gzip)
    assert len(call(channel, "KV.Range", RangeRequest(b"k")).kvs[0].value) == 1_000_000
    for size, compression, code in (
        (1 << 24, grpc.Compression.Gzip, grpc.StatusCode.RESOURCE_EXHAUSTED),
        (1000, grpc.Compression.Deflate, grpc.StatusCode.UNIMPLEMENTED),
    ):
        with pytest.raises(grpc.RpcError) as error:
            put(PutRequest(b"k", b"v" * size), timeout=20, compression=compression)
        assert error.value.code() == code


def test_request_with_too_many_fields_is_refused_before_decoding(channel: grpc.Channel) -> None:
    """Otherwise, two kilobytes could occupy a member for a second."""
    path, _ = METHODS["KV.Put"]
    for compression in (grpc.Compression.NoCompression, grpc.Compression.Gzip):
        with pytest.raises(grpc.RpcError) as error:
            channel.unary_unary(path)(b"\x0a\0" * 80_000, timeout=20, compression=compression)
        assert error.value.code() == grpc.StatusCode.INVALID_ARGUMENT


def test_large_compressed_requests_start_over_several_iterations() -> None:
    services = FakeServices()
    connection = OneConnection(
        GrpcServer(services.methods, Scheduler(Timers().call_later, float)).open
    )
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    fields = call_of("KV.Put") + field(b"grpc-encoding", b"gzip")
    data = b""
    for stream in range(1, 9, 2):
        message = gzip.compress(PutRequest(b"%d" % stream, bytes(200_000)).encode())
        data += head(stream, fields, end=False)
        prefix = b"\1" + len(message).to_bytes(4, "big")
        data += f.frame(f.DATA, f.END_STREAM, f.number(stream), prefix + message)
    connection.connection.data_received(data)
    assert list(services.values) == [b"1", b"3"]
    connection.turn()
    assert list(services.values) == [b"1", b"3", b"5", b"7"]


def test_requests_with_large_responses_start_over_several_iterations() -> None:
    services = FakeServices()
    started: list[bytes] = []

    def answer(request: Any, call: Any) -> None:
        started.append(request.key)
        call.answer(RangeResponse(kvs=[KeyValue(bytes(100_000))]))

    services.methods["KV.Range"] = answer
    connection = OneConnection(GrpcServer(services.methods, Scheduler(never, float)).open)
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    data = b""
    for stream in range(1, 13, 2):
        data += head(stream, call_of("KV.Range"), end=False)
        data += f.frame(f.DATA, f.END_STREAM, f.number(stream), prefixed(RangeRequest(b"k")))
    connection.connection.data_received(data)
    assert len(started) == 3
    # What comes meanwhile leads to no second turn.
    connection.connection.data_received(f.frame(f.PING, 0, f.CONNECTION, bytes(8)))
    assert len(connection.callbacks) == 1
    connection.turn()
    assert len(started) == 6


def test_flood_of_messages_lets_other_streams_be_served_after_one_time_slice() -> None:
    timers = Timers()
    connection = open_stream("Lease.LeaseKeepAlive", timers)
    flood, other = (prefixed(LeaseKeepAliveRequest(lease_id)) for lease_id in (1, 2))
    connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), flood * 100))
    connection.receive(head(3, call_of("Lease.LeaseKeepAlive"), end=False))
    connection.receive(f.frame(f.DATA, 0, f.number(3), other))
    for _ in range(3):
        timers.callbacks.pop(0)[1]()
    connection.turn()
    sent = [frame.stream for frame in connection.frames() if frame.kind == f.DATA]
    assert sent == [1, 1, 3, 1]
    timers.run()
    connection.turn()
    *_, data, trailers = connection.frames()
    assert len(data.payload) == 97 * len(prefixed(LeaseKeepAliveResponse(ID=1)))
    assert (trailers.stream, trailers.flags & f.END_STREAM) == (1, f.END_STREAM)


def test_stream_gets_no_window_until_its_messages_are_handled() -> None:
    timers = Timers()
    connection = open_stream("Watch.Watch", timers)
    connection.frames()
    idle = connection.connections.budget.used
    message = prefixed(WatchRequest(WatchCreateRequest(bytes(16_000))))
    connection.receive(f.frame(f.DATA, 0, f.number(1), message) * 8)
    assert f.WINDOW_UPDATE not in [frame.kind for frame in connection.frames()]
    assert connection.connections.budget.used == idle + 7 * len(message)
    timers.run()
    connection.turn()
    assert Frame(f.WINDOW_UPDATE, 0, 1, f.number(8 * len(message))) in connection.frames()
    assert connection.connections.budget.used == idle


def test_client_at_its_limit_is_refused_only_if_it_overruns_the_window() -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    budget = connection.connections.budget
    call.account.charge(budget.limit * 7 // 8)
    data = f.frame(
        f.DATA, 0, f.number(1), prefixed(WatchRequest(WatchCreateRequest(bytes(16_000))))
    )
    connection.receive(data * 8)
    assert not call.is_closed
    connection.receive(data)
    assert b"too many requests" in read_everything(connection)[1]
    assert budget.used == CONNECTION_BYTES + budget.limit * 7 // 8


@pytest.mark.parametrize("excess", [0, 1])
def test_stream_message_above_the_size_limit_is_refused_by_its_prefix(excess: int) -> None:
    connection, call = open_watch(Timers())
    prefix = ((2 << 20) + excess).to_bytes(5, "big")
    connection.receive(f.frame(f.DATA, 0, f.number(1), prefix))
    assert call.is_closed == bool(excess)


def test_cancelled_stream_drops_the_messages_that_are_waiting() -> None:
    timers, services = Timers(), FakeServices()
    connection = open_stream("Watch.Watch", timers, services)
    connection.receive(f.frame(f.DATA, 0, f.number(1), prefixed(WatchRequest()) * 5))
    connection.receive(f.frame(f.RST_STREAM, 0, f.number(1), f.number(8)))
    timers.run()
    assert (services.watches, connection.connections.budget.used) == ([], CONNECTION_BYTES)


def test_stream_that_its_method_fails_releases_the_messages_that_are_waiting() -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    connection.receive(f.frame(f.DATA, 0, f.number(1), prefixed(WatchRequest()) * 5))
    call.fail(V3Error(OUT_OF_RANGE, "failed"))
    timers.run()
    assert connection.connections.budget.used == CONNECTION_BYTES


def test_compressed_messages_of_a_stream_are_unpacked_in_separate_time_slices() -> None:
    timers = Timers()
    connection = open_stream("KV.Put", timers)
    fields = call_of("Lease.LeaseKeepAlive") + field(b"grpc-encoding", b"gzip")
    connection.receive(head(3, fields, end=False))
    message = gzip.compress(b"\x7a\xff\xff\x3f" + bytes((1 << 20) - 1))
    data = (b"\1" + len(message).to_bytes(4, "big") + message) * 4
    connection.receive(f.frame(f.DATA, 0, f.number(3), data))
    for _ in range(4):
        responses = [frame.payload for frame in connection.frames() if frame.kind == f.DATA]
        assert responses == [prefixed(LeaseKeepAliveResponse())]
        timers.callbacks.pop(0)[1]()
        connection.turn()


def test_bug_in_a_method_closes_only_its_connection(server: Server, channel: grpc.Channel) -> None:
    with pytest.raises(grpc.RpcError):
        call(channel, "KV.Range", RangeRequest(b"bug"))
    assert [str(crash) for crash in server.crashes] == ["a bug"]
    # A new connection, because the client may not have noticed yet that the other one is closed.
    options = [("grpc.use_local_subchannel_pool", 1)]
    with grpc.insecure_channel(f"127.0.0.1:{server.port}", options) as other:
        call(other, "KV.Put", PutRequest(b"k"))


def cancel_call(server: Server, channel: grpc.Channel) -> None:
    """Cancel a call that the server has received, and wait until the server knows."""
    waiting = callable_of(channel, "KV.Range").future(RangeRequest(b"later"))
    while not server.services.pending:
        call(channel, "KV.Put", PutRequest(b"k"))
    waiting.cancel()
    while not server.services.cancelled:
        call(channel, "KV.Put", PutRequest(b"k"))


def test_cancelled_call_is_reported_to_its_method(server: Server, channel: grpc.Channel) -> None:
    cancel_call(server, channel)
    assert server.services.cancelled == server.services.pending


def test_calls_are_counted_once_by_their_result(server: Server, channel: grpc.Channel) -> None:
    """Dashboards subtract the ended calls from the started ones."""
    call(channel, "KV.Range", RangeRequest(b"k"))
    with pytest.raises(grpc.RpcError):
        call(channel, "KV.Range", RangeRequest(b"compacted"))
    cancel_call(server, channel)
    server.services.pending[0].answer(RangeResponse())
    counts = server.grpc.routes[b"/etcdserverpb.KV/Range"].counts
    assert (counts.started, counts.ended) == (3, {OK: 1, OUT_OF_RANGE: 1, CANCELED: 1})
    assert counts.received_bytes > 3 * len(RangeRequest(b"k").encode())
    assert counts.sent_bytes == len(RangeResponse(kvs=[KeyValue(b"k")]).encode())


@pytest.mark.slow
@pytest.mark.every_build
def test_shutdown_closes_watches_as_unavailable(server: Server, channel: grpc.Channel) -> None:
    requests: queue.Queue[WatchRequest] = queue.Queue()
    requests.put(WatchRequest())
    responses = callable_of(channel, "Watch.Watch")(iter(requests.get, None), timeout=20)
    assert next(responses).created
    server.close()
    with pytest.raises(grpc.RpcError) as error:
        next(responses)
    assert error.value.code() == grpc.StatusCode.UNAVAILABLE


@pytest.mark.slow
@pytest.mark.every_build
def test_shutdown_fails_waiting_calls(server: Server, channel: grpc.Channel) -> None:
    waiting = callable_of(channel, "KV.Range").future(RangeRequest(b"later"), timeout=20)
    call(channel, "KV.Put", PutRequest(b"k"))
    server.close()
    assert waiting.exception().code() == grpc.StatusCode.UNAVAILABLE
    assert server.services.cancelled == server.services.pending


@pytest.mark.parametrize(("client_cert_auth", "common_name"), [(False, b""), (True, b"alice")])
def test_server_sees_the_common_name_of_a_verified_certificate(
    tmp_path: Path, client_cert_auth: bool, common_name: bytes
) -> None:
    authority = Authority(tmp_path)
    files = TlsFiles(
        *authority.issue("member"),
        trusted_ca_file=authority.path,
        client_cert_auth=client_cert_auth,
    )
    # The certificate of a proxy says nothing about the client of the proxy.
    forwarding = ("X-Etcd-Proxy", "X-Forwarded-For", "X-Real-IP", "Forwarded", "Via")
    cert, key = authority.issue("alice")
    credentials = grpc.ssl_channel_credentials(
        *[Path(path).read_bytes() for path in (authority.path, key, cert)]
    )
    context = ssl.create_default_context(cafile=authority.path)
    context.load_cert_chain(cert, key)
    with Server(Certificates(files).server) as server:
        address = f"127.0.0.1:{server.port}"
        with grpc.secure_channel(address, credentials) as channel:
            call(channel, "KV.Put", PutRequest(b"k", b"v" * 100_000))
            who = partial(callable_of(channel, "KV.Range"), RangeRequest(b"who"), timeout=20)
            for name in forwarding:
                assert who(metadata=[(name.lower(), "1d")]).kvs[0].value == b""
            assert who().kvs[0].value == common_name
        with closing(http.client.HTTPSConnection(address, context=context)) as connection:
            connection.request("GET", "/")
            assert connection.getresponse().read() == b"hello " + common_name
            for name in forwarding:
                connection.request("GET", "/", headers={name: "1d"})
                assert connection.getresponse().read() == b"hello "


def test_http1_clients_use_the_same_port(server: Server) -> None:
    async def ask() -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        answer = await reader.read()
        writer.close()
        return answer

    (response,) = read_responses(asyncio.run(ask()), closed=True)
    assert response.body == b"hello "


def prefixed(message: Message) -> bytes:
    """Return a message as gRPC transports it."""
    data = message.encode()
    return len(data).to_bytes(5, "big") + data


@pytest.mark.slow
@pytest.mark.every_build
@settings(deadline=None)
@given(st.lists(st.integers(1, 2**40), max_size=9), st.data())
def test_messages_do_not_depend_on_fragmentation(ids: list[int], data: st.DataObject) -> None:
    timers = Timers()
    connection = open_stream("Lease.LeaseKeepAlive", timers)
    sent = b"".join(prefixed(LeaseKeepAliveRequest(ID=id)) for id in ids)
    while sent:
        size = data.draw(st.integers(1, len(sent)))
        connection.receive(f.frame(f.DATA, 0, f.number(1), sent[:size]))
        sent = sent[size:]
        if data.draw(st.booleans()) or not sent:
            timers.run()
            connection.turn()
    answers = b"".join(frame.payload for frame in connection.frames() if frame.kind == f.DATA)
    received = []
    while answers:
        end = 5 + int.from_bytes(answers[1:5], "big")
        received.append(LeaseKeepAliveResponse.decode(answers[5:end]).ID)
        answers = answers[end:]
    assert received == ids


@pytest.mark.slow
@pytest.mark.every_build
@settings(deadline=None)
@given(st.sampled_from(["KV.Put", "Watch.Watch"]), st.integers(0, 11), st.binary(max_size=3))
def test_damaged_message_closes_only_its_stream(name: str, position: int, damage: bytes) -> None:
    connection = open_stream(name)
    data = bytearray(prefixed(PutRequest(b"key", b"v")))
    data[position : position + 1] = damage
    connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), bytes(data)))
    assert not connection.crashes
    assert not connection.transport.closing


def open_stream(
    name: str, timers: Timers | None = None, services: FakeServices | None = None
) -> OneConnection:
    """Return a connection with a request on stream 1."""
    methods = (services or FakeServices()).methods
    # Each step needs the time of a turn.
    scheduler = Scheduler((timers or Timers()).call_later, count(step=SLICE_SECONDS).__next__)
    connection = OneConnection(GrpcServer(methods, scheduler).open)
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    connection.receive(head(1, call_of(name), end=False))
    return connection


@pytest.mark.slow
@pytest.mark.every_build
def test_transactions_with_thousands_of_operations_start_over_several_iterations() -> None:
    begun: list[Message] = []
    methods: Methods = {"KV.Txn": lambda request, call: begun.append(request)}
    connection = OneConnection(GrpcServer(methods, Scheduler(Timers().call_later, float)).open)
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    puts = [RequestOp(request_put=PutRequest(b"%d" % number)) for number in range(1400)]
    data = f.frame(f.DATA, f.END_STREAM, f.number(1), prefixed(TxnRequest(success=puts)))
    streams = range(1, 41, 2)
    connection.connection.data_received(
        b"".join(head(stream_id, call_of("KV.Txn"), end=False) for stream_id in streams)
        + b"".join(data[:5] + f.number(stream_id) + data[9:] for stream_id in streams)
    )
    assert 0 < len(begun) < 5
    connection.turn()
    assert len(begun) == len(streams)


def test_long_error_message_is_truncated() -> None:
    """The name of a method can have 64 KB, and take nine times as much in the answer."""
    connection = OneConnection(GrpcServer({}, Scheduler(Timers().call_later, float)).open)
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    path = b"\x04\x7f" + bytes([0xA1, 0x1E]) + b"/" + b"\xff" * 3999
    connection.receive(head(1, b"\x83\x86" + path + field(b"content-type", b"application/grpc")))
    assert b"unknown service" in (answer := connection.take())
    assert len(answer) < 10_000


def test_large_response_is_encoded_over_several_iterations() -> None:
    timers = Timers()
    connection = open_stream("KV.Range", timers)
    request = prefixed(RangeRequest(b"large"))
    connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), request))
    assert f.DATA not in [frame.kind for frame in connection.frames()]
    assert len(timers.run()) > 3
    connection.turn()
    data = b"".join(frame.payload for frame in connection.frames() if frame.kind == f.DATA)
    assert len(data) == 5 + int.from_bytes(data[:5], "big")
    response = RangeResponse.decode(data[5:])
    assert (response.count, [kv.key for kv in response.kvs]) == (3, [b"0", b"1", b"2"])


def test_stream_of_large_messages_has_headers_once_and_then_trailers() -> None:
    timers, services = Timers(), FakeServices()
    parts = [RangeStreamResponse(RangeResponse(count=count)) for count in (1, 2)]
    services.methods["KV.RangeStream"] = lambda _, call: call.answer(Parts("", lambda: parts))
    connection = open_stream("KV.RangeStream", timers, services)
    connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), prefixed(RangeRequest(b"a"))))
    timers.run()
    connection.turn()
    kinds = [frame.kind for frame in connection.frames() if frame.kind in (f.HEADERS, f.DATA)]
    assert [kind for kind, _ in groupby(kinds)] == [f.HEADERS, f.DATA, f.HEADERS]
    assert kinds.count(f.HEADERS) == 2


def test_multi_part_stream_waits_for_a_slow_client() -> None:
    timers, services = Timers(), FakeServices()
    parts = [
        RangeStreamResponse(RangeResponse(count=n, kvs=[KeyValue(bytes(99_999))])) for n in range(9)
    ]
    services.methods["KV.RangeStream"] = lambda _, call: call.answer(Parts("", lambda: parts))
    connection = open_stream("KV.RangeStream", timers, services)
    connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), prefixed(RangeRequest(b"a"))))
    for _ in range(20):
        timers.callbacks.pop(0)[1]()
    assert 65_535 < connection.connection._streams.open[f.number(1)].queued_bytes < 140_000
    size = f.number(1 << 20)
    connection.receive(b"".join(f.frame(f.WINDOW_UPDATE, 0, f.number(n), size) for n in (0, 1)))
    open_windows(connection, timers)
    assert connection.connection._streams.open == {}


def test_client_learns_of_a_bug_in_a_large_response() -> None:
    timers, services = Timers(), FakeServices()
    parts = chain([None], map(int, ["not a message"]))
    services.methods["KV.Range"] = lambda _, call: call.answer(Parts("kvs", lambda: parts))
    connection = open_stream("KV.Range", timers, services)
    connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), prefixed(RangeRequest(b"a"))))
    with pytest.raises(ValueError, match="not a message"):
        timers.run()
    connection.turn()
    assert connection.frames()[-1].payload.endswith(b"etcdserver: internal error")


def test_large_response_is_abandoned_when_the_client_disconnects() -> None:
    timers = Timers()
    connection = open_stream("KV.Range", timers)
    request = prefixed(RangeRequest(b"large"))
    connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), request))
    connection.receive(f.frame(f.RST_STREAM, 0, f.number(1), f.number(8)))
    assert connection.connection._streams.abandoned == 1
    timers.run()
    assert connection.connection._streams.abandoned == 0


def test_stalled_client_delays_no_other_requests() -> None:
    services = FakeServices()
    services.values[b"key"] = bytes(100_000)  # more than the window of the stream
    connection = open_stream("KV.Range", services=services)
    request = prefixed(RangeRequest(b"key"))
    connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), request))
    assert connection.connection._account.unsent > 0
    connection.receive(f.frame(f.RST_STREAM, 0, f.number(1), f.number(8)))
    assert connection.connection._streams.abandoned == 0


def test_cancelled_endless_stream_does_not_count_as_an_abandoned_request() -> None:
    services = FakeServices()
    services.methods["Health.Watch"] = lambda request, call: None
    connection = open_stream("Health.Watch", services=services)
    request = prefixed(HealthCheckRequest("unknown"))
    connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), request))
    connection.receive(f.frame(f.RST_STREAM, 0, f.number(1), f.number(8)))
    assert connection.connection._streams.abandoned == 0


def test_open_stream_does_not_bring_back_a_reminder_that_was_replaced() -> None:
    services = FakeServices()
    connection = open_stream("Watch.Watch", services=services)
    connection.receive(f.frame(f.DATA, 0, f.number(1), prefixed(WatchRequest())))
    (watch,), reminders = services.watches, connection.connection._streams.reminders
    watch.call.remind("old", "ann", 60, print)
    assert [*reminders.active] == ["old"]
    reminders.add("new", "ann", 60, print, replaces=True)
    watch.call.remind("old", "ann", 60, print)
    assert [*reminders.active] == ["new"]


def read_everything(connection: OneConnection) -> tuple[list[bytes], bytes]:
    """Open the windows; return the messages of stream 1, which must be whole, and its trailers."""
    size = f.number(1 << 30)
    connection.receive(b"".join(f.frame(f.WINDOW_UPDATE, 0, f.number(n), size) for n in (0, 1)))
    frames = connection.frames()
    data = b"".join(frame.payload for frame in frames if frame.kind == f.DATA)
    messages = []
    while data:
        end = 5 + int.from_bytes(data[:5], "big")
        assert end <= len(data), "a truncated message"
        messages.append(data[5:end])
        data = data[end:]
    last = [
        frame.payload for frame in frames if frame.kind == f.HEADERS and frame.flags & f.END_STREAM
    ]
    return messages, b"".join(last)


def event(revision: int, size: int) -> WatchResponse:
    return WatchResponse(events=[Event(kv=KeyValue(mod_revision=revision, value=bytes(size)))])


def test_nothing_is_sent_to_a_slow_client_after_the_error() -> None:
    services = FakeServices()
    connection = open_stream("Watch.Watch", services=services)
    connection.receive(f.frame(f.DATA, 0, f.number(1), prefixed(WatchRequest())))
    (watch,) = services.watches
    sent = [event(revision, 100_000) for revision in (1, 2, 3)]
    for message in sent:
        watch.call.send(message)
    connection.turn()
    watch.call.give_up("is slow")
    watch.call.send(event(4, 10))
    watch.call.end()
    messages, trailers = read_everything(connection)
    assert messages[1:] == [message.encode() for message in sent]
    assert trailers.endswith(b"the client reads too slowly")


def open_watch(timers: Timers | None = None) -> tuple[OneConnection, Any]:
    """Return a connection with a watch whose client reads nothing, and the call of the watch."""
    services, timers = FakeServices(), timers or Timers()
    connection = open_stream("Watch.Watch", timers, services)
    connection.receive(f.frame(f.DATA, 0, f.number(1), prefixed(WatchRequest())))
    timers.run()
    return connection, services.watches[0].call


def pass_seconds(connection: OneConnection, seconds: int) -> None:
    for _ in range(seconds):
        connection.connection.check_timeout()
        connection.connections.budget.tick()
        connection.turn()


@pytest.mark.parametrize("patience", [UNREAD_SECONDS, FOREVER])
def test_stalled_client_gets_whole_messages_and_then_the_status(patience: int) -> None:
    connection, call = open_watch()
    call.patience_seconds = patience
    sent = [event(1, 1_000_000), event(2, 10)]
    call.send(sent[0])
    assert not call.has_room
    pass_seconds(connection, UNREAD_SECONDS + 3)
    call.send(sent[1])
    call.end()
    messages, trailers = read_everything(connection)
    if patience == FOREVER:
        assert messages[1:] == [message.encode() for message in sent]
        assert trailers.endswith(b"grpc-status\x010")
    else:
        assert messages[1:] == [sent[0].encode()]
        assert trailers.endswith(b"the client reads too slowly")


def test_complete_response_that_is_never_read_ends_with_an_error() -> None:
    connection, call = open_watch()
    call.send(event(1, 1_000_000))
    call.end()
    pass_seconds(connection, UNREAD_SECONDS + 3)
    *_, trailers, reset = connection.frames()
    assert trailers.payload.endswith(b"the client reads too slowly")
    assert (trailers.flags & f.END_STREAM, reset.kind) == (f.END_STREAM, f.RST_STREAM)
    assert connection.connections.budget.unsent == 0


def open_windows(connection: OneConnection, timers: Timers) -> None:
    """Let the client read until nothing is left to send."""
    size = f.number(1 << 29)
    connection.receive(b"".join(f.frame(f.WINDOW_UPDATE, 0, f.number(n), size) for n in (0, 1)))
    while timers.callbacks:
        timers.callbacks.pop(0)[1]()
        connection.turn()


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("is_paced", [False, True])
def test_small_message_can_follow_a_very_large_one(is_paced: bool) -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    sent = [event(1, MAX_BACKLOG_BYTES + 1_000_000), WatchResponse(created=True)]
    call.send_large(sent[0], lambda: None) if is_paced else call.send(sent[0])
    call.send(sent[1])
    open_windows(connection, timers)
    messages, trailers = read_everything(connection)
    assert (messages[1:], trailers) == ([message.encode() for message in sent], b"")


def test_no_message_comes_between_fragments() -> None:
    """Go's client drops events if one does."""
    timers = Timers()
    connection, call = open_watch(timers)
    fragments = [event(1, 10), None, event(2, 10)]
    call.send_large(Parts("", lambda: fragments), lambda: None)
    while timers.callbacks:
        timers.callbacks.pop(0)[1]()
        call.send(WatchResponse(created=True))
    messages, _ = read_everything(connection)
    assert messages[messages.index(fragments[0].encode()) + 1] == fragments[2].encode()


def test_request_in_several_frames_does_not_disturb_a_large_response() -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    response = event(1, 2_000_000)
    call.send_large(response, call.end)
    connection.turn()
    for byte in prefixed(WatchRequest()):
        connection.receive(f.frame(f.DATA, 0, f.number(1), bytes([byte])))
    size = f.number(1 << 30)
    connection.receive(b"".join(f.frame(f.WINDOW_UPDATE, 0, f.number(n), size) for n in (0, 1)))
    while timers.callbacks:
        timers.callbacks.pop(0)[1]()
        connection.turn()
    assert response.encode() in read_everything(connection)[0]


def test_stream_that_fails_within_a_message_ends_with_its_error() -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    call.send_large(event(1, 5_000_000), lambda: None)
    call.send(WatchResponse(created=True))
    call.give_up("is slow")
    timers.run()
    connection.turn()
    *_, trailers, reset = connection.frames()
    assert trailers.payload.endswith(b"the client reads too slowly")
    assert (trailers.flags & f.END_STREAM, reset.kind) == (f.END_STREAM, f.RST_STREAM)
    assert connection.connections.budget.used == CONNECTION_BYTES


def test_stream_that_fails_before_a_large_message_drops_the_later_ones_too() -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    call.send_large(Parts("events", lambda: [None, event(1, 10)]), lambda: None)
    call.send(event(2, 10))
    call.give_up("is slow")
    timers.run()
    messages, trailers = read_everything(connection)
    assert (messages[1:], trailers.endswith(b"the client reads too slowly")) == ([], True)


@pytest.mark.parametrize("name", ["KV.Put", "Watch.Watch"])
@pytest.mark.parametrize("part", ["metadata", "message"])
def test_streams_above_the_budget_get_the_etcd_error(name: str, part: str) -> None:
    connection = open_stream(name)
    budget = connection.connections.budget
    budget.limit = 1_000_000
    for stream in range(3, 203, 2):
        notes = [field(b"n%d" % n, b"%0100d" % stream) for n in range(50 * (part == "metadata"))]
        connection.receive(head(stream, call_of(name) + b"".join(notes), end=False))
        if part == "message":
            data = (20_000).to_bytes(5, "big") + bytes(10_000)
            connection.receive(f.frame(f.DATA, 0, f.number(stream), data))
    assert b"etcdserver: too many requests" in connection.take()
    assert 30 < len(connection.connection._streams.open) < 70
    for stream in range(1, 203, 2):
        connection.receive(f.frame(f.RST_STREAM, 0, f.number(stream), f.number(8)))
    assert budget.used == CONNECTION_BYTES


def count_passes(connection: OneConnection, call: Any, timers: Timers, size: int) -> int:
    """Send a message with two values of this size, and return how often it was read."""
    parts, passes = [event(1, size), None, event(2, size)], []
    call.send_large(Parts("events", lambda: passes.append(parts) or parts), lambda: None)
    open_windows(connection, timers)
    data = b"".join(frame.payload for frame in connection.frames() if frame.kind == f.DATA)
    assert data.endswith(prefixed(WatchResponse(events=parts[0].events + parts[2].events)))
    return len(passes)


@pytest.mark.parametrize(("size", "passes"), [(32_000, 1), (33_000, 2)])
def test_large_message_is_read_once_if_it_fits_the_window(size: int, passes: int) -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    assert count_passes(connection, call, timers, size) == passes


@pytest.mark.parametrize(("spare", "passes"), [(0, 1), (-1, 2)])
def test_message_that_exactly_fills_the_window_is_sent_once(spare: int, passes: int) -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    window = 2 * event(1, 1000).encoded_size() + spare
    connection.receive(f.frame(f.SETTINGS, 0, f.CONNECTION, b"\0\4" + f.number(window)))
    timers.run()
    assert count_passes(connection, call, timers, 1000) == passes


@pytest.mark.parametrize(("size", "passes"), [(100_000, 1), (200_000, 2)])
def test_wide_window_does_not_lift_the_limit_on_encoding_ahead(size: int, passes: int) -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    connection.receive(f.frame(f.SETTINGS, 0, f.CONNECTION, b"\0\4" + f.number(1 << 20)))
    assert count_passes(connection, call, timers, size) == passes


def test_large_message_is_not_encoded_ahead_while_memory_is_short() -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    budget = connection.connections.budget
    ample, budget.limit = budget.limit, 1_000_000
    assert count_passes(connection, call, timers, 10) == 2
    budget.limit = ample
    assert count_passes(connection, call, timers, 10) == 1


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_pieces_that_are_encoded_ahead_are_charged(is_cancelled: bool) -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    connection.receive(f.frame(f.SETTINGS, 0, f.CONNECTION, b"\0\4" + f.number(1 << 20)))
    budget = connection.connections.budget
    timers.run()
    call.send_large(Parts("events", lambda: [event(1, 250_000), None, event(2, 10)]), call.end)
    assert (call.queued_bytes, budget.unsent > 250_000) == (0, True)
    if is_cancelled:
        connection.receive(f.frame(f.RST_STREAM, 0, f.number(1), f.number(8)))
    open_windows(connection, timers)
    assert budget.used == CONNECTION_BYTES


def test_discarded_pieces_are_not_charged_while_the_client_stalls() -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    connection.receive(f.frame(f.SETTINGS, 0, f.CONNECTION, b"\0\4" + f.number(1 << 20)))
    call.send_large(Parts("events", lambda: [event(1, 4_000_000)]), call.end)
    for _ in range(20):
        timers.callbacks.pop(0)[1]()
        connection.turn()
    assert not call.has_room
    assert connection.connections.budget.unsent - call.queued_bytes < STEP_BYTES


def test_response_can_be_larger_than_the_budget() -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    connection.connections.budget.limit = 1_000_000
    parts = Parts("events", lambda: [event(revision, 100_000) for revision in range(20)])
    call.send_large(parts, call.end)
    open_windows(connection, timers)
    messages, trailers = read_everything(connection)
    assert (messages[1:], trailers.endswith(b"grpc-status\x010")) == ([parts.encode()], True)
    assert connection.connections.budget.used == CONNECTION_BYTES


def test_message_that_grpc_cannot_frame_is_refused() -> None:
    timers = Timers()
    connection, call = open_watch(timers)
    part = event(1, 1 << 20)
    call.send_large(Parts("events", lambda: [part] * 4096), call.end)
    timers.run()
    messages, trailers = read_everything(connection)
    assert (messages[1:], b"message larger than max" in trailers) == ([], True)


@pytest.mark.parametrize(
    ("timeout", "times", "error"),
    [(b"500m", [0.5], b"context deadline exceeded"), (b"500", [], b"invalid grpc-timeout: 500")],
)
def test_deadline_cancels_a_waiting_call(timeout: bytes, times: list[float], error: bytes) -> None:
    timers, services = Timers(), FakeServices()
    fields = call_of("KV.Range") + field(b"grpc-timeout", timeout)
    methods = GrpcServer(services.methods, Scheduler(timers.call_later, float))
    connection = OneConnection(methods.open)
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    request = prefixed(RangeRequest(b"later"))
    connection.receive(
        head(1, fields, end=False) + f.frame(f.DATA, f.END_STREAM, f.number(1), request)
    )
    assert timers.run() == times
    connection.turn()
    assert error in connection.take()
    assert services.pending
    assert services.cancelled == services.pending


def test_overlapping_calls_keep_their_own_deadlines() -> None:
    timers = Timers()
    methods = GrpcServer(FakeServices().methods, Scheduler(timers.call_later, float))
    connection = OneConnection(methods.open)
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    for stream, timeout in ((1, b"1S"), (3, b"2S"), (5, None)):
        deadline = field(b"grpc-timeout", timeout) if timeout else b""
        connection.receive(head(stream, call_of("KV.Range") + deadline, end=False))
    for stream in (1, 3, 5):
        request = prefixed(RangeRequest(b"later"))
        connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(stream), request))
    assert timers.run() == [1, 2]


def test_stream_with_an_invalid_deadline_is_cancelled() -> None:
    services = FakeServices()

    def watch(call: Any) -> Watch:
        services.watches.append(Watch(services, call))
        return services.watches[0]

    methods = GrpcServer({"Watch.Watch": watch}, Scheduler(Timers().call_later, float))
    connection = OneConnection(methods.open)
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    connection.receive(head(1, call_of("Watch.Watch") + field(b"grpc-timeout", b"5"), end=False))
    connection.turn()
    assert b"invalid grpc-timeout" in connection.take()
    assert not services.watches


@pytest.mark.parametrize(
    ("flag", "encoding", "code"),
    [(b"\1", b"", b"13"), (b"\1", b"identity", b"13"), (b"\1", b"br", b"12")],
)
def test_compressed_message_needs_a_known_encoding(
    flag: bytes, encoding: bytes, code: bytes
) -> None:
    connection = OneConnection(GrpcServer(FakeServices().methods, Scheduler(never, float)).open)
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    fields = call_of("KV.Put") + (field(b"grpc-encoding", encoding) if encoding else b"")
    connection.receive(
        head(1, fields, end=False) + f.frame(f.DATA, f.END_STREAM, f.number(1), flag + b"\0\0\0\1x")
    )
    trailers = connection.take()
    assert field(b"grpc-status", code, b"\x40") in trailers
    assert (b"grpc-accept-encoding" in trailers) == (code == b"12")


def test_only_grpc_post_requests_are_calls() -> None:
    """A browser can send GET requests and texts to this server from any page."""
    server = GrpcServer(FakeServices().methods, Scheduler(never, float))
    connection = OneConnection(server.open, lambda request: request.respond(404))
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    connection.take()
    put = call_of("KV.Put")
    for stream, (fields, status) in enumerate(
        [
            (put.replace(b"\x83", b"\x82"), field(b":status", b"405", b"\x40")),
            (put.replace(b"application/grpc", b"application/grpx"), b"\x8d"),  # 404
        ]
    ):
        connection.receive(head(2 * stream + 1, fields))
        assert connection.frames()[0].payload.startswith(status)
    assert server.routes[b"/etcdserverpb.KV/Put"].counts.started == 0
