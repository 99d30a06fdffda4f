"""A member's metrics, under the etcd 3.6 and 3.7 names that dashboards and alerts expect.

The metrics that etcd 2.3 and 3.6 have in common are in `pyetcd.monitoring.metrics`.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

from pyetcd.monitoring.metric import (
    Histogram,
    Metric,
    counter,
    counters,
    gauge,
    gauges,
    histogram,
)
from pyetcd.protocol.messages import Method
from pyetcd.protocol.messages.services import SERVICES
from pyetcd.protocol.v3_errors import OK
from pyetcd.server.cluster.cluster_version import cluster_version
from pyetcd.server.commands import Command, Publish, SetVersion
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine import commands
from pyetcd.v3.machine.compaction_times import CompactionTimes
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.methods import METHODS
from pyetcd.v3.store import Store
from pyetcd.v3.transport.counts import CallCounts
from pyetcd.version import ETCD_VERSION, major_minor

# The names of the gRPC status codes, in numeric order from 0
_CODES: Final = (
    "OK Canceled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists PermissionDenied"
    " ResourceExhausted FailedPrecondition Aborted OutOfRange Unimplemented Internal Unavailable"
    " DataLoss Unauthenticated"
)


# etcd 3.6's feature gates with their stages, and whether pyetcd behaves as if each were enabled
_FEATURES: Final = {
    ("AllAlpha", "ALPHA"): 0,
    ("AllBeta", "BETA"): 0,
    ("CompactHashCheck", "ALPHA"): 1,
    ("InitialCorruptCheck", "ALPHA"): 1,
    ("LeaseCheckpoint", "ALPHA"): 1,
    ("LeaseCheckpointPersist", "ALPHA"): 1,
    ("SetMemberLocalAddr", "ALPHA"): 0,
    ("StopGRPCServiceOnDefrag", "ALPHA"): 0,
    ("TxnModeWriteWithSharedBuffer", "BETA"): 0,
}


_GRPC_PATHS: Final = {method.name: path.decode() for path, method in SERVICES.items()}

# These methods wait for other clients, which etcd's alert on slow requests would take for latency.
_QUEUEING: Final = ("Lock.Lock", "Election.Campaign")

# The request types that etcd 3.7 measures, mapped to our method names
_REQUESTS: Final = {
    "Range": "KV.Range",
    "Put": "KV.Put",
    "DeleteRange": "KV.DeleteRange",
    "Txn": "KV.Txn",
    "Compaction": "KV.Compact",
    "LeaseGrant": "Lease.LeaseGrant",
    "LeaseRevoke": "Lease.LeaseRevoke",
}

# etcd's names for commands, where they differ from ours
_OPERATIONS: Final[dict[type[Command], str]] = {
    commands.Compact: "Compaction",
    commands.GrantLease: "LeaseGrant",
    commands.RevokeLease: "LeaseRevoke",
    commands.RenewLeases: "LeaseCheckpoint",
    commands.SetAlarm: "Alarm",
    commands.AddUser: "AuthUserAdd",
    commands.DeleteUser: "AuthUserDelete",
    commands.ChangePassword: "AuthUserChangePassword",
    commands.GrantRole: "AuthUserGrantRole",
    commands.RevokeRole: "AuthUserRevokeRole",
    commands.AddRole: "AuthRoleAdd",
    commands.DeleteRole: "AuthRoleDelete",
    commands.GrantPermission: "AuthRoleGrantPermission",
    commands.RevokePermission: "AuthRoleRevokePermission",
    commands.EnableAuth: "AuthEnable",
    commands.DisableAuth: "AuthDisable",
    commands.AddToken: "Authenticate",
    Publish: "ClusterMemberAttrSet",
    SetVersion: "ClusterVersionSet",
}


def v3_metrics(
    server: MemberServer, state: V3State, counts: Mapping[str, CallCounts]
) -> Iterator[Metric | Histogram]:
    """Yield the metrics of a member and its v3 API. `counts` is keyed by method name."""
    yield from _server_metrics(server)
    yield from _store_metrics(state.store, server.budget.size)
    yield from _compaction_metrics(state.compaction_times)
    yield gauge(
        "etcd_debugging_auth_revision", "The revision of users and roles.", state.auth.revision
    )
    yield gauges(
        "etcd_debugging_server_alarms",
        "1 for each active alarm. Writes are rejected while an alarm is active.",
        ("server_id", "alarm_type"),
        [((f"{alarm.member_id:x}", alarm.kind.name), 1) for alarm in sorted(state.alarms)],
    )
    yield from _grpc_metrics(counts)


def _server_metrics(server: MemberServer) -> Iterator[Metric | Histogram]:
    version = major_minor(cluster_version(server.cluster))
    for name, label, value, meaning in (
        ("etcd_server_id", "server_id", f"{server.member_id:x}", "this member's ID"),
        ("etcd_server_version", "server_version", ETCD_VERSION, "the member's etcd version"),
        ("etcd_cluster_version", "cluster_version", version, "the cluster's etcd version"),
    ):
        yield gauges(name, f"Always 1; the label is {meaning}.", (label,), [((value,), 1)])
    yield gauges(
        "etcd_server_feature_enabled",
        "1 if this etcd feature is enabled.",
        ("name", "stage"),
        _FEATURES.items(),
    )
    yield gauge("etcd_server_is_learner", "1 if this member is a learner.", int(server.is_learner))
    yield counter(
        "etcd_server_leader_changes_seen_total",
        "Leader changes that this member has seen.",
        server.leader_changes,
    )
    core, pending = server.node.core, server.pending
    yield gauge(
        "etcd_server_proposals_committed_total",
        "Index of the last log entry that is committed.",
        core.log.commit_index,
    )
    yield gauge(
        "etcd_server_proposals_applied_total",
        "Index of the last log entry that this member has applied.",
        server.raft_index,
    )
    yield gauge(
        "etcd_server_proposals_pending",
        "Writes that this member has proposed, and that are not applied yet.",
        pending.count,
    )
    yield counter(
        "etcd_server_proposals_failed_total",
        "Writes that this member has proposed, and that were rejected or timed out.",
        pending.failed,
    )
    for name in ("etcd_server_slow_read_indexes_total", "etcd_server_read_indexes_failed_total"):
        yield counter(name, "Linearizable reads that timed out.", pending.failed_reads)
    yield counter(
        "etcd_server_slow_apply_total",
        "Changes that took longer to apply than --warning-apply-duration.",
        pending.slow.slow_applies,
    )
    yield Histogram(
        "etcd_server_apply_duration_seconds",
        "Sampled apply latency, by operation.",
        ("version", "op", "success"),
        [
            ((*_operation(kind), str(succeeded).lower()), durations)
            for (kind, succeeded), durations in server.applier.durations.items()
        ],
    )
    yield gauge(
        "etcd_server_snapshot_apply_in_progress_total",
        "Always 0, because no requests are served while a snapshot is applied.",
        0,
    )
    yield counter(
        "etcd_server_heartbeat_send_failures_total",
        "Heartbeats that were sent late because the leader was busy.",
        server.node.late_heartbeats,
    )
    yield gauge(
        "etcd_server_quota_backend_bytes",
        "The storage quota, or -1 if there is none.",
        server.budget.reported_quota,
    )


def _store_metrics(store: Store, counted: int) -> Iterator[Metric | Histogram]:
    # Alerts compare the total size with the quota, so omit the history, which has its own budget.
    yield gauge(
        "etcd_mvcc_db_total_size_in_bytes",
        "Size of the current data, which counts towards the storage quota.",
        counted,
    )
    yield gauge(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Equal to etcd_mvcc_db_total_size_in_bytes, because there is no fragmentation.",
        counted,
    )
    yield gauge(
        "pyetcd_mvcc_history_size_in_bytes",
        "Size of the older versions of keys, which does not count towards the quota.",
        store.history_size,
    )
    yield gauge(
        "etcd_mvcc_db_open_read_transactions",
        "Snapshots and large reads in progress.",
        store.reader_count,
    )
    yield gauge("etcd_debugging_mvcc_keys_total", "Number of v3 keys.", store.key_count)
    yield gauge(
        "etcd_debugging_mvcc_watcher_total",
        "Open v3 watches.",
        store.watcher_count + store.behind_count,
    )
    yield gauge(
        "etcd_debugging_mvcc_slow_watcher_total",
        "Watches that have not received all past events yet.",
        store.behind_count,
    )
    yield gauge(
        "etcd_debugging_mvcc_pending_events_total",
        "Always 0, because events are encoded for their watches immediately.",
        0,
    )
    yield gauge("etcd_debugging_mvcc_current_revision", "The current revision.", store.revision)
    yield gauge(
        "etcd_debugging_mvcc_compact_revision",
        "The revision of the last compaction.",
        store.compact_revision,
    )
    yield gauge(
        "etcd_debugging_mvcc_total_put_size_in_bytes",
        "Size of all keys and values that were put.",
        store.size + store.history_size + store.discarded_bytes,
    )
    yield counter(
        "etcd_mvcc_put_total", "Keys put since startup.", store.change_count - store.deletion_count
    )
    yield counter("etcd_mvcc_delete_total", "Keys deleted since startup.", store.deletion_count)
    yield counter(
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "Older versions of keys that compaction has discarded.",
        store.discarded_count,
    )
    yield counter("etcd_debugging_mvcc_events_total", "Events sent to watches.", store.event_count)
    yield counter(
        "etcd_debugging_lease_granted_total", "Leases that were granted.", store.granted_leases
    )
    yield counter("etcd_debugging_lease_renewed_total", "Lease renewals.", store.renewed_leases)
    yield counter(
        "etcd_debugging_lease_revoked_total",
        "Leases that were revoked or have expired.",
        store.revoked_leases,
    )
    yield counter(
        "etcd_debugging_server_lease_expired_total",
        "Leases that have expired.",
        store.expired_leases,
    )
    yield histogram("etcd_debugging_lease_ttl_total", "TTLs of granted leases.", store.granted_ttls)


def _compaction_metrics(times: CompactionTimes) -> Iterator[Metric | Histogram]:
    yield gauge(
        "etcd_debugging_mvcc_db_compaction_last",
        "Unix time at which the last compaction finished, or 0.",
        times.last_at,
    )
    # Each step frees versions along with their index entries, so both pause metrics include it.
    for name, text, durations in (
        ("index_compaction_pause", "Duration of compaction steps.", times.index_steps),
        ("db_compaction_pause", "Duration of compaction steps.", times.steps),
        ("db_compaction_total", "Duration of whole compactions.", times.totals),
    ):
        name = f"etcd_debugging_mvcc_{name}_duration_milliseconds"
        yield histogram(name, text, durations, units=1000)


def _grpc_metrics(by_name: Mapping[str, CallCounts]) -> Iterator[Metric | Histogram]:
    """Yield metrics on the calls that this member has received, including JSON gateway calls."""
    ranges, transactions = by_name["KV.Range"], by_name["KV.Txn"]
    yield counter("etcd_mvcc_range_total", "Range requests received.", ranges.started)
    yield counter("etcd_mvcc_txn_total", "Transactions received.", transactions.started)
    yield Histogram(
        "etcd_server_range_duration_seconds",
        "Sampled read latency, including failed reads.",
        ("success",),
        [(("true",), ranges.durations)],
    )
    yield Histogram(
        "etcd_server_request_duration_seconds",
        "Sampled request latency by type, including failed requests.",
        ("type", "success"),
        [((kind, "true"), by_name[name].durations) for kind, name in _REQUESTS.items()],
    )
    for name, text, method in (
        ("etcd_mvcc_hash_duration_seconds", "Sampled latency of Hash requests.", "Hash"),
        (
            "etcd_mvcc_hash_rev_duration_seconds",
            "Sampled latency of HashKV requests.",
            "HashKV",
        ),
        (
            "etcd_disk_backend_snapshot_duration_seconds",
            "Sampled duration of snapshot downloads.",
            "Snapshot",
        ),
        (
            "etcd_disk_backend_defrag_duration_seconds",
            "Sampled latency of Defragment, which is a no-op.",
            "Defragment",
        ),
    ):
        yield histogram(name, text, by_name[f"Maintenance.{method}"].durations)
    yield gauge("etcd_disk_defrag_inflight", "Always 0, because Defragment is a no-op.", 0)
    codes = _CODES.split()
    promotions = by_name["Cluster.MemberPromote"].ended
    yield counter(
        "etcd_server_learner_promote_successes",
        "Successful learner promotions requested through this member.",
        promotions[OK],
    )
    yield counters(
        "etcd_server_learner_promote_failures",
        "Failed learner promotions, by reason.",
        ("Reason",),
        [((codes[code],), count) for code, count in promotions.items() if code != OK],
    )
    watches = by_name["Watch.Watch"]
    yield gauge(
        "etcd_debugging_mvcc_watch_stream_total",
        "Open watch streams.",
        watches.started - sum(watches.ended.values()),
    )
    received = sum(counts.received_bytes for counts in by_name.values())
    sent = sum(counts.sent_bytes for counts in by_name.values())
    name = "etcd_network_client_grpc_received_bytes_total"
    yield counter(name, "Bytes received from gRPC clients.", received)
    name = "etcd_network_client_grpc_sent_bytes_total"
    yield counter(name, "Bytes sent to gRPC clients.", sent)
    clients: Counter[tuple[str, str]] = Counter()
    for name, counts in by_name.items():
        kind = "unary" if _type_of(METHODS[name].method) == "unary" else "stream"
        for version, count in counts.versions.items():
            clients[kind, version.decode(errors="replace") or "unknown"] += count
    yield counters(
        "etcd_server_client_requests_total",
        "Client requests, by API version.",
        ("type", "client_api_version"),
        clients.items(),
    )
    labels = "grpc_type", "grpc_service", "grpc_method"
    rows = {_labels_of(name): counts for name, counts in by_name.items()}
    for name, text, attribute in (
        ("grpc_server_started_total", "RPCs started, by method.", "started"),
        ("grpc_server_msg_received_total", "Messages received in RPCs, by method.", "received"),
        ("grpc_server_msg_sent_total", "Messages sent in RPCs, by method.", "sent"),
    ):
        values = [(names, getattr(counts, attribute)) for names, counts in rows.items()]
        yield counters(name, text, labels, values)
    yield counters(
        "grpc_server_handled_total",
        "RPCs completed, by method and status code.",
        (*labels, "grpc_code"),
        (
            # Export zeros too. Otherwise Prometheus's `rate` would miss a series' first failures.
            ((*names, code_name), counts.ended.get(code, 0))
            for names, counts in rows.items()
            for code, code_name in enumerate(codes)
        ),
    )
    yield Histogram(
        "grpc_server_handling_seconds",
        "Sampled RPC latency, by method, except for Lock and Campaign.",
        labels,
        [
            (_labels_of(name), counts.durations)
            for name, counts in by_name.items()
            if counts.started and name not in _QUEUEING
        ],
    )


def _operation(kind: type[Command]) -> tuple[str, str]:
    """Return the API version and operation labels of a command."""
    version = "v2" if kind.__module__.startswith("pyetcd.v2.") else "v3"
    return version, _OPERATIONS.get(kind, kind.__name__.removesuffix("Request"))


def _labels_of(name: str) -> tuple[str, ...]:
    """Return a method's gRPC type, service and name. Extension services are named `pyetcd.*`."""
    path = _GRPC_PATHS.get(name) or f"/pyetcd.{name.replace('.', '/')}"
    return _type_of(METHODS[name].method), *path[1:].split("/")


def _type_of(method: Method) -> str:
    if method.client_streams:
        return "bidi_stream" if method.server_streams else "client_stream"
    return "server_stream" if method.server_streams else "unary"
