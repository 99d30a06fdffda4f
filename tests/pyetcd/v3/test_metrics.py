"""`/metrics` has the names that dashboards for etcd 3 use."""

from functools import partial

import pytest
from prometheus_client.parser import text_string_to_metric_families

import pyetcd.monitoring.exposition  # noqa: F401 (otherwise the first page comes later)
from pyetcd.monitoring.prometheus import MetricsPage
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.maintenance import AlarmType
from pyetcd.protocol.messages.rpc import CompactionRequest, DeleteRangeRequest, PutRequest
from pyetcd.protocol.v3_errors import OK, UNAVAILABLE
from pyetcd.v3.machine.alarms import Alarm
from pyetcd.v3.methods import METHODS
from pyetcd.v3.metrics import v3_metrics
from pyetcd.v3.transport.counts import CallCounts
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.fake_services import Timers
from tests.pyetcd.v3.services.clients import Client
from tests.support.http import Wire, request


@pytest.mark.slow
@pytest.mark.every_build
def test_metric_names_match_etcd_3():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for _ in range(3):
        client.ask("KV.Put", PutRequest(b"a"))
    client.ask("KV.Put", PutRequest(b"a", lease=404))
    server = client.member.server
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"a"))
    counts = {name: CallCounts() for name in client.methods}
    puts = counts["KV.Put"]
    for _ in range(7):
        puts.begin(b"3.6")
    for number in range(1000):
        counts["KV.Range"].begin(b"%d" % number)
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(100))
    client.ask("KV.Compact", CompactionRequest(3))
    puts.ended.update({OK: 4, UNAVAILABLE: 2})
    client.member.v3_state.alarms.add(Alarm(10, AlarmType.NOSPACE))
    metrics = partial(v3_metrics, server, client.member.v3_state, counts)
    timers = Timers()
    wire = Wire(MetricsPage(timers.call_later, float, metrics).get).send(request("GET", "/metrics"))
    timers.run()
    body = wire.response().body
    figures = {
        (sample.name, *sorted(sample.labels.values())): sample.value
        for family in text_string_to_metric_families(body.decode())
        for sample in family.samples
    }
    expected = {
        ("etcd_server_id", "1"): 1,
        ("etcd_cluster_version", "3.7"): 1,
        ("etcd_server_leader_changes_seen_total",): 1,
        ("etcd_server_proposals_applied_total",): server.raft_index,
        ("etcd_server_quota_backend_bytes",): 2 << 30,
        ("etcd_mvcc_put_total",): 3,
        ("etcd_debugging_server_alarms", "NOSPACE", "a"): 1,
        ("etcd_server_request_duration_seconds_count", "Put", "true"): 0,
        ("etcd_server_apply_duration_seconds_count", "Put", "true", "v3"): 3,
        ("etcd_server_apply_duration_seconds_count", "Put", "false", "v3"): 1,
        ("etcd_server_apply_duration_seconds_count", "Compaction", "true", "v3"): 1,
        ("etcd_mvcc_delete_total",): 1,
        ("etcd_debugging_mvcc_keys_total",): 0,
        ("etcd_debugging_lease_ttl_total_bucket", "64"): 0,
        ("etcd_debugging_lease_ttl_total_bucket", "128"): 1,
        ("etcd_debugging_lease_ttl_total_bucket", "8.388608e+06"): 1,
        ("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_bucket", "819200"): 1,
        ("etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds_count",): 1,
        ("etcd_server_client_requests_total", "3.6", "unary"): 7,
        # Each client could name another version, and fill the memory.
        ("etcd_server_client_requests_total", "99", "unary"): 1,
        ("etcd_server_client_requests_total", "unary", "unknown"): 900,
        ("etcd_debugging_mvcc_total_put_size_in_bytes",): client.store.history_size,
        ("grpc_server_started_total", "Put", "etcdserverpb.KV", "unary"): 7,
        ("grpc_server_handled_total", "OK", "Put", "etcdserverpb.KV", "unary"): 4,
        ("grpc_server_handled_total", "Put", "Unavailable", "etcdserverpb.KV", "unary"): 2,
        ("grpc_server_started_total", "Revert", "pyetcd.History", "unary"): 0,
        ("grpc_server_handled_total", "OK", "Watch", "bidi_stream", "etcdserverpb.Watch"): 0,
    }
    assert {name: figures.get(name) for name in expected} == expected
    # A query cannot see the first failures in a series that begins above zero.
    for code in ("Unavailable", "DeadlineExceeded", "NotFound", "Unauthenticated"):
        labels = sorted([code, "LeaseKeepAlive", "bidi_stream", "etcdserverpb.Lease"])
        assert figures["grpc_server_handled_total", *labels] == 0
    # This name does not end with "_total", although it is a counter.
    name = "etcd_server_learner_promote_successes"
    assert f"# TYPE {name} counter\n{name} 0\n" in body.decode()


def test_waiting_for_a_lock_is_not_reported_as_latency():
    member = SimulatedCluster(1).leader
    counts = {name: CallCounts() for name in METHODS}
    for name in ("Lock.Lock", "Lock.Unlock", "Election.Campaign"):
        counts[name].begin()
    metrics = {metric.name: metric for metric in v3_metrics(member.server, member.v3_state, counts)}
    assert [labels[-1] for labels, _ in metrics["grpc_server_handling_seconds"].rows] == ["Unlock"]
