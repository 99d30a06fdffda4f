"""What fits into --quota-connection-bytes, with the real services behind the real transports."""

import tracemalloc
from functools import partial

import pytest

from pyetcd.http.budget import DEFAULT_BUDGET_BYTES
from pyetcd.protocol.framing import frames as f
from pyetcd.protocol.messages.message import prefixed
from pyetcd.protocol.messages.rpc import PutRequest, WatchCreateRequest, WatchRequest
from scripts.sim.member import SimulatedMember
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.support.http import Wire, never, request
from tests.support.http2 import field

# Per connection, in docs/reference/limits.md
DOCUMENTED_STREAMS = 100_000
# What etcd's Go client sends with each stream, besides the deadline
GO_HEADERS = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/etcdserverpb.Watch/Watch",
    b":authority": b"etcd-0.etcd.example.com:2379",
    b"content-type": b"application/grpc",
    b"user-agent": b"grpc-go/1.75.0",
    b"te": b"trailers",
    b"grpc-accept-encoding": b"gzip",
    b"client-api-version": b"3.7.1",
    b"hasleader": b"true",
}


def connect(member: SimulatedMember, host: str = "127.0.0.1") -> Wire:
    return Wire(never, listener=member._listener, peer=(host, 4711))


def watch_stream(number: int) -> bytes:
    """Return the frames of a stream with one watch, and a deadline that no other stream has."""
    if number == 0:
        block = b"".join(field(*header, first=b"\x40") for header in GO_HEADERS.items())
    else:
        # References to the table, whose oldest field has the highest index
        block = bytes(0x80 | 61 + len(GO_HEADERS) - at for at in range(len(GO_HEADERS)))
    block += field(b"grpc-timeout", b"%dm" % (3_600_000 + number))
    create = WatchCreateRequest(b"/registry/services/endpoints/%06d" % number)
    stream = f.number(2 * number + 1)
    data = prefixed(WatchRequest(create).encode())
    return f.header_frames(0, stream, block) + f.frame(f.DATA, 0, stream, data)


@pytest.mark.slow
def test_the_documented_number_of_watch_streams_with_deadlines_fits():
    cluster = SimulatedCluster(1)
    wire, budget, count = connect(cluster.leader), cluster.leader._listener.budget, 500
    wire.transport.set_protocol = partial(setattr, wire, "protocol")
    wire.send(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b"") + watch_stream(0))
    cluster.run(0.01)
    before = budget.used
    tracemalloc.start()
    try:
        wire.send(b"".join(map(watch_stream, range(1, count + 1))))
        cluster.run(0.1)
        wire.transport.sent.clear()
        # The simulator queues each timer a second time, unlike a real event loop.
        simulator = tracemalloc.Filter(inclusive=False, filename_pattern="*/raft/sim/*")
        traces = tracemalloc.take_snapshot().filter_traces([simulator]).traces
        allocated = sum(trace.size for trace in traces)
    finally:
        tracemalloc.stop()
    charged = budget.used - before
    assert cluster.leader.v3_state.store.watcher_count > count
    assert allocated < charged < DEFAULT_BUDGET_BYTES * 3 // 4 * count // DOCUMENTED_STREAMS


def test_excess_dry_runs_are_rejected_without_disconnecting_clients(caplog):
    cluster = SimulatedCluster(1)
    member = cluster.leader
    member._listener.budget.limit = 3 << 20
    for number in range(200):
        member.v3_state.store.put(PutRequest(b"k%d" % number))
    body = b'{"key": "aw==", "range_end": "bA==", "revision": 1, "dry_run": true}'
    dry_run = request("POST", "/v3/history/revert", body)
    wires = [connect(member).send(dry_run) for _ in range(30)]
    other_host = connect(member, "127.0.0.2").send(dry_run)
    cluster.run(1)
    assert not any(wire.transport.closing for wire in wires)
    responses = [wire.response() for wire in wires]
    assert {response.status for response in responses} == {200, 429}
    assert b"etcdserver: too many requests" in responses[-1].body
    assert "refused a request of client 127.0.0.1:4711" in caplog.text
    assert other_host.response().status == 200
