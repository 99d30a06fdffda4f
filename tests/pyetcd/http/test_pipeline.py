"""Order of answers, back-pressure, disconnects and shutdown."""

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.http.outbox import UNREAD_SECONDS
from pyetcd.http.pipeline import Limits
from pyetcd.http.protocol import REQUESTS_PER_ITERATION
from tests.pyetcd.http.handlers import Later, Streaming, bodies
from tests.support.http import Wire, answer_with, request


@pytest.mark.slow
@pytest.mark.every_build
@given(st.permutations(range(6)))
@settings(max_examples=60, deadline=None)
def test_responses_are_sent_in_request_order(order: list[int]) -> None:
    later = Later()
    wire = Wire(later).send(b"".join(request("GET", f"/{i}") for i in range(6)))
    for index in order:
        later.respond(index)
    assert bodies(wire) == [b"/%d" % i for i in range(6)]


def test_safe_requests_overlap_up_to_limit() -> None:
    later = Later()
    wire = Wire(later, Limits(pipelined=3)).send(
        b"".join(request("GET", f"/{i}") for i in range(5))
    )
    assert later.paths == [b"/0", b"/1", b"/2"]
    later.respond(1)
    assert later.paths == [b"/0", b"/1", b"/2"]
    later.respond(0)
    assert len(later.paths) == 5
    for index in (4, 3, 2):
        later.respond(index)
    assert bodies(wire) == [b"/%d" % i for i in range(5)]


def test_unsafe_request_runs_alone() -> None:
    later = Later()
    wire = Wire(later).send(
        b"".join(request(m, f"/{m}{i}") for i, m in enumerate(["GET", "PUT", "PUT", "GET", "GET"]))
    )
    for index, started in enumerate([1, 2, 3, 5]):
        assert len(later.paths) == started
        later.respond(index)
    later.respond(4)
    assert bodies(wire) == [b"/GET0", b"/PUT1", b"/PUT2", b"/GET3", b"/GET4"]


def test_many_waiting_requests_start_without_recursion() -> None:
    later = Later()
    wire = Wire(lambda got: later(got) if got.path == b"/0" else got.respond(200, b"", got.path))
    wire.send(request("PUT", "/0") + b"".join(request("PUT", f"/{i}") for i in range(1, 3000)))
    later.respond(0)
    assert bodies(wire) == [b"/%d" % i for i in range(3000)]


@pytest.mark.parametrize(
    "waiting", [b"".join([request("PUT", "/1")] * 2), request("PUT", "/1", b"x" * 70_000)]
)
def test_reading_pauses_while_too_many_requests_wait(waiting: bytes) -> None:
    later = Later()
    wire = Wire(later, Limits(pipelined=2)).send(request("PUT", "/0"))
    assert wire.transport.reading
    wire.send(waiting)
    assert not wire.transport.reading
    for index in range(1 + waiting.count(b"HTTP")):
        later.respond(index)
    assert wire.transport.reading


def test_client_is_dropped_if_reading_pauses_too_long() -> None:
    """The server does not notice a disconnected client while reading is paused."""
    later = Later()
    limits = Limits(pipelined=1)
    wire = Wire(later, limits).send(request("PUT", "/0"), request("PUT", "/1"))
    wire.pass_seconds(UNREAD_SECONDS)
    assert not wire.lost
    wire.pass_seconds(1)
    assert wire.lost
    later.respond(0)
    assert len(later.requests) == 1


def test_requests_of_a_stalled_client_wait() -> None:
    later = Later()
    wire = Wire(later)
    wire.transport.blocked = True
    wire.send(request("GET", "/0") + request("GET", "/1"))
    later.requests[0].respond(200, b"", b"x" * 100_000)
    wire.send(request("GET", "/2"))
    assert later.paths == [b"/0", b"/1"]
    wire.transport.blocked = False
    wire.transport.take(200_000)
    assert later.paths == [b"/0", b"/1", b"/2"]


def test_requests_wait_if_the_socket_fills_up_again_before_they_resume() -> None:
    callbacks: list[Callable[[], None]] = []
    later = Later()
    wire = Wire(later)
    wire.listener._shared.call_soon = callbacks.append
    wire.protocol.pause_writing()
    wire.send(request())
    for is_full_again in True, False:
        wire.protocol.resume_writing()
        if is_full_again:
            wire.protocol.pause_writing()
        callbacks.pop()()
        assert len(later.requests) == (0 if is_full_again else 1)


def test_stalled_client_is_dropped() -> None:
    wire = Wire(answer_with(200, b"x" * 100_000))
    wire.transport.blocked = True
    wire.send(request()).pass_seconds(9)
    wire.transport.take(1)
    wire.pass_seconds(UNREAD_SECONDS)
    assert not wire.lost
    wire.pass_seconds(3)
    assert wire.lost


def test_client_is_dropped_only_after_it_has_stopped_reading() -> None:
    wire = Wire(answer_with(200, bytes(100_000)))
    wire.transport.blocked = True
    wire.send(request())
    for _ in range(2):
        wire.pass_seconds(UNREAD_SECONDS - 1)
        assert not wire.lost
        wire.transport.take(1)
    assert wire.pass_seconds(UNREAD_SECONDS + 3).lost


def test_disconnect_notifies_streams_and_waiting_requests() -> None:
    later, streaming = Later(), Streaming()
    wire = Wire(lambda got: (streaming if got.path == b"/s" else later)(got))
    wire.send(request("GET", "/0") + request("GET", "/s") + request("GET", "/1"))
    gone: list[str] = []
    later.requests[1].on_disconnect = lambda: gone.append("poll")
    wire.disconnect()
    assert (gone, streaming.gone) == (["poll"], [0])
    later.respond(0)
    later.respond(1)
    streaming.streams[0].write(b"x")
    streaming.streams[0].finish()
    assert wire.sent == b""
    assert wire.listener.connections == 0


def test_disconnect_after_the_response_triggers_no_callback() -> None:
    later = Later()
    wire = Wire(later).send(request())
    gone: list[str] = []
    later.requests[0].on_disconnect = lambda: gone.append("poll")
    later.respond(0)
    wire.disconnect()
    assert gone == []


def test_half_closed_connection_still_receives_responses() -> None:
    later = Later()
    wire = Wire(later).send(request("PUT", "/0") + request("PUT", "/1")).send_eof()
    later.respond(0)
    later.respond(1)
    wire.settle()
    assert bodies(wire) == [b"/0", b"/1"]
    assert wire.responses()[1].header("Connection") == "close"
    assert wire.lost


@pytest.mark.parametrize("is_finite", [True, False])
def test_half_closed_connection_receives_responses_that_need_no_event(is_finite: bool) -> None:
    later = Later()
    wire = Wire(later, Limits(half_open_seconds=5)).send(request())
    gone: list[str] = []
    later.requests[0].on_disconnect = lambda: gone.append("poll")
    later.requests[0].is_finite = is_finite
    wire.send_eof()
    assert wire.lost is not is_finite
    wire.pass_seconds(5)
    assert wire.lost is not is_finite
    wire.pass_seconds(1)
    assert wire.lost
    assert gone == ["poll"]


def test_half_closed_connection_does_not_wait_for_events_forever() -> None:
    """The second request begins to wait when the first one is answered."""
    later = Later()
    wire = Wire(later, Limits(half_open_seconds=5)).send(request("PUT", "/0") + request())
    wire.send_eof()
    later.respond(0)
    gone: list[str] = []
    later.requests[1].start_stream(200, b"", lambda: gone.append("watch"))
    assert not wire.pass_seconds(5).lost
    assert wire.pass_seconds(1).lost
    assert gone == ["watch"]


def test_half_closed_connection_gets_the_full_timeout_however_old_its_request_is() -> None:
    wire = Wire(Later(), Limits(half_open_seconds=5)).send(request("PUT")).pass_seconds(5)
    assert not wire.send_eof().pass_seconds(5).lost
    assert wire.pass_seconds(1).lost


def test_half_closed_tls_connection_is_closed() -> None:
    later = Later()
    assert Wire(later, tls=True).send(request()).send_eof().lost


def test_half_closed_connection_terminates_streams() -> None:
    streaming = Streaming()
    assert Wire(streaming).send(request()).send_eof().lost
    assert streaming.gone == [0]


@pytest.mark.parametrize("parts", [[], [request()], [request()[:9]]])
def test_half_closed_idle_connection_is_closed(parts: list[bytes]) -> None:
    assert Wire(answer_with(200)).send(*parts).send_eof().lost


@pytest.mark.parametrize("parts", [[], [request()], [request()[:9]]])
def test_shutdown_closes_idle_connection_at_once(parts: list[bytes]) -> None:
    wire = Wire(answer_with(200)).send(*parts)
    wire.protocol.shut_down()
    assert wire.settle().lost


def test_shutdown_waits_for_the_body_of_a_request() -> None:
    """Otherwise, a client that has just sent the body cannot know whether it was executed."""
    data = request("PUT", "/0", b"body", ["Expect: 100-continue"])
    later = Later()
    wire = Wire(later).send(data[:-4])
    wire.protocol.shut_down()
    wire.send(b"body" + request("PUT", "/1"))
    assert [received.body for received in later.requests] == [b"body"]
    later.respond(0)
    assert wire.settle().lost
    assert b"Connection: close" in wire.sent
    assert len(later.requests) == 1


def test_shutdown_does_not_wait_for_an_incomplete_request_behind_a_stream() -> None:
    streaming = Streaming()
    wire = Wire(streaming).send(request() + request("PUT", body=b"body")[:-1])
    wire.protocol.shut_down()
    assert (streaming.gone, wire.response().framing) == ([0], "chunked")


def test_shutdown_completes_only_started_requests() -> None:
    later = Later()
    wire = Wire(later).send(request("GET", "/0") + request("GET", "/1") + request("PUT", "/2"))
    wire.protocol.shut_down()
    wire.send(request("GET", "/3"))
    later.respond(1)
    later.respond(0)
    wire.settle()
    assert bodies(wire) == [b"/0", b"/1"]
    assert wire.responses()[1].header("Connection") == "close"
    assert wire.lost


def test_shutdown_ends_streams_with_last_chunk() -> None:
    streaming = Streaming()
    wire = Wire(streaming).send(request())
    streaming.streams[0].write(b"abc")
    wire.protocol.shut_down()
    response = wire.settle().response()
    assert (response.framing, response.body) == ("chunked", b"abc")
    assert streaming.gone == [0]
    assert wire.lost


def test_shutdown_does_not_notify_finished_stream() -> None:
    later, streaming = Later(), Streaming()
    wire = Wire(lambda got: (later if got.path == b"/0" else streaming)(got))
    wire.send(request("GET", "/0") + request("GET", "/1"))
    streaming.streams[0].finish()
    wire.protocol.shut_down()
    later.respond(0)
    assert [r.framing for r in wire.responses()] == ["length", "chunked"]
    assert streaming.gone == []


def test_shutdown_notifies_waiting_request() -> None:
    later = Later()
    wire = Wire(later).send(request())
    gone: list[str] = []
    later.requests[0].on_disconnect = lambda: gone.append("poll")
    wire.protocol.shut_down()
    assert wire.settle().lost
    assert gone == ["poll"]


def fail(*_: object) -> None:
    """Fail like a handler with a bug."""
    raise ZeroDivisionError


def test_failing_handler_drops_connection() -> None:
    wire = Wire(fail).send(request() + request())
    assert [type(crash) for crash in wire.crashes] == [ZeroDivisionError]
    assert (wire.lost, wire.sent) == (True, b"")


def test_failing_disconnect_callback_does_not_stop_others() -> None:
    later, gone = Later(), []
    wire = Wire(later).send(request() + request())
    later.requests[0].on_disconnect = fail
    later.requests[1].on_disconnect = lambda: gone.append(1)
    wire.disconnect()
    assert [type(crash) for crash in wire.crashes] == [ZeroDivisionError]
    assert gone == [1]


def test_requests_from_one_read_start_over_several_iterations() -> None:
    """Other clients must not wait for thousands of requests."""
    turns: list[Callable[[], None]] = []
    wire = Wire(answer_with(200))
    wire.listener._shared.call_soon = turns.append
    wire.send(request() * (2 * REQUESTS_PER_ITERATION + 1) + b"nonsense\r\n\r\n")
    for count in (REQUESTS_PER_ITERATION, 2 * REQUESTS_PER_ITERATION):
        assert len(wire.responses()) == count
        assert not wire.transport.reading
        (go_on,) = turns
        turns.clear()
        go_on()
    assert [response.status for response in wire.responses()][-2:] == [200, 400]
    assert wire.transport.reading
    assert turns == []


def test_short_chunks_are_read_over_several_iterations() -> None:
    """Other clients must not wait for a body with thousands of them."""
    turns: list[Callable[[], None]] = []
    later = Later()
    wire = Wire(later)
    wire.listener._shared.call_soon = turns.append
    head = request("PUT", headers=["Transfer-Encoding: chunked"])
    wire.send(head + b"6\r\nabcdef\r\n" * 10_000 + b"0\r\n\r\n" + request())
    count = 0
    while turns:
        assert not wire.transport.reading
        assert later.requests == []
        turns.pop()()
        count += 1
    assert 5 < count < 20
    assert later.requests[0].body == b"abcdef" * 10_000
    later.requests[0].respond(200, b"", b"")
    assert [received.method for received in later.requests] == [b"PUT", b"GET"]
    assert wire.transport.reading


def test_reading_resumes_after_the_deferred_part_of_an_incomplete_body() -> None:
    callbacks: list[Callable[[], None]] = []
    wire = Wire(Later())
    wire.listener._shared.call_soon = callbacks.append
    wire.send(request("PUT", headers=["Transfer-Encoding: chunked"]) + b"1\r\na\r\n" * 3000)
    assert not wire.transport.reading
    while callbacks:
        callbacks.pop()()
    assert wire.transport.reading


def test_deferred_requests_are_dropped_with_connection() -> None:
    turns: list[Callable[[], None]] = []
    later = Later()
    wire = Wire(later)
    wire.listener._shared.call_soon = turns.append
    wire.send(request() * (REQUESTS_PER_ITERATION + 1))
    wire.disconnect()
    turns[0]()
    assert len(later.requests) == REQUESTS_PER_ITERATION
