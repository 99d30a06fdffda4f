"""Prometheus can read `/metrics`, and finds the metrics of etcd 2.3."""

import sys
from dataclasses import dataclass, field
from functools import partial
from itertools import count

import pytest
from prometheus_client.parser import text_string_to_metric_families

from pyetcd.base.scheduler import SLICE_SECONDS, finish
from pyetcd.base.system import process
from pyetcd.monitoring import exposition
from pyetcd.monitoring.metric import Histogram, counters, gauge
from pyetcd.monitoring.metrics import server_metrics
from pyetcd.monitoring.prometheus import MetricsPage
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.memory.budget import StateBudget
from pyetcd.server.traffic import Traffic
from pyetcd.v2.api.metrics import KeyRequests, v2_metrics
from pyetcd.v2.store import Store
from raft import DiskDurations, Durations
from raft.transport import PeerStats
from tests.pyetcd.fake_server import FakeTransport
from tests.pyetcd.v2.api.direct import NOW
from tests.pyetcd.v3.fake_services import Timers
from tests.support.http import Wire, request


@dataclass
class FakeLog:
    stable_index: int = 12


@dataclass
class FakeCore:
    log: FakeLog = field(default_factory=FakeLog)
    disk_full: bool = True


@dataclass
class FakeNode:
    core: FakeCore = field(default_factory=FakeCore)
    disk_durations: DiskDurations = field(default_factory=DiskDurations)


@dataclass
class FakePending:
    count: int = 2
    failed: int = 1
    durations: Durations = field(default_factory=Durations)


@dataclass
class MeasuredServer:
    store: Store = field(default_factory=Store)
    node: FakeNode = field(default_factory=FakeNode)
    pending: FakePending = field(default_factory=FakePending)
    transport: FakeTransport = field(default_factory=FakeTransport)
    traffic: Traffic = field(default_factory=Traffic)
    cluster: Membership = field(default_factory=lambda: Membership(0xC1))
    member_id: int = 0xA
    leader: int = 0xA
    is_leader: bool = False
    budget: StateBudget = field(default_factory=lambda: StateBudget(-1, [], float))

    def wall_clock(self) -> int:
        return 1_500_000_000


def scrape(server: MeasuredServer, requests: KeyRequests) -> dict[str, float]:
    """Return the values by name and labels, as Prometheus' own parser reads them."""
    timers = Timers()
    functions = partial(server_metrics, server), partial(v2_metrics, server.store, requests)
    wire = Wire(MetricsPage(timers.call_later, float, *functions).get).send(
        request("POST", "/metrics")
    )
    timers.run()
    response = wire.response()
    assert response.status == 200
    assert response.header("Content-Type") == "text/plain; version=0.0.4"
    return {
        ",".join([sample.name, *sorted(sample.labels.values())]): sample.value
        for family in text_string_to_metric_families(response.body.decode())
        for sample in family.samples
    }


def test_metrics_are_computed_once_per_iteration():
    """Otherwise, some connections with many requests would keep a member busy."""
    timers, calls = Timers(), []
    page = MetricsPage(timers.call_later, float, lambda: iter(calls.append(1) or ()))
    wire = Wire(page.get).send(request("GET", "/metrics") * 5)
    timers.run()
    assert [response.status for response in wire.responses()] == [200] * 5
    assert len(calls) == 1


def test_page_has_the_values_of_one_moment_and_one_heading_for_each_metric(monkeypatch):
    monkeypatch.setattr(exposition, "STEP_ROWS", 2)
    calls, durations = {"a": 1, "b": 2, "c": 3}, Durations((1.0,))
    durations.add(0.5)

    def collect():
        yield counters("calls", "Two\nlines.", ("to",), (((to,), calls[to]) for to in calls))
        yield counters("unused_total", "No rows.", ("to",), [])
        yield Histogram("waits", "Waits.", ("to",), [(("a",), durations), (("b",), durations)])

    steps = exposition.exposition([collect])
    next(steps)
    calls.update(c=4, d=5)
    durations.add(2)
    waits = """waits_bucket{le="1",to="%s"} 1
waits_bucket{le="+Inf",to="%s"} 1
waits_count{to="%s"} 1
waits_sum{to="%s"} 0.5
"""
    assert finish(steps).decode().partition("# HELP process_")[0] == (
        "# HELP calls Two\\nlines.\n# TYPE calls counter\n"
        'calls{to="a"} 1\ncalls{to="b"} 2\ncalls{to="c"} 3\n'
        "# HELP unused_total No rows.\n# TYPE unused_total counter\n"
        "# HELP waits Waits.\n# TYPE waits histogram\n"
        f"{waits.replace('%s', 'a')}{waits.replace('%s', 'b')}"
    )


def test_each_time_slice_renders_only_a_part_of_a_large_metric(monkeypatch):
    rendered, render = [], exposition.generate_latest
    monkeypatch.setattr(
        exposition, "generate_latest", lambda part: rendered.append(render(part)) or rendered[-1]
    )
    rows = [((str(number),), 1) for number in range(400)]
    timers, clock = Timers(), count(step=SLICE_SECONDS).__next__
    page = MetricsPage(timers.call_later, clock, lambda: iter([counters("c", "", ("n",), rows)]))
    wire = Wire(page.get).send(request("GET", "/metrics"))
    while timers.callbacks:
        rendered.clear()
        timers.callbacks.pop(0)[1]()
        assert b"".join(rendered).count(b"\n") < 100
    assert wire.response().body.count(b"\nc{") == 400


@pytest.mark.parametrize("is_first_gone", [False, True])
def test_scrape_during_another_one_gets_newer_values(is_first_gone: bool):
    timers, clock, values = Timers(), count(step=SLICE_SECONDS).__next__, [1]
    page = MetricsPage(timers.call_later, clock, lambda: iter([gauge("g", "", values.pop())]))
    first = Wire(page.get).send(request("GET", "/metrics"))
    while values:
        timers.callbacks.pop(0)[1]()
    values.append(2)
    later = [Wire(page.get).send(request("GET", "/metrics")) for _ in range(2)]
    if is_first_gone:
        first.disconnect()
    timers.run()
    assert is_first_gone or b"\ng 1\n" in first.response().body
    assert [b"\ng 2\n" in wire.response().body for wire in later] == [True, True]


def test_failing_metric_does_not_affect_the_next_scrape():
    timers, values = Timers(), []
    page = MetricsPage(timers.call_later, float, lambda: iter([gauge("g", "", values[0])]))
    Wire(page.get).send(request("GET", "/metrics"))
    timers.run()
    values.append(1)
    wire = Wire(page.get).send(request("GET", "/metrics"))
    timers.run()
    assert wire.response().status == 200


def test_failing_metric_closes_the_connection():
    timers = Timers()
    wire = Wire(MetricsPage(timers.call_later, float, lambda: 1 / 0).get).send(
        request("GET", "/metrics")
    )
    timers.run()
    assert [type(bug) for bug in wire.settle().crashes] == [ZeroDivisionError]
    assert wire.lost


def test_metrics_omit_open_files_without_proc(monkeypatch: pytest.MonkeyPatch) -> None:
    assert "os_fd_used" in scrape(MeasuredServer(), KeyRequests())
    monkeypatch.setattr(process, "_OPEN_FILES", "/missing")
    figures = scrape(MeasuredServer(), KeyRequests())
    assert "os_fd_used" not in figures
    assert "os_fd_limit" in figures


def test_metrics_show_counters_of_server_and_api():
    server, requests = MeasuredServer(), KeyRequests(gets=3, quorum_gets=1, watches=2)
    requests.writes[b"PUT"] = 5
    requests.refused["GET", 404] = 2
    server.store.set("/a", "1", NOW)
    server.node.disk_durations.writes.add(0.003)
    server.node.disk_durations.snapshots.add(1.5)
    server.node.disk_durations.encodings.add(0.5)
    server.transport.peers[0xB] = PeerStats(messages_dropped=7, bytes_sent=8, bytes_received=9)
    server.traffic.on_append_sent(0xB, 1, 10, now=1.0)
    server.traffic.on_append_acknowledged(0xB, 1, now=1.003)
    figures = scrape(server, requests)
    expected = {
        "etcd_server_pending_proposal_total": 2,
        "etcd_server_proposal_failed_total": 1,
        "etcd_server_has_leader": 1,
        "etcd_server_is_leader": 0,
        "etcd_wal_fsync_durations_seconds_count": 1,
        "etcd_wal_fsync_durations_seconds_sum": 0.003,
        "etcd_wal_fsync_durations_seconds_bucket,0.002": 0,
        "etcd_wal_fsync_durations_seconds_bucket,0.004": 1,
        "etcd_wal_fsync_durations_seconds_bucket,+Inf": 1,
        "etcd_wal_last_index_saved": 12,
        "etcd_wal_no_space": 1,
        "etcd_snapshot_save_total_durations_seconds_sum": 1.5,
        "etcd_snapshot_save_marshalling_durations_seconds_sum": 0.5,
        "etcd_store_writes_total,set": 1,
        "etcd_store_writes_failed_total,delete": 0,
        "etcd_store_reads_total,get": 0,
        "etcd_store_expires_total": 0,
        "etcd_store_watch_requests_total": 2,
        "etcd_store_watchers": 0,
        "etcd_http_received_total,GET": 5,
        "etcd_http_received_total,QGET": 1,
        "etcd_http_received_total,PUT": 5,
        "etcd_http_failed_total,404,GET": 2,
        "etcd_rafthttp_message_sent_failed_total,b": 7,
        "etcd_network_peer_sent_failures_total,b": 7,
        "etcd_network_peer_sent_bytes_total,b": 8,
        "etcd_network_peer_received_bytes_total,b": 9,
        "etcd_network_known_peers,a,a": 1,
        "etcd_network_known_peers,a,b": 1,
        "etcd_network_active_peers,a,b": 1,
        "etcd_network_peer_round_trip_time_seconds_bucket,0.002,b": 0,
        "etcd_network_peer_round_trip_time_seconds_bucket,0.004,b": 1,
        "etcd_disk_backend_commit_duration_seconds_count": 1,
        "promhttp_metric_handler_requests_total,200": 0,
    }
    assert {name: figures.get(name) for name in expected} == expected
    assert figures["etcd_server_file_descriptors_used_total"] > 2
    if sys.platform == "linux":
        assert figures["process_resident_memory_bytes"] > 0
