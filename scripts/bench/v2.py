"""The workloads of the v2 API."""

from collections.abc import Iterator, Sequence
from itertools import cycle, islice
from typing import Any, Final

from scripts.bench.http1 import Events, Requests
from scripts.bench.load import Address, close, run, run_part
from scripts.bench.members import address, running_cluster
from scripts.bench.table import Figure, Sizes, Workload
from scripts.bench.workloads import (
    LOADING,
    VALUE_BYTES,
    Api,
    Create,
    Values,
    loading,
    new_values,
    rate,
    some_keys,
    starting,
    throughput,
)
from scripts.harness.processes import Member

READ_SECONDS: Final = 60.0
# An etcd ends a stream whose client is 100 events behind.
BATCH: Final = 50
PUT: Final = (
    b"PUT /v2/keys/%%b HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n"
    b"Content-Type: application/x-www-form-urlencoded\r\n\r\nvalue=" % (VALUE_BYTES + 6)
)
GET: Final = b"GET /v2/keys/%b HTTP/1.1\r\nHost: localhost\r\n\r\n"


def writes(keys: Sequence[bytes], values: Values) -> Iterator[bytes]:
    """Yield writes of all keys in turn, again and again, and note them."""
    starts = {key: PUT % key for key in keys}
    for value in new_values():
        for key, start in starts.items():
            values[key] = value
            yield start + value


def reads(keys: Sequence[bytes], query: bytes = b"") -> Iterator[bytes]:
    """Yield reads of all keys in turn, again and again."""
    return cycle([GET % (key + query) for key in keys])


def put(at: Address, keys: Sequence[bytes], values: Values) -> Requests:
    return Requests(at, writes(keys, values))


def put_once(at: Address, keys: Sequence[bytes], values: Values) -> Requests:
    return Requests(at, islice(writes(keys, values), len(keys)))


def get(at: Address, keys: Sequence[bytes], _values: Values) -> Requests:
    return Requests(at, reads(keys))


def get_once(at: Address, keys: Sequence[bytes], _values: Values) -> Requests:
    return Requests(at, islice(reads(keys), 1))


def quorum_get(at: Address, keys: Sequence[bytes], _values: Values) -> Requests:
    return Requests(at, reads(keys, b"?quorum=true"))


def get_and_put(at: Address, keys: Sequence[bytes], values: Values) -> Requests:
    """Read four times, then write, again and again."""
    some_reads, some_writes = reads(keys), writes(keys, values)
    turns = cycle([some_reads] * 4 + [some_writes])
    return Requests(at, map(next, turns))


def contents(member: Member) -> Values:
    """Return the keys and values of the directory that the workloads use."""
    answer = member.request("GET", "/v2/keys/bench?recursive=true", seconds=READ_SECONDS)
    nodes = answer.json()["node"].get("nodes", [])
    return {node["key"][1:].encode(): node["value"].encode() for node in nodes}


def streaming(command: list[str], sizes: Sizes) -> Iterator[Figure]:
    """Measure the events that streams receive while one client writes."""
    with running_cluster(command) as cluster:
        at = address(cluster.members[0])
        request = GET % b"bench?wait=true&stream=true&recursive=true"
        streams = [Events(at, request) for _ in range(sizes.watches)]
        run_part(streams)

        requests = writes(some_keys(sizes.writes), Values())

        def send() -> None:
            for _ in range(0, sizes.writes, BATCH):
                for stream in streams:
                    stream.expect(BATCH)
                writer = Requests(at, islice(requests, BATCH))
                run_part([*streams, writer])
                close([writer])

        yield rate(cluster, streams, send)
        close(streams)


def polling(command: list[str], sizes: Sizes) -> Iterator[Figure]:
    """Measure the events that clients receive if they ask for each one, while another writes."""
    with running_cluster(command) as cluster:
        [member] = cluster.members
        at, index = address(member), int(member.get("/").headers["X-Etcd-Index"])
        requests = [
            GET % b"bench?wait=true&recursive=true&waitIndex=%d" % (index + number)
            for number in range(1, sizes.writes + 1)
        ]
        clients = [Requests(at, iter(requests)) for _ in range(sizes.polls)]
        writer = put_once(at, some_keys(sizes.writes), Values())
        yield rate(cluster, clients, lambda: run([*clients, writer]))


API: Final = Api(put_once, 64, get_once, contents)


def _row(name: str, create: Create, connections: int = 64, **options: Any) -> Workload:
    return Workload((name,), throughput(API, create, connections, **options))


WORKLOADS: Final = (
    _row("PUT, 1 connection", put, 1),
    _row("PUT, 64 connections", put),
    _row("PUT, 256 connections", put, 256),
    _row("GET, 1 connection", get, 1, values_read=1),
    _row("GET, 64 connections", get, values_read=1),
    _row("quorum GET, 64 connections", quorum_get, values_read=1),
    _row("80 % GET, 20 % PUT, 64 connections", get_and_put, values_read=1),
    _row("three members: PUT, 1 connection", put, 1, members=3),
    _row("three members: PUT, 64 connections", put, members=3),
    _row("three members: PUT through a follower", put, members=3, uses_follower=True),
    _row("three members: quorum GET, 64 connections", quorum_get, members=3, values_read=1),
    Workload(("events to {watches:,} streams",), streaming),
    Workload(("events to {polls:,} long polls",), polling),
    Workload(LOADING, loading(API)),
    Workload(("start to the first PUT: one member",), starting(API, 1)),
    Workload(("start to the first PUT: three members",), starting(API, 3)),
)
