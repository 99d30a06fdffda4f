"""Polls and streams of events."""

import gc
import json
from collections.abc import Callable
from itertools import count

import pytest

from pyetcd.base.scheduler import SLICE_SECONDS
from pyetcd.v2.api.watch import HEAD_SECONDS, WATCHERS_PER_STEP, Watches
from pyetcd.v2.store import PathWatcher, Store
from tests.pyetcd.v2.api.direct import NOW, Client
from tests.support.http import Response, Wire


def head(wire: Wire) -> Response:
    """Return the answer to a watch so far."""
    (response,) = wire.responses("GET")
    return response


def seen(wire: Wire) -> list[tuple[str, str, int]]:
    """Return the received events as (action, key, index)."""
    events = [json.loads(chunk) for chunk in head(wire).chunks]
    return [
        (event["action"], event["node"]["key"], event["node"]["modifiedIndex"]) for event in events
    ]


def send_all(client: Client) -> None:
    """Let all watches send their heads and events."""
    while client.server.timers:
        client.run_timers()


def is_ended(wire: Wire) -> bool:
    """Return whether the answer is complete."""
    return head(wire).framing == "chunked"


@pytest.mark.parametrize("stream", ["false", "true"])
def test_long_poll_sends_its_headers_promptly(stream: str):
    """Go's clients have a timeout for it."""
    client = Client()
    client.put("/k")
    wire = client.begin("GET", f"/k?wait=true&stream={stream}")
    client.put("/other")
    if stream == "false":
        assert (client.run_timers(), wire.sent) == ([HEAD_SECONDS], b"")
        assert client.run_timers() == [0.0]
    response = head(wire)
    assert (response.status, response.framing) == (200, "chunked, not ended")
    assert response.header("Content-Type") == "application/json"
    assert response.header("X-Etcd-Cluster-Id") == "c1"
    assert response.header("X-Etcd-Index") == "1"
    assert response.header("X-Raft-Index") == "1"
    assert response.header("X-Raft-Term") == "3"
    assert response.chunks == []


def test_long_poll_returns_the_next_event():
    client = Client()
    client.put("/k", "old")
    wire = client.begin("GET", "/k?wait=true")
    send_all(client)
    put = client.put("/k", "new")
    client.run_timers()
    assert head(wire).chunks == [put.body]
    assert is_ended(wire)
    assert client.store.watcher_count == 0
    assert not wire.transport.closing
    client.put("/k", "newer")
    assert len(head(wire).chunks) == 1
    assert len(wire.transport.writes) == 2


def test_early_event_is_sent_together_with_the_headers():
    client = Client()
    client.put("/k", "old")
    wire = client.begin("GET", "/k?wait=true")
    put = client.put("/k", "new")
    client.run_timers()
    assert head(wire).chunks == [put.body]
    assert head(wire).header("X-Etcd-Index") == "1"
    assert is_ended(wire)
    assert len(wire.transport.writes) == 1
    send_all(client)
    assert client.server.timers == []
    assert len(wire.transport.writes) == 1


def test_later_long_poll_delays_its_headers_equally_long():
    client = Client()
    first = client.begin("GET", "/k?wait=true")
    client.run_timers()
    second = client.begin("GET", "/k?wait=true")
    assert client.run_timers() == [0.0, HEAD_SECONDS]
    assert (len(first.transport.writes), len(second.transport.writes)) == (1, 0)
    assert client.run_timers() == [0.0]
    assert (len(first.transport.writes), len(second.transport.writes)) == (1, 1)
    assert client.server.timers == []


def test_watch_without_recursive_sees_one_key():
    client = Client()
    plain = client.begin("GET", "/d?wait=true")
    recursive = client.begin("GET", "/d?wait=true&recursive=true")
    send_all(client)
    client.put("/other")
    client.put("/d/k")
    client.run_timers()
    assert (seen(plain), seen(recursive)) == ([], [("set", "/d/k", 2)])


def test_stream_continues_until_disconnect():
    client = Client()
    wire = client.begin("GET", "/k?wait=true&stream=true")
    for _ in range(3):
        client.put("/k")
    client.ask("DELETE", "/k")
    client.run_timers()
    # A stream on the deleted key itself receives two events.
    assert seen(wire) == [("set", "/k", index) for index in (1, 2, 3)] + [("delete", "/k", 4)] * 2
    assert not is_ended(wire)
    assert client.store.watcher_count == 1


@pytest.mark.parametrize("turns", [0, 1, 2])
@pytest.mark.parametrize("stream", ["false", "true"])
def test_disconnect_removes_watcher(stream: str, turns: int):
    client = Client()
    wire = client.begin("GET", f"/k?wait=true&stream={stream}")
    for _ in range(turns):
        client.run_timers()
    written = wire.sent
    assert client.store.watcher_count == 1
    wire.disconnect()
    assert client.store.watcher_count == 0
    client.put("/k")
    send_all(client)
    assert wire.sent == written
    assert client.server.timers == []


def lose_events(client: Client) -> None:
    """Install a snapshot whose index is later than the history of the store."""
    newer = Store()
    for _ in range(1_100):
        newer.set("/k", "v", NOW)
    client.store.install(newer)


@pytest.mark.parametrize("turns", [0, 2])
@pytest.mark.parametrize("query", ["", "&stream=true", "&stream=true&waitIndex=1"])
@pytest.mark.parametrize(
    "end",
    [
        lambda client, wire: client.put("/k"),
        lambda client, wire: wire.disconnect(),
        lambda client, wire: wire.protocol.shut_down(),
        lambda client, wire: lose_events(client),
    ],
    ids=["event", "left", "shut", "lost"],
)
@pytest.mark.usefixtures("collector_off")
def test_closed_watch_leaves_no_reference_cycle(
    end: Callable[[Client, Wire], None], query: str, turns: int
):
    client = Client()
    client.put("/k")
    wire = client.begin("GET", f"/k?wait=true{query}")
    for _ in range(turns):
        client.run_timers()
    end(client, wire)
    if not wire.lost:
        wire.disconnect()
    send_all(client)
    assert client.store.watcher_count == 0
    assert not [thing for thing in gc.get_objects() if isinstance(thing, PathWatcher)]


def test_watch_from_past_index_is_served_from_history():
    client = Client()
    for _ in range(3):
        client.put("/k")
    wire = client.begin("GET", "/k?wait=true&waitIndex=2")
    assert seen(wire) == [("set", "/k", 2)]
    assert is_ended(wire)
    assert head(wire).header("X-Etcd-Index") == "3"
    assert client.store.watcher_count == 0
    assert len(wire.transport.writes) == 1


def test_stream_from_past_index_gets_one_event():
    """etcd does not register such a watcher."""
    client = Client()
    for _ in range(3):
        client.put("/k")
    wire = client.begin("GET", "/k?wait=true&stream=true&waitIndex=2")
    client.put("/k")
    client.run_timers()
    assert seen(wire) == [("set", "/k", 2)]
    assert not is_ended(wire)
    assert client.store.watcher_count == 0
    wire.disconnect()


def test_watch_from_future_index_ignores_earlier_events():
    client = Client()
    wire = client.begin("GET", "/k?wait=true&waitIndex=3")
    send_all(client)
    client.put("/k")
    client.put("/k")
    assert seen(wire) == []
    client.put("/k")
    client.run_timers()
    assert seen(wire) == [("set", "/k", 3)]


def test_watch_from_index_before_history_is_refused():
    client = Client()
    for _ in range(1_100):
        client.store.set("/k", "v", NOW)
    answer = client.ask("GET", "/k?wait=true&waitIndex=5")
    assert answer.status == 400
    assert json.loads(answer.body)["errorCode"] == 401
    assert answer.header("X-Etcd-Index") == "1100"
    assert client.store.watcher_count == 0


@pytest.mark.parametrize("turns", [0, 2])
@pytest.mark.parametrize("stream", ["false", "true"])
def test_watch_that_lost_events_closes_without_an_event(stream: str, turns: int):
    client = Client()
    wire = client.begin("GET", f"/k?wait=true&stream={stream}")
    for _ in range(turns):
        client.run_timers()
    lose_events(client)
    assert seen(wire) == []
    assert is_ended(wire)
    assert client.store.watcher_count == 0


def test_watchers_share_the_chunk_of_an_event():
    client = Client()
    wires = [client.begin("GET", "/k?wait=true&stream=true") for _ in range(3)]
    client.put("/k")
    client.run_timers()
    frames = [wire.transport.writes[-1] for wire in wires]
    assert frames[0] is frames[1] is frames[2]


def test_stream_writes_are_spread_over_several_iterations():
    client = Client()
    client.server.scheduler.clock = count(step=SLICE_SECONDS).__next__
    wires = [client.begin("GET", "/?wait=true&stream=true&recursive=true") for _ in range(200)]
    client.put("/a")
    assert client.run_timers() == [0.0]
    assert [len(wire.transport.writes) for wire in wires] == [2] * 64 + [1] * 136
    client.put("/b")
    while client.server.timers:
        assert client.run_timers() == [0.0]
    assert [len(wire.transport.writes) for wire in wires] == [3] * 64 + [2] * 136
    assert {tuple(seen(wire)) for wire in wires} == {(("set", "/a", 1), ("set", "/b", 2))}


def test_streams_of_different_keys_get_their_own_events():
    client = Client()
    wires = {key: client.begin("GET", f"{key}?wait=true&stream=true") for key in ("/a", "/b")}
    for key in ("/a", "/b", "/a", "/b"):
        client.put(key)
    client.run_timers()
    assert seen(wires["/a"]) == [("set", "/a", 1), ("set", "/a", 3)]
    assert seen(wires["/b"]) == [("set", "/b", 2), ("set", "/b", 4)]


def test_number_of_streams_per_iteration_is_limited():
    client = Client()
    client.server.scheduler.clock = count(step=SLICE_SECONDS).__next__
    wires = [client.begin("GET", "/k?wait=true&stream=true") for _ in range(300)]
    client.put("/k")
    client.run_timers()
    assert sum(len(wire.transport.writes) == 2 for wire in wires) == WATCHERS_PER_STEP


@pytest.mark.parametrize("stream", ["false", "true"])
def test_larger_event_reaches_fewer_watches_per_iteration(stream: str):
    client = Client()
    client.server.scheduler.clock = count(step=SLICE_SECONDS).__next__
    wires = [client.begin("GET", f"/k?wait=true&stream={stream}") for _ in range(60)]
    client.put("/k", "v" * 100_000)
    counts = []
    while client.server.timers:
        before = sum(len(wire.sent) > 100_000 for wire in wires)
        client.run_timers()
        counts.append(sum(len(wire.sent) > 100_000 for wire in wires) - before)
    assert sum(counts) == len(wires)
    assert max(counts) <= 11


def test_stream_with_a_large_backlog_is_written_immediately():
    client = Client()
    wire = client.begin("GET", "/k?wait=true&stream=true")
    # Each event has the previous value, too.
    for _ in range(5):
        client.put("/k", "v" * 100_000)
    assert len(wire.transport.writes) == 1
    client.put("/k", "v" * 100_000)
    assert len(wire.transport.writes) == 2
    client.put("/k", "small")
    client.run_timers()
    assert [index for _, _, index in seen(wire)] == [1, 2, 3, 4, 5, 6, 7]
    assert client.server.timers == []


def test_disconnected_stream_is_not_written_to():
    client = Client()
    left, stays = (client.begin("GET", "/k?wait=true&stream=true") for _ in range(2))
    client.put("/k")
    left.disconnect()
    client.run_timers()
    assert len(left.transport.writes) == 1
    assert len(seen(stays)) == 1
    assert client.store.watcher_count == 1


def test_stream_closed_by_server_gets_pending_events():
    client = Client()
    wire = client.begin("GET", "/k?wait=true&stream=true")
    client.put("/k")
    wire.protocol.shut_down()
    assert seen(wire) == [("set", "/k", 1)]
    assert is_ended(wire)
    assert client.store.watcher_count == 0
    client.run_timers()
    assert is_ended(wire)


def test_stream_that_lost_events_gets_earlier_ones():
    client = Client()
    wire = client.begin("GET", "/k?wait=true&stream=true")
    client.put("/k")
    lose_events(client)
    assert seen(wire) == [("set", "/k", 1)]
    assert is_ended(wire)


def test_pipelined_watch_begins_after_earlier_requests():
    client = Client()
    client.server.holds = True
    wire = client.begin("PUT", "/k", b"value=v")
    held = client.server.held.pop()
    client.server.holds = False
    wire.send(b"GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: x\r\n\r\n")
    assert wire.sent == b""
    client.server.apply(*held)
    client.put("/k")
    client.run_timers()
    put, watch = wire.responses("PUT", "GET")
    assert put.status == 201
    assert json.loads(watch.body)["node"]["modifiedIndex"] == 2


def test_http10_watch_is_terminated_by_closing_the_connection():
    client = Client()
    wire = client.begin("GET", "/k?wait=true", version="1.0")
    client.put("/k")
    client.run_timers()
    assert wire.settle().lost
    response = wire.response()
    assert response.framing == "close"
    assert json.loads(response.body)["node"]["key"] == "/k"


def test_expiration_is_sent_to_watch():
    client = Client()
    client.ask("PUT", "/k", b"value=v&ttl=1")
    wire = client.begin("GET", "/k?wait=true")
    client.store.expire(NOW + 2_000_000_000, 10)
    client.run_timers()
    assert seen(wire) == [("expire", "/k", 2)]


def test_refresh_is_not_sent_to_watch():
    client = Client()
    client.ask("PUT", "/k", b"value=v&ttl=5")
    wire = client.begin("GET", "/k?wait=true")
    send_all(client)
    client.ask("PUT", "/k", b"ttl=9&refresh=true")
    assert seen(wire) == []
    client.put("/k")
    client.run_timers()
    assert seen(wire) == [("set", "/k", 3)]


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("version", ["1.1", "1.0"])
@pytest.mark.parametrize("has_head", [True, False])
def test_long_event_is_sent_in_chunks_to_long_polls(has_head: bool, version: str):
    client = Client()
    polls = [client.begin("GET", "/k?wait=true", version=version) for _ in range(2)]
    if has_head:
        send_all(client)
    put = client.begin("PUT", "/k", b"value=" + b"<" * 1_000_000)
    assert max(len(wire.sent) for wire in (*polls, put)) < 1_000_000
    send_all(client)
    late = client.begin("GET", "/k?wait=true&waitIndex=1")
    send_all(client)
    for wire in (*polls, late):
        assert wire.settle().response("GET").body == put.response("PUT").body
    assert len(put.response("PUT").body) > 6_000_000


def read_events(wire: Wire) -> list[tuple[str, int]]:
    """Return the key and the length of the value of each event, which can have many chunks."""
    nodes = [json.loads(line)["node"] for line in head(wire).body.splitlines()]
    return [(node["key"], len(node["value"])) for node in nodes]


@pytest.mark.slow
@pytest.mark.every_build
def test_long_event_is_sent_in_chunks_to_streams():
    client = Client()
    streams = [client.begin("GET", "/?wait=true&recursive=true&stream=true") for _ in range(2)]
    client.put("/a")
    for key in ("/b", "/c"):
        client.begin("PUT", key, b"value=" + b"<" * 1_000_000)
        client.put("/d")
    assert max(len(wire.sent) for wire in streams) < 1_000_000
    send_all(client)
    for wire in streams:
        wire.settle()
        assert read_events(wire) == [
            ("/a", 1),
            ("/b", 1_000_000),
            ("/d", 1),
            ("/c", 1_000_000),
            ("/d", 1),
        ]
    client.put("/e")
    send_all(client)
    assert read_events(streams[0])[-1] == ("/e", 1)


def test_stream_gets_a_long_event_despite_server_shutdown():
    client = Client()
    wire = client.begin("GET", "/?wait=true&recursive=true&stream=true")
    client.begin("PUT", "/a", b"value=" + b"<" * 1_000_000)
    client.put("/b")
    wire.protocol.shut_down()
    assert read_events(wire) == [("/a", 1_000_000), ("/b", 1)]
    assert is_ended(wire)


@pytest.mark.slow
@pytest.mark.every_build
def test_stream_that_stalls_on_a_long_event_is_dropped():
    client = Client()
    wire = client.begin("GET", "/?wait=true&recursive=true&stream=true")
    wire.transport.blocked = True
    client.begin("PUT", "/a", b"value=" + b"<" * 1_000_000)
    for _ in range(1000):
        assert not wire.transport.aborted
        client.run_timers()
        client.put("/b")
    assert wire.transport.aborted
    wire.settle()
    assert client.store.watcher_count == 0


@pytest.mark.slow
@pytest.mark.every_build
def test_stalled_stream_buffers_few_long_events():
    client = Client()
    wire = client.begin("GET", "/?wait=true&recursive=true&stream=true")
    wire.transport.blocked = True
    count = 0
    while not wire.transport.aborted and count < 50:
        client.begin("PUT", f"/{count}", b"value=" + b"x" * 1_000_000)
        client.run_timers()
        count += 1
    assert count == 35
    wire.settle()
    assert client.store.watcher_count == 0


def test_events_that_wait_for_a_stalled_stream_count_towards_its_budget():
    client = Client()
    wire = client.begin("GET", "/?wait=true&recursive=true&stream=true")
    budget = wire.listener.budget
    idle = budget.used
    wire.transport.blocked = True
    for number in range(5):
        client.begin("PUT", f"/{number}", b"value=" + b"x" * 1_000_000)
        for _ in range(5):
            client.run_timers()
    assert budget.used > 4_000_000
    budget.limit = budget.used + 500_000
    client.begin("PUT", "/last", b"value=" + b"x" * 1_000_000)
    assert wire.transport.aborted
    wire.settle()
    assert budget.used <= idle


@pytest.mark.sources_only("replaces a method")
@pytest.mark.parametrize("options", ["", "&stream=true"])
def test_bug_in_sending_an_event_closes_only_that_watch(options: str, monkeypatch):
    client = Client()
    broken, other = (client.begin("GET", f"/{key}?wait=true{options}") for key in "ab")
    send_all(client)
    with monkeypatch.context() as patch:
        patch.setattr(Watches, "pieces", lambda *_: 1 / 0)
        # A long event is passed on while the store applies the write.
        client.store.set("/a", "<" * 1_000_000, 0)
    assert [type(crash) for crash in broken.crashes] == [ZeroDivisionError]
    assert broken.transport.aborted
    client.put("/b")
    send_all(client)
    assert read_events(other) == [("/b", 1)]


def test_long_poll_gets_its_event_despite_server_shutdown():
    client = Client()
    with_head = client.begin("GET", "/k?wait=true")
    send_all(client)
    without_head = client.begin("GET", "/k?wait=true")
    client.put("/k")
    for wire in (with_head, without_head):
        wire.protocol.shut_down()
    send_all(client)
    for wire in (with_head, without_head):
        assert seen(wire) == [("set", "/k", 1)]
        assert is_ended(wire)
