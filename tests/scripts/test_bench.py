"""The benchmark works with real members, and notices requests that fail."""

import socket
import sys
from itertools import islice
from types import SimpleNamespace

import pytest

from pyetcd.protocol.framing import frames
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.testing import Server
from scripts.bench import distance, http1, http2, kubernetes, large, raft_library, v2, v3
from scripts.bench.__main__ import QUICK
from scripts.bench.load import Refused, run
from scripts.bench.members import address
from scripts.bench.table import Figure, Workload, table
from scripts.bench.workloads import check, percentiles, some_keys, write_once


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize(
    ("workloads", "name"),
    [
        (v3.WORKLOADS, "80 % linearizable Range, 20 % Put"),
        (v3.WORKLOADS, "events to {watches:,} watches"),
        (v3.WORKLOADS, "LeaseKeepAlive"),
        (v3.WORKLOADS, "loading {loaded:,} keys"),
        (v3.WORKLOADS, "longest request while {revisions:,} revisions are compacted"),
        ([kubernetes.WORKLOAD], "Kubernetes: update, 32 writers"),
        ([large.WORKLOAD], "large data: loading {megabytes:,} MB"),
        (v2.WORKLOADS, "80 % GET, 20 % PUT, 64 connections"),
        (v2.WORKLOADS, "events to {watches:,} streams"),
        (v2.WORKLOADS, "events to {polls:,} long polls"),
    ],
)
def test_workload_prints_a_figure(workloads, name):
    [workload] = [candidate for candidate in workloads if candidate.names[0] == name]
    pyetcd = [sys.executable, "-m", "pyetcd"]
    _, _, *rows = table([workload], {"pyetcd": pyetcd}, QUICK, rounds=1)
    assert [row.split(" | ")[0].removeprefix("| ") for row in rows] == workload.rows(QUICK)
    assert not [row for row in rows if row.split(" | ")[1].startswith("0/s")]


@pytest.mark.slow
@pytest.mark.extended
def test_every_request_between_distant_members_takes_a_round_trip_or_more():
    figures = list(distance.measure([sys.executable, "-m", "pyetcd"], QUICK))
    assert len(figures) == len(distance.WORKLOAD.names)
    assert min(figure.value for figure in figures) >= 1e3 * distance.ROUND_TRIP_SECONDS


def test_table_has_latencies_and_the_ratio_of_each_build():
    def measure(command, _sizes):
        speed = int(command[0])
        yield Figure(1000 * speed, "/s", 12e-6 / speed, (0.006 / speed, 0.012 / speed))

    servers = {"compiled": ["6"], "uncompiled": ["1"], "etcd": ["2"]}
    head, _, row = table([Workload(("Put",), measure)], servers, QUICK, rounds=1)
    assert "| etcd | compiled / etcd | uncompiled / etcd | p50 / p99" in head
    assert row == (
        "| Put | 6,000/s | 1,000/s | 2,000/s | 3.00 | 0.50"
        " | 1.00 / 2.00, 6.00 / 12.00, 3.00 / 6.00 | 2 µs, 12 µs, 6 µs |"
    )


@pytest.mark.parametrize(("count", "expected"), [(0, ()), (1, (1, 1)), (200, (100, 198))])
def test_percentiles_use_the_nearest_rank_method(count, expected):
    assert percentiles(range(count, 0, -1)) == expected


@pytest.fixture
def member():
    with Server() as server:
        yield SimpleNamespace(name="infra0", client_url=server.url)


@pytest.mark.slow
@pytest.mark.extended
def test_requests_with_deadlines_get_responses(member):
    """More than one cycle of headers, because the next one begins with an empty table."""
    keys, values = some_keys(2 * http2.CYCLE), {}
    requests = islice(v3.writes(PutRequest, keys, values), len(keys))
    headers = http2.headers(v3.PUT, has_deadlines=True)
    run([http2.Calls(address(member), headers, requests, 64)])
    check(v3.API, SimpleNamespace(members=[member]), values)
    assert len(values) == len(keys)


def test_rejected_request_aborts_the_run(member):
    missing = http2.Calls(
        address(member), http2.headers("/etcdserverpb.KV/Missing"), iter([b"\0" * 5])
    )
    with pytest.raises(Refused, match="12"):  # UNIMPLEMENTED
        run([missing])
    with pytest.raises(Refused, match="404"):
        run([http1.Requests(address(member), iter([v2.GET % b"missing"]))])


def test_missing_write_is_detected(member):
    cluster = SimpleNamespace(members=[member])
    check(v3.API, cluster, {})
    with pytest.raises(Refused, match="infra0 has lost 1 acknowledged writes"):
        check(v3.API, cluster, {b"bench/000001": b"v"})


@pytest.mark.parametrize(
    "listed", [[], [KeyValue(b"a", 2, 3, 2, b"old")], [KeyValue(b"a", 2, 2, 1, b"new")]]
)
def test_kubernetes_load_detects_a_missing_or_outdated_key(listed):
    pods = {b"a": KeyValue(mod_revision=3, value=b"new")}
    kubernetes.check(pods, [KeyValue(b"a", 2, 3, 2, b"new")])
    with pytest.raises(Refused, match="lost 1 acknowledged writes"):
        kubernetes.check(pods, listed)


@pytest.mark.slow
def test_kubernetes_load_aborts_if_a_comparison_fails(member):
    pods = {b"a": KeyValue(mod_revision=7)}
    with pytest.raises(Refused, match="the comparison has failed"):
        run([kubernetes.Writer(address(member), [b"a"], pods, 1, None)])


@pytest.mark.slow
def test_each_write_has_a_distinct_value(member):
    """Otherwise, a member could have the value of an earlier write, and nobody would notice."""
    keys, values, earlier = some_keys(10), {}, {}
    write_once(v3.API, address(member), keys, earlier)
    write_once(v3.API, address(member), keys, values)
    assert not set(earlier.values()) & set(values.values())
    check(v3.API, SimpleNamespace(members=[member]), values)


def test_only_a_reset_with_an_error_fails_the_benchmark():
    def reset(code):
        return frames.frame(frames.RST_STREAM, 0, frames.number(1), frames.number(code))

    with socket.create_server(("127.0.0.1", 0)) as server:
        client = http2.Connection(server.getsockname())
        with server.accept()[0] as accepted, client.socket:
            accepted.sendall(reset(frames.NO_ERROR))
            assert client.read_frames() == []
            accepted.sendall(reset(frames.INTERNAL_ERROR))
            with pytest.raises(Refused):
                client.read_frames()


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("kind", ["own", "objects"])
def test_library_benchmark_counts_the_commands_of_real_servers(kind):
    result = raft_library.measure(kind, calls=10, seconds=2)
    assert result.per_second > 0
    assert result.longest_seconds > 0
