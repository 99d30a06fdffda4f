"""A large directory is sent in pieces, as fast as the client reads."""

import json
from itertools import count, pairwise

import pytest

from pyetcd.base.scheduler import SLICE_SECONDS
from pyetcd.http.budget import WINDOW_BYTES
from tests.pyetcd.v2.api.direct import NOW, Client
from tests.support.executed_lines import LineCounter, counts_lines, lines_of

NODES = 3_000
VALUE = b"x" * 1_000


def client_with_many_keys() -> Client:
    """Return a client of a member whose listing has three megabytes."""
    client = Client()
    for number in range(NODES):
        client.store.set(f"/d/{number}", VALUE.decode(), NOW)
    # Each step needs the time of a turn.
    client.server.scheduler.clock = count(step=SLICE_SECONDS).__next__
    return client


@pytest.mark.slow
@pytest.mark.every_build
def test_large_listing_is_sent_over_several_iterations():
    client = client_with_many_keys()
    wire = client.begin("GET", "/d")
    turns = 0
    while client.server.timers:
        assert client.run_timers() == [0.0]
        turns += 1
    answer = wire.response()
    assert (answer.framing, answer.header("X-Etcd-Index")) == ("chunked", str(NODES))
    assert turns + 1 >= len(answer.chunks) > 20
    assert max(map(len, answer.chunks)) < 70_000
    whole = client.store.get("/d", NOW)
    assert answer.body == whole.body()


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("path", ["/d", "/large"])
def test_large_responses_are_interleaved(path: str):
    client = client_with_many_keys()
    client.store.set("/large", "x" * 100_000, NOW)
    wires = [client.begin("GET", path) for _ in range(20)]
    written = [0, sum(len(wire.transport.writes) for wire in wires)]
    while client.server.timers:
        client.run_timers()
        written.append(sum(len(wire.transport.writes) for wire in wires))
    assert max(after - before for before, after in pairwise(written)) <= 4
    assert len({wire.response().body for wire in wires}) == 1


@pytest.mark.slow
@pytest.mark.every_build
def test_large_listing_for_slow_client_pauses():
    client = client_with_many_keys()
    wire = client.begin("GET", "/d")
    wire.transport.blocked = True
    for _ in range(100):
        client.run_timers()
    buffered = wire.listener.budget.unsent
    assert WINDOW_BYTES < buffered - len(wire.transport.buffer) < WINDOW_BYTES + 70_000
    assert min(client.run_timers()) > 0  # only a poll
    wire.transport.blocked = False
    wire.transport.take(buffered)
    while client.server.timers:
        client.run_timers()
    assert len(json.loads(wire.response().body)["node"]["nodes"]) == NODES


def test_large_listing_stops_after_disconnect():
    client = client_with_many_keys()
    wire = client.begin("GET", "/d")
    client.run_timers()
    wire.disconnect()
    for _ in range(2):
        client.run_timers()
    assert client.server.timers == []


def test_half_closed_connection_receives_whole_listing():
    """In HTTP/1.0, nothing would show that the rest is missing."""
    client = client_with_many_keys()
    wire = client.begin("GET", "/d", version="1.0").send_eof()
    while client.server.timers:
        client.run_timers()
    assert len(json.loads(wire.settle().response().body)["node"]["nodes"]) == NODES
    assert wire.lost


@pytest.mark.slow
@pytest.mark.every_build
def test_stopping_server_completes_large_listing():
    client = client_with_many_keys()
    wire = client.begin("GET", "/d")
    client.run_timers()
    wire.protocol.shut_down()
    while client.server.timers:
        client.run_timers()
    assert len(json.loads(wire.response().body)["node"]["nodes"]) == NODES
    assert wire.settle().lost


def test_large_listing_interrupted_by_stop_is_an_error_for_client():
    client = client_with_many_keys()
    wire = client.begin("GET", "/d")
    client.run_timers()
    wire.protocol.shut_down()
    # The listener does this when its time is over.
    wire.protocol.abort()
    assert wire.transport.aborted
    assert wire.response().framing == "chunked, not ended"


@pytest.mark.slow
@pytest.mark.every_build
def test_large_listing_has_no_later_writes():
    client = client_with_many_keys()
    wire = client.begin("GET", "/d")
    client.store.delete("/d/2999", NOW)
    while client.server.timers:
        client.run_timers()
    assert len(json.loads(wire.response().body)["node"]["nodes"]) == NODES


@pytest.mark.slow
@pytest.mark.extended
@counts_lines
@pytest.mark.parametrize("query", ["", "?sorted=true", "?recursive=true&sorted=true"])
def test_huge_listing_does_little_of_its_work_in_each_iteration(query: str):
    client = Client()
    client.server.scheduler.clock = count(step=SLICE_SECONDS).__next__
    for number in range(100_000):
        client.store.set(f"/d/{number * 7919 % 100_000:06d}", "v", NOW)

    with LineCounter() as first:
        wire = client.begin("GET", f"/d{query}")
    turns = [first.lines]
    while client.server.timers:
        turns.append(lines_of(client.run_timers))
    assert wire.response().body.count(b'"value"') == 100_000
    assert max(turns) < sum(turns) / 20
