"""The workloads of the v3 API, through gRPC."""

import base64
from collections.abc import Callable, Iterator, Sequence
from itertools import cycle, islice
from typing import Any, Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    Compare,
    CompareResult,
    CompareTarget,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
)
from pyetcd.testing.gateway import call
from scripts.bench.http2 import TTL_SECONDS, Calls, KeepAlives, Watches, framed, headers
from scripts.bench.load import Address, run, run_part
from scripts.bench.members import address, running_cluster
from scripts.bench.table import Figure, Sizes, Workload
from scripts.bench.workloads import (
    LOADING,
    VALUE_BYTES,
    Api,
    Create,
    Values,
    check,
    loading,
    new_values,
    rate,
    some_keys,
    starting,
    throughput,
)
from scripts.harness.processes import Member

PUT: Final = "/etcdserverpb.KV/Put"
RANGE: Final = "/etcdserverpb.KV/Range"
TXN: Final = "/etcdserverpb.KV/Txn"
COMPACT: Final = "/etcdserverpb.KV/Compact"
PAGE: Final = 5_000
# Streams for the usual four connections
MANY: Final = 64
WATCHES_OF_A_STREAM: Final = 10
LEASES_OF_A_CONNECTION: Final = 16


# ------------------------------------------------------------------------------------ the requests


def writes(
    request: Callable[[bytes, bytes], Message], keys: Sequence[bytes], values: Values
) -> Iterator[bytes]:
    """Yield writes of all keys in turn, again and again, and note them."""
    # Encoded once. The value is at the end, and always has the same size.
    starts = {key: framed(request(key, bytes(VALUE_BYTES)))[:-VALUE_BYTES] for key in keys}
    for value in new_values():
        for key, start in starts.items():
            values[key] = value
            yield start + value


def txn(key: bytes, value: bytes) -> Message:
    """Return a write on the condition that the key exists."""
    exists = Compare(CompareResult.GREATER, CompareTarget.MOD, key, mod_revision=1)
    return TxnRequest([exists], [RequestOp(request_put=PutRequest(key, value))])


def reads(keys: Sequence[bytes], **options: Any) -> Iterator[bytes]:
    """Yield reads of all keys in turn, again and again."""
    return cycle([framed(RangeRequest(key, **options)) for key in keys])


def reads_of_100(keys: Sequence[bytes]) -> Iterator[bytes]:
    """Yield reads of the hundred keys to which each key belongs."""
    return cycle(
        [
            framed(RangeRequest(key[:-2], key[:-3] + bytes([key[-3] + 1]), serializable=True))
            for key in keys
        ]
    )


def mixed(reads: Iterator[bytes], writes: Iterator[bytes], count: int) -> Iterator[bytes]:
    """Yield some reads, then a write, again and again."""
    while True:
        yield from islice(reads, count)
        yield next(writes)


# ------------------------------------------------------------------------------------- the clients


def timed(*paths: str) -> list[tuple[bytes, bytes]]:
    """Return headers with deadlines, which real clients send with each request."""
    return headers(*paths, has_deadlines=True)


def put(streams: int = 1, *, has_deadlines: bool = True) -> Create:
    return lambda at, keys, values: Calls(
        at, headers(PUT, has_deadlines=has_deadlines), writes(PutRequest, keys, values), streams
    )


def put_once(at: Address, keys: Sequence[bytes], values: Values) -> Calls:
    return Calls(at, headers(PUT), islice(writes(PutRequest, keys, values), len(keys)), 8)


def compare_and_put(streams: int) -> Create:
    return lambda at, keys, values: Calls(at, timed(TXN), writes(txn, keys, values), streams)


def get(streams: int = 1, *, serializable: bool = False) -> Create:
    return lambda at, keys, _: Calls(
        at, timed(RANGE), reads(keys, serializable=serializable), streams
    )


def get_once(at: Address, keys: Sequence[bytes], _values: Values) -> Calls:
    return Calls(at, headers(RANGE), islice(reads(keys), 1))


def get_100(streams: int) -> Create:
    return lambda at, keys, _: Calls(at, timed(RANGE), reads_of_100(keys), streams)


def get_and_put(streams: int) -> Create:
    return lambda at, keys, values: Calls(
        at,
        timed(RANGE, RANGE, RANGE, RANGE, PUT),
        mixed(reads(keys), writes(PutRequest, keys, values), 4),
        streams,
    )


def contents(member: Member) -> Values:
    """Return all keys, and the newest acknowledged values."""
    found = Values()
    start = b"\0"
    while True:
        key, end = (base64.b64encode(bound).decode() for bound in (start, b"\0"))
        answer = call(member.client_url, "kv/range", key=key, range_end=end, limit=PAGE)
        for kv in answer.get("kvs", []):
            found[base64.b64decode(kv["key"])] = base64.b64decode(kv["value"])
        if not answer.get("more"):
            return found
        start = max(found) + b"\0"


# ----------------------------------------------------------------------------------- the workloads


def watching(command: list[str], sizes: Sizes) -> Iterator[Figure]:
    """Measure the events that watches receive while one client writes."""
    with running_cluster(command) as cluster:
        at = address(cluster.members[0])
        request = WatchCreateRequest(b"bench/", b"bench0")
        watches = [
            Watches(at, request, WATCHES_OF_A_STREAM)
            for _ in range(sizes.watches // WATCHES_OF_A_STREAM)
        ]
        run_part(watches)
        for watch in watches:
            watch.expect(sizes.writes)
        writer = put_once(at, some_keys(sizes.writes), Values())
        yield rate(cluster, watches, lambda: run([*watches, writer]))


def renewing(command: list[str], sizes: Sizes) -> Iterator[Figure]:
    """Measure the renewals of leases, each by a client of its own."""
    with running_cluster(command) as cluster:
        [member] = cluster.members
        leases = range(1, 4 * LEASES_OF_A_CONNECTION + 1)
        for lease in leases:
            call(member.client_url, "lease/grant", ID=lease, TTL=TTL_SECONDS)
        clients = [KeepAlives(address(member), leases[number::4]) for number in range(4)]
        run_part(clients, 0)
        yield rate(cluster, clients, lambda: run(clients, sizes.seconds))


def compacting(command: list[str], sizes: Sizes) -> Iterator[Figure]:
    """Measure the longest request of eight clients during a compaction."""
    with running_cluster(command) as cluster:
        [member] = cluster.members
        at, keys, values = address(member), some_keys(sizes.keys), Values()
        history = [
            islice(writes(PutRequest, keys[number::4], values), sizes.revisions // 4)
            for number in range(4)
        ]
        run([Calls(at, headers(PUT), messages, MANY) for messages in history])
        revision = int(call(member.client_url, "kv/range", key="AA==")["header"]["revision"])
        request = framed(CompactionRequest(revision, physical=True))
        compaction = Calls(at, headers(COMPACT), iter([request]))

        def until_compacted(messages: Iterator[bytes]) -> Iterator[bytes]:
            while not compaction.is_done:
                yield next(messages)

        clients = [
            Calls(
                at,
                headers(RANGE, PUT),
                until_compacted(
                    mixed(reads(keys), writes(PutRequest, keys[connection::8], values), 1)
                ),
            )
            for connection in range(8)
        ]
        run([*clients, compaction])
        check(API, cluster, values)
        yield Figure(1e3 * max(client.longest_seconds for client in clients), " ms")


API: Final = Api(put_once, 4, get_once, contents)


def _row(name: str, create: Create, connections: int = 4, **options: Any) -> Workload:
    return Workload((name,), throughput(API, create, connections, **options))


WORKLOADS: Final = (
    _row("Put, 1 client", put(), 1),
    _row("Put, 64 connections", put(), 64),
    _row("Put, 4 connections with 64 streams each", put(MANY)),
    _row("the same without deadlines", put(MANY, has_deadlines=False)),
    _row("Txn that compares a revision", compare_and_put(MANY)),
    _row("Range of one key, 1 client", get(serializable=True), 1, values_read=1),
    _row("Range of one key, serializable", get(MANY, serializable=True), values_read=1),
    _row("Range of one key, linearizable", get(MANY), values_read=1),
    _row("80 % linearizable Range, 20 % Put", get_and_put(MANY), values_read=0.75),
    _row("Range of 100 keys", get_100(MANY), values_read=100),
    _row("three members: Put", put(MANY), members=3),
    _row("three members: linearizable Range", get(MANY), members=3, values_read=1),
    Workload(("events to {watches:,} watches",), watching),
    Workload(("LeaseKeepAlive",), renewing),
    Workload(LOADING, loading(API)),
    Workload(("longest request while {revisions:,} revisions are compacted",), compacting),
    Workload(("start to the first Put: one member",), starting(API, 1)),
    Workload(("start to the first Put: three members",), starting(API, 3)),
)
