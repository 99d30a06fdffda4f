"""A large response keeps the versions that it shows, and lets compactions free all others."""

from collections.abc import Callable

import pytest

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.maintenance import HashKVRequest, SnapshotRequest
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
)
from pyetcd.v3.store import Store
from raft.sim import SECOND
from scripts.sim.network.link import Capacity, Link
from scripts.sim.v3.member_channel import Dialect, MemberChannel, Profile
from tests.pyetcd.server.cluster import SimulatedCluster

ALL = (b"k", b"l")
TOTAL_BYTES = 1_500_000
# The revision of the values that all of these requests receive
REVISION = 4
READ = RequestOp(RangeRequest(*ALL))
REQUESTS = {
    "range": ("KV.Range", RangeRequest(*ALL)),
    "serializable": ("KV.Range", RangeRequest(*ALL, serializable=True)),
    "past": ("KV.Range", RangeRequest(*ALL, revision=REVISION)),
    "stream": ("KV.RangeStream", RangeRequest(*ALL)),
    "txn": ("KV.Txn", TxnRequest(success=[READ])),
    "nested": ("KV.Txn", TxnRequest(success=[RequestOp(request_txn=TxnRequest(success=[READ]))])),
    "write": ("KV.Txn", TxnRequest(success=[READ, RequestOp(None, PutRequest(b"other"))])),
    "deletion": ("KV.DeleteRange", DeleteRangeRequest(*ALL, prev_kv=True)),
    "watch": ("Watch.Watch", WatchRequest(WatchCreateRequest(*ALL, start_revision=REVISION))),
}


def write_all(store: Store, count: int, letter: bytes) -> None:
    value = letter * (TOTAL_BYTES // count)
    puts = [RequestOp(None, PutRequest(b"k%03d" % number, value)) for number in range(count)]
    store.txn(TxnRequest(success=puts))


def values_in(messages) -> list[bytes]:
    kvs = []
    for message in messages:
        while getattr(message, "responses", None):
            message = message.responses[0].response_txn or message.responses[0].response_range
        kvs += getattr(getattr(message, "range_response", message), "kvs", [])
        kvs += getattr(message, "prev_kvs", [])
        kvs += [event.kv for event in getattr(message, "events", [])]
    return [kv.value for kv in kvs]


def open_stalled(
    cluster: SimulatedCluster, dialect: Dialect, name: str, request: Message, messages: list
) -> tuple[Link, Callable[[], None]]:
    capacity = Capacity(segment_bytes=1 << 16, buffer_bytes=1 << 16)
    profile = Profile("", dialect, 100, capacity, 1 << 16, 60 * SECOND)
    channel = MemberChannel(cluster.world, cluster.world.clock, cluster.leader, profile)
    cancel = channel.stream(name, request, messages.append, lambda _: None)
    (link,) = channel.links()
    link._has_hiccups = False
    link.stall(is_stalled=True)
    return link, cancel


def begin_stalled(cluster: SimulatedCluster, name: str, request: Message, messages: list) -> Link:
    link, _ = open_stalled(cluster, Dialect.GRPC, name, request, messages)
    cluster.run(1.5)
    return link


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("count", [3, 300])
@pytest.mark.parametrize("kind", REQUESTS)
def test_other_history_is_freed_during_a_response(kind, count):
    cluster, messages = SimulatedCluster(1), []
    store = cluster.leader.v3_state.store
    write_all(store, count, b"a")
    store.delete_range(DeleteRangeRequest(*ALL))
    write_all(store, count, b"b")
    if kind == "past":
        write_all(store, count, b"c")
    link = begin_stalled(cluster, *REQUESTS[kind], messages)
    write_all(store, count, b"d")
    write_all(store, count, b"e")
    store.compact(store.revision)
    store.discard(10 * count)
    assert store.reader_count > 0
    if kind == "watch":
        assert store.history.discarded_revision == REVISION - 1, "it can continue afterwards"
        store.pins.interrupt_oldest(store.compact_revision, 0.0)
        store.discard(10 * count)
    assert not store.is_discarding
    assert TOTAL_BYTES // 2 < store.pinned_size < TOTAL_BYTES * 1.1
    link.stall(is_stalled=False)
    cluster.run(3)
    assert values_in(messages)[:count] == [b"b" * (TOTAL_BYTES // count)] * count


@pytest.mark.slow
@pytest.mark.parametrize("dialect", [Dialect.GRPC, Dialect.JSON])
@pytest.mark.parametrize("ending", ["read", "cancelled", "interrupted"])
def test_no_pin_outlives_its_response(dialect, ending):
    cluster = SimulatedCluster(1)
    store = cluster.leader.v3_state.store
    for _ in range(REVISION - 1):
        write_all(store, 300, b"a")
    others = ("Maintenance.Snapshot", SnapshotRequest()), ("Maintenance.HashKV", HashKVRequest())
    names = ("range", "nested", "write", "watch")
    requests = [*others, *(REQUESTS[name] for name in names)]
    calls = [open_stalled(cluster, dialect, *request, []) for request in requests]
    cluster.run(1)
    assert store.reader_count >= len(requests)
    if ending == "interrupted":
        store.drop_keys()
    for link, cancel in calls:
        if ending == "cancelled":
            cancel()
        link.stall(is_stalled=False)
    cluster.run(3)
    assert store.reader_count == 0


def compact_all(store: Store) -> None:
    store.put(PutRequest(b"other"))
    store.compact(store.revision)
    store.pins.interrupt_oldest(store.compact_revision, 0.0)
    store.discard(10_000)


REPLACE = [RequestOp(None, PutRequest(b"k%03d" % number, prev_kv=True)) for number in range(3)]


@pytest.mark.parametrize(
    ("name", "request_"),
    [
        ("KV.Txn", TxnRequest(success=REPLACE)),
        ("Watch.Watch", WatchRequest(WatchCreateRequest(*ALL, start_revision=3, prev_kv=True))),
    ],
)
def test_previous_values_in_a_response_are_counted(name, request_):
    cluster = SimulatedCluster(1)
    store = cluster.leader.v3_state.store
    write_all(store, 3, b"a")
    if name != "KV.Txn":
        store.txn(TxnRequest(success=REPLACE))
    begin_stalled(cluster, name, request_, [])
    compact_all(store)
    assert store.pinned_size > TOTAL_BYTES


def test_values_that_a_client_has_received_are_freed():
    cluster = SimulatedCluster(1)
    store = cluster.leader.v3_state.store
    write_all(store, 600, b"a")
    link = begin_stalled(cluster, *REQUESTS["range"], [])
    write_all(store, 600, b"b")
    compact_all(store)
    link.stall(is_stalled=False)
    sizes = []
    while store.reader_count and len(sizes) < 10_000:
        store.discard(10_000)
        sizes.append(store.pinned_size)
        cluster.run(0.001)
    assert sizes[-1] < 0.7 * TOTAL_BYTES < sizes[0]
