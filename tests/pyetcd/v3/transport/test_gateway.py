"""The JSON gateway in front of a small service."""

import json
from itertools import count
from weakref import ref

import pytest

from pyetcd.base.scheduler import SLICE_SECONDS, Scheduler
from pyetcd.http import Router
from pyetcd.protocol.messages import Encoded, Message, Parts
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import (
    LeaseKeepAliveResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from pyetcd.protocol.v3_errors import (
    CANCELED,
    INVALID_ARGUMENT,
    LEASE_NOT_FOUND,
    OK,
    UNAVAILABLE,
    V3Error,
)
from pyetcd.server.memory.readers import Pin
from pyetcd.v3.transport.call import Call
from pyetcd.v3.transport.counts import CallCounts
from pyetcd.v3.transport.gateway import _DECODER, Gateway
from tests.pyetcd.v3.fake_services import Timers
from tests.support.executed_lines import LineCounter, counts_lines
from tests.support.http import Response, Wire, request

WATCH_A = WatchRequest(create_request=WatchCreateRequest(b"a"))
WATCH_B = WatchRequest(create_request=WatchCreateRequest(b"b"))


class Service:
    """Returns the key and the value of a put, and records all that happens to a watch."""

    def __init__(self) -> None:
        self.call: Call
        self.log: list[Message | str] = []

    def put(self, request: PutRequest, call: Call) -> None:
        self.call = call
        if request.lease:
            raise V3Error(*LEASE_NOT_FOUND)
        call.answer(PutResponse(prev_kv=KeyValue(request.key, value=request.value)))

    def range(self, request: RangeRequest, call: Call) -> None:
        """Answer in parts, or later if there is no key."""
        self.call = call
        kvs = [KeyValue(request.key, version=version) for version in (1, 2, 3)]
        parts = [RangeResponse(kvs=kvs[:2]), RangeResponse(kvs=kvs[2:])]
        if request.key:
            call.answer(Parts("kvs", lambda: [None, RangeResponse(count=3), *parts]))

    def watch(self, call: Call) -> Service:
        self.call = call
        return self

    def on_message(self, message: WatchRequest) -> None:
        self.log.append(message)

    def on_end(self) -> None:
        self.log.append("end")

    def on_cancel(self) -> None:
        self.log.append("cancel")


@pytest.fixture
def service() -> Service:
    return Service()


@pytest.fixture
def timers() -> Timers:
    return Timers()


@pytest.fixture
def counts() -> dict[str, CallCounts]:
    return {}


@pytest.fixture
def wire(service: Service, timers: Timers, counts: dict[str, CallCounts]) -> Wire:
    gateway = Gateway(
        {
            "KV.Put": service.put,
            "KV.Range": service.range,
            "Watch.Watch": service.watch,
            "Lease.LeaseKeepAlive": service.watch,
        },
        Scheduler(timers.call_later, float),
        counts,
        max_message_bytes=3000,
    )
    return Wire(Router(gateway.routes))


def post(wire: Wire, path: str, body: str, *headers: str) -> Response:
    """Send a request; return the newest response."""
    wire.send(request("POST", path, body.encode(), headers))
    return wire.responses()[-1]


def test_half_closed_connection_receives_the_whole_response(wire, timers):
    wire.send(request("POST", "/v3/kv/range", b'{"key": "YQ=="}')).send_eof()
    timers.run()
    assert json.loads(wire.settle().response().body)["count"] == "3"
    assert wire.lost


@pytest.mark.parametrize("has_answered", [True, False])
def test_half_closed_connection_receives_a_stream_that_needs_no_event(
    wire, service, timers, has_answered
):
    wire.send(request("POST", "/v3/lease/keepalive"))
    for is_half_closed in (not has_answered, has_answered):
        if is_half_closed:
            wire.send_eof()
        service.call.send(LeaseKeepAliveResponse())
    service.call.end()
    timers.run()
    assert len(wire.settle().response().chunks) == 2


def test_stopping_server_completes_a_response(wire, timers):
    wire.send(request("POST", "/v3/kv/range", b'{"key": "YQ=="}'))
    wire.protocol.shut_down()
    timers.run()
    assert json.loads(wire.settle().response().body)["count"] == "3"
    assert wire.lost


def test_slow_client_that_is_dropped_keeps_no_watch(wire, service, counts):
    wire.send(request("POST", "/v3/watch"))
    service.call.send(WatchResponse())
    service.call._stream.give_up("is slow")
    wire.settle()
    assert service.log == ["end", "cancel"]
    assert counts["Watch.Watch"].ended == {OK: 0, CANCELED: 1}


def test_call_can_be_aborted_before_its_response_begins(wire, service):
    wire.send(request("POST", "/v3/watch"))
    service.call.give_up("keeps too much")
    assert service.log == ["end", "cancel"]
    assert wire.settle().response().status == 503


@pytest.mark.parametrize("path", ["/v3/kv/put", "/v3beta/kv/put"])
def test_gateway_responds_with_json(wire, path):
    response = post(wire, path, '{"key": "Zm9v", "value": "YmFy"}')
    assert (response.status, response.header("Content-Type")) == (200, "application/json")
    assert response.body == b'{"prev_kv":{"key":"Zm9v","value":"YmFy"}}'


def test_gateway_ignores_a_byte_order_mark(wire):
    assert post(wire, "/v3/kv/put", '\ufeff{"key": "Zm9v"}').body == b'{"prev_kv":{"key":"Zm9v"}}'


@pytest.mark.parametrize("lease", ["7", "7.0", "7e0", '"7"'])
def test_gateway_parses_integers_in_all_forms(wire, lease):
    """The service knows no lease, so it refuses each one except 0."""
    assert post(wire, "/v3/kv/put", f'{{"lease": {lease}}}').status == 404
    assert post(wire, "/v3/kv/put", f'{{"lease": {lease.replace("7", "0")}}}').status == 200


def test_gateway_treats_an_empty_body_as_an_empty_request(wire):
    assert post(wire, "/v3/kv/put", "").body == b'{"prev_kv":{}}'


def test_gateway_refuses_request_with_too_many_fields(service, timers, caplog):
    """Two megabytes of empty objects would occupy a member for seconds."""
    methods, scheduler = {"KV.Put": service.put}, Scheduler(timers.call_later, float)
    wire = Wire(Router(Gateway(methods, scheduler, {}).routes))
    wire.send(request("POST", "/v3/kv/put", b"{}" * 150_000))
    timers.run()
    response = wire.response()
    assert (response.status, b"at most 36000 are allowed" in response.body) == (400, True)
    assert "refused a transaction from" in caplog.text


@pytest.mark.parametrize(
    "body",
    [
        '{"key": "eA=="' + "".join(f', "{name}": 1' for name in range(100_000)) + "}",
        '{"x": [0' + (",2.47" + "03282292" * 9 + "e-324") * 33_000 + "]}",
        '{"key": "eA=="}' * 35_000,
        '{"x": [0' + (", " + "[" * 900 + "]" * 900) * 1000 + "]}",
        '{"name": "' + "x" * 2_000_000 + '"}',
    ],
    ids=["fields", "fractions", "messages", "lists", "text"],
)
@counts_lines
def test_gateway_does_not_loop_over_the_parts_of_a_large_body(service, timers, body):
    """All other clients would wait for that."""
    methods, scheduler = {"KV.Put": service.put}, Scheduler(timers.call_later, float)
    wire = Wire(Router(Gateway(methods, scheduler, {}).routes))
    with LineCounter() as counter:
        wire.send(request("POST", "/v3/kv/put", body.encode()))
        timers.run()
    assert wire.response().status in (200, 400)
    assert 0 < counter.lines < 10_000


def test_gateway_does_not_convert_the_numbers_of_unknown_fields(service, timers):
    """Converting long numbers is so slow that Python would refuse this one."""
    methods, scheduler = {"KV.Put": service.put}, Scheduler(timers.call_later, float)
    wire = Wire(Router(Gateway(methods, scheduler, {}).routes))
    wire.send(request("POST", "/v3/kv/put", b'{"x": %b}' % (b"9" * 5000)))
    timers.run()
    assert wire.response().status == 200


def test_gateway_leaves_fractions_unconverted():
    """A body full of long ones would block the event loop."""
    assert _DECODER.decode("2.47e-324") == b"2.47e-324"


def test_large_requests_of_several_clients_are_parsed_over_several_iterations(service, timers):
    clock = count(step=SLICE_SECONDS).__next__
    gateway = Gateway({"KV.Put": service.put}, Scheduler(timers.call_later, clock), {})
    wires = [Wire(Router(gateway.routes)) for _ in range(3)]
    for wire in wires:
        wire.send(request("POST", "/v3/kv/put", b"{" + b" " * 100_000))
    assert not any(wire.responses() for wire in wires)
    for wire in wires:
        timers.callbacks.pop(0)[1]()
        assert wire.response().status == 400


def test_large_request_is_cancelled_if_its_client_disconnects_before_it_starts(timers):
    """Otherwise, it could get a lock."""
    log = []

    def wait(_: PutRequest, call: Call) -> None:
        call.on_cancel(lambda: log.append("cancelled"))

    wire = Wire(Router(Gateway({"KV.Put": wait}, Scheduler(timers.call_later, float), {}).routes))
    wire.send(request("POST", "/v3/kv/put", b"{}" + b" " * 5000)).send_eof()
    timers.run()
    assert log == ["cancelled"]


def test_large_request_that_has_timed_out_does_not_begin(timers):
    log = []
    methods = {"KV.Put": lambda *_: log.append("put")}
    wire = Wire(Router(Gateway(methods, Scheduler(timers.call_later, float), {}).routes))
    wire.send(request("POST", "/v3/kv/put", b"{}" + b" " * 100_000, ["Grpc-Timeout: 0m"]))
    timers.run()
    assert (wire.response().status, log) == (504, [])


def test_gateway_returns_errors_with_code_and_message(wire):
    response = post(wire, "/v3/kv/put", '{"lease": "5"}')
    assert (response.status, response.header("Content-Type")) == (404, "application/json")
    text = b"etcdserver: requested lease not found"
    assert response.body == b'{"error":"%b","code":5,"message":"%b"}' % (text, text)


@pytest.mark.parametrize(
    "body",
    [
        "{",
        "[]",
        "{}]",
        '{"key": "a*b"}',
        '{"key": 1}',
        '{"lease": 1.5}',
        '{"lease": 1' + "0" * 500 + "}",
        "[" * 2000,
        "\udcff",
    ],
)
def test_gateway_refuses_invalid_json(wire, body):
    wire.send(request("POST", "/v3/kv/put", body.encode("utf-8", "surrogateescape")))
    response = wire.response()
    assert (response.status, json.loads(response.body)["code"]) == (400, 3)


def test_gateway_rejects_an_oversized_request(wire, caplog):
    assert post(wire, "/v3/kv/put", '{"value": "%s"}' % ("A" * 3980)).status == 200
    assert post(wire, "/v3/kv/put", '{"value": "%s"}' % ("A" * 4000)).status == 429
    assert "4013 bytes of JSON" in caplog.text


def test_gateway_joins_the_parts_of_a_large_response(wire, timers):
    wire.send(request("POST", "/v3/kv/range", b'{"key": "YQ=="}'))
    assert wire.response().body == b""
    timers.run()
    kvs = [{"key": "YQ==", "version": version} for version in "123"]
    assert json.loads(wire.response().body) == {"count": "3", "kvs": kvs}


@pytest.mark.parametrize(
    ("header", "seconds"), [("90000m", 90), ("2M", 120), ("1H", 3600), ("5S", 5), ("0n", 0)]
)
def test_call_fails_after_the_client_timeout(wire, service, timers, header, seconds):
    wire.send(request("POST", "/v3/kv/range", headers=[f"Grpc-Timeout: {header}"]))
    assert sum(timers.run()) == seconds
    response = wire.response()
    assert response.status == 504
    assert json.loads(response.body)["message"] == "context deadline exceeded"
    service.call.answer(RangeResponse())
    service.call.fail(V3Error(*LEASE_NOT_FOUND))
    assert wire.response()


@pytest.mark.parametrize("is_stream", [False, True])
def test_response_after_the_client_timeout_releases_its_pins(wire, service, timers, is_stream):
    path = "/v3/watch" if is_stream else "/v3/kv/range"
    wire.send(request("POST", path, headers=["Grpc-Timeout: 1S"]))
    timers.run()
    released: list[Pin] = []
    response, pin = Parts("kvs", lambda: [RangeResponse()]), Pin(released.append, 0)
    response.pins = [pin]
    if is_stream:
        service.call.send_large(response, lambda: None)
    else:
        service.call.answer(response)
    assert released == [pin]


def test_watch_is_cancelled_after_the_client_timeout(wire, service, timers):
    wire.send(request("POST", "/v3/watch", headers=["Grpc-Timeout: 1S"]))
    service.call.send(WatchResponse())
    timers.run()
    assert service.log == ["end", "cancel"]
    assert json.loads(wire.response().chunks[-1])["error"]["code"] == 4


def test_timeout_after_the_response_has_no_effect_and_needs_no_memory(wire, service, timers):
    assert post(wire, "/v3/kv/put", "{}", "Grpc-Timeout: 1S").status == 200
    answered = ref(service.call)
    del service.call
    assert answered() is None
    timers.run()
    assert len(wire.responses()) == 1


@pytest.mark.parametrize("header", ["5", "S", "5s", "-5S", "1.5S", "123456789S"])
def test_invalid_timeout_is_refused(wire, header):
    response = post(wire, "/v3/kv/put", "{}", f"Grpc-Timeout: {header}")
    assert (response.status, json.loads(response.body)["code"]) == (400, 3)
    assert json.loads(response.body)["message"] == f"invalid grpc-timeout: {header}"


def test_requests_are_counted_as_calls(wire, counts):
    post(wire, "/v3/kv/put", "{}")
    post(wire, "/v3/kv/put", "{")
    puts = counts["KV.Put"]
    assert (puts.started, puts.received, puts.sent) == (2, 1, 1)
    assert puts.ended == {OK: 1, INVALID_ARGUMENT: 1}
    assert puts.sent_bytes == len(b'{"prev_kv":{}}')


def test_gateway_refuses_other_http_methods(wire):
    response = wire.send(request("GET", "/v3/kv/put")).response()
    assert (response.status, json.loads(response.body)["code"]) == (501, 12)


def test_gateway_reads_metadata_from_headers(wire, service):
    post(wire, "/v3/kv/put", "{}", "Authorization: secret", "Grpc-Metadata-Token: other")
    assert service.call.metadata("authorization") == "secret"
    assert service.call.metadata("token") == "other"
    assert service.call.metadata("hasleader") == ""


@pytest.mark.sources_only("replaces the certificate of a connection")
@pytest.mark.parametrize("header", ["Accept", "Via", "X-Forwarded-For"])
@pytest.mark.parametrize(("name", "serial"), [("", ""), ("", "1f"), ("alice", "1f")])
def test_certificate_counts_unless_it_belongs_to_a_proxy(
    wire, service, monkeypatch, name, serial, header
):
    monkeypatch.setattr("pyetcd.http.pipeline.Pipeline.common_name", name)
    monkeypatch.setattr("pyetcd.http.request.Request.certificate_serial", serial)
    post(wire, "/v3/kv/put", "{}", f"{header}: root")
    expected = (name, bool(serial)) if header == "Accept" else ("", False)
    assert (service.call.common_name, service.call.has_certificate) == expected


def test_stream_sends_one_line_for_each_message(wire, service, timers):
    wire.send(request("POST", "/v3/watch", b'{"create_request": {"key": "YQ=="}}'))
    assert service.log == [WATCH_A, "end"]
    service.call.send(WatchResponse(created=True))
    service.call.send(Encoded(WatchResponse(watch_id=7).encode()))
    timers.run()
    assert wire.response().chunks == [
        b'{"result":{"created":true}}\n',
        b'{"result":{"watch_id":"7"}}\n',
    ]
    service.call.end()
    assert wire.response().framing == "chunked"


def test_stream_receives_all_messages_of_body(wire, service):
    body = b'{"create_request": {"key": "YQ=="}}\n {"create_request": {"key": "Yg=="}} '
    wire.send(request("POST", "/v3/watch", body))
    assert service.log == [WATCH_A, WATCH_B, "end"]


def test_many_stream_messages_are_handled_over_several_iterations(wire, service, timers):
    wire.send(request("POST", "/v3/watch", b'{"create_request": {"key": "YQ=="}}' * 50))
    assert service.log == [WATCH_A] * 20
    timers.run()
    assert service.log == [*[WATCH_A] * 50, "end"]


def test_stream_ends_with_error_on_last_line(wire, service):
    wire.send(request("POST", "/v3/watch"))
    service.call.send(WatchResponse())
    service.call.fail(V3Error(*LEASE_NOT_FOUND))
    response = wire.response()
    assert (response.status, response.framing) == (200, "chunked")
    error = json.loads(response.chunks[-1])["error"]
    assert (error["code"], error["grpc_code"], error["http_code"]) == (5, 5, 404)


def test_stream_that_fails_immediately_has_the_error_status(wire, service):
    wire.send(request("POST", "/v3/watch"))
    service.call.fail(V3Error(*LEASE_NOT_FOUND))
    response = wire.response()
    assert (response.status, json.loads(response.body)["error"]["code"]) == (404, 5)


@pytest.mark.parametrize("has_answered", [True, False])
def test_watch_is_cancelled_when_client_disconnects(wire, service, counts, has_answered):
    wire.send(request("POST", "/v3/watch"))
    service.call.on_cancel(lambda: service.log.append("cancelled call"))
    if has_answered:
        service.call.send(WatchResponse())
    wire.disconnect()
    assert service.log == ["end", "cancel", "cancelled call"]
    service.call.send(WatchResponse())
    assert counts["Watch.Watch"].ended == {OK: 0, CANCELED: 1}


def test_watch_is_notified_of_shutdown(wire, service, counts):
    wire.send(request("POST", "/v3/watch"))
    service.call.send(WatchResponse())
    wire.protocol.shut_down()
    assert service.log == ["end", "cancel"]
    assert json.loads(wire.response().chunks[-1])["error"]["code"] == 14
    assert counts["Watch.Watch"].ended == {OK: 0, UNAVAILABLE: 1}


def test_pending_responses_are_not_encoded_for_a_disconnected_client(wire, service, counts):
    """Thousands of them would hold up all others."""
    wire.send(request("POST", "/v3/watch"))
    for _ in range(50):
        service.call.send(WatchResponse())
    service.call.end()
    wire.disconnect()
    assert (counts["Watch.Watch"].sent, counts["Watch.Watch"].ended) == (1, {OK: 1})


def test_pending_responses_are_sent_before_a_shutdown(wire, service):
    wire.send(request("POST", "/v3/watch"))
    for _ in range(50):
        service.call.send(WatchResponse())
    service.call.end()
    wire.protocol.shut_down()
    assert len(wire.response().chunks) == 50


def test_large_message_does_not_overtake_queued_ones(wire, service, timers):
    wire.send(request("POST", "/v3/watch"))
    for number in range(1, 500):
        service.call.send(WatchResponse(watch_id=number))
    service.call.send_large(WatchResponse(watch_id=500), service.call.end)
    timers.run()
    ids = [int(json.loads(chunk)["result"]["watch_id"]) for chunk in wire.response().chunks]
    assert ids == list(range(1, 501))


@pytest.mark.parametrize("has_large_message", [False, True])
def test_queued_messages_count_as_backlog_and_memory_until_they_are_sent(
    wire, service, timers, has_large_message
):
    wire.send(request("POST", "/v3/watch"))
    call, budget = service.call, wire.listener.budget
    call.send(WatchResponse())
    used = budget.used
    for _ in range(2):
        call.send(Encoded(WatchResponse(cancel_reason="x" * (budget.window // 2)).encode()))
    assert call.is_backlogged
    assert budget.used > used + budget.window
    if has_large_message:
        call.send_large(WatchResponse(), lambda: None)
    timers.run()
    wire.settle()
    assert not call.is_backlogged
    assert budget.used <= used


def test_stream_is_backlogged_while_its_client_does_not_read(wire, service, timers):
    wire.send(request("POST", "/v3/watch"))
    service.call.send(WatchResponse())
    assert not service.call.is_stalled
    wire.transport.blocked = True
    for _ in range(3):
        service.call.send(WatchResponse(cancel_reason="x" * wire.listener.budget.window))
        timers.run()
    assert service.call.is_backlogged


def test_stream_continues_after_a_large_message(wire, service, timers, counts):
    wire.send(request("POST", "/v3/watch"))
    for _ in range(2):
        service.call.send_large(WatchResponse(), lambda: None)
        timers.run()
        service.call.send(WatchResponse())
    assert len(wire.settle().response().chunks) == counts["Watch.Watch"].sent == 4


def test_nothing_is_sent_after_a_stream_error(wire, service, timers):
    wire.send(request("POST", "/v3/watch"))
    for _ in range(3):
        service.call.send(WatchResponse())
    service.call.fail(V3Error(*LEASE_NOT_FOUND))
    service.call.send(WatchResponse())
    service.call.end()
    timers.run()
    assert [[*json.loads(chunk)] for chunk in wire.response().chunks] == [["result"]] * 3 + [
        ["error"]
    ]


def test_large_response_is_encoded_as_fast_as_its_client_reads(wire, service, timers):
    wire.transport.blocked = True
    wire.send(request("POST", "/v3/kv/range"))
    service.call.answer(RangeResponse(kvs=[KeyValue(value=bytes(3_000_000))]))
    for _ in range(20):
        timers.callbacks.pop(0)[1]()
    assert wire.listener.budget.unsent < 1_000_000
    wire.transport.blocked = False
    wire.transport.take(1 << 30)
    timers.run()
    assert len(json.loads(wire.response().body)["kvs"][0]["value"]) == 4_000_000


def test_error_within_a_large_response_breaks_the_connection(wire, service):
    wire.send(request("POST", "/v3/kv/range", b'{"key": "YQ=="}'))
    service.call.fail(V3Error(*LEASE_NOT_FOUND))
    assert wire.transport.aborted
