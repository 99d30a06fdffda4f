"""The Grafana dashboard, generated from a table of panels."""

from typing import Any, Final, NamedTuple

# The width of Grafana's grid, and the size of a panel in grid units
_COLUMNS: Final = 24
_WIDTH: Final = 8
_HEIGHT: Final = 7
_DATASOURCE: Final = {"type": "prometheus", "uid": "${datasource}"}


class Panel(NamedTuple):
    """A dashboard graph. `expressions` maps each legend label to its PromQL expression."""

    title: str
    # A Grafana unit name, such as "s" for seconds
    unit: str
    expressions: dict[str, str]
    about: str = ""


def _quantile(metric: str, labels: str = "instance") -> str:
    rate = f"rate({metric}_bucket{{$of}}[$__rate_interval])"
    return f"histogram_quantile(0.99, sum by ({labels}, le) ({rate}))"


PANELS: Final = (
    Panel(
        "Running members",
        "short",
        {
            "running": "sum(up{$of})",
            "have a leader": "sum(etcd_server_has_leader{$of})",
            "may still fail": "min(pyetcd_server_failure_tolerance{$of} and on (job, instance)"
            " etcd_server_is_leader{$of} == 1) or max(pyetcd_server_failure_tolerance{$of})",
        },
        "Clients can write as long as a quorum is running and has a leader.",
    ),
    Panel(
        "Leader changes per hour",
        "short",
        {"{{instance}}": "increase(etcd_server_leader_changes_seen_total{$of}[1h])"},
        "Frequent changes mean that the network or a disk is too slow for --election-timeout.",
    ),
    Panel(
        "Writes per second",
        "ops",
        {
            "applied": "max(rate(etcd_server_proposals_applied_total{$of}[$__rate_interval]))",
            "failed": "sum(rate(etcd_server_proposals_failed_total{$of}[$__rate_interval]))",
        },
    ),
    Panel(
        "Requests per second",
        "reqps",
        {
            "{{grpc_method}}": "sum by (grpc_method)"
            " (rate(grpc_server_started_total{$of}[$__rate_interval])) > 0"
        },
    ),
    Panel(
        "Request latency (p99)",
        "s",
        {"{{grpc_method}}": _quantile("grpc_server_handling_seconds", "grpc_method")},
    ),
    Panel(
        "Disk write latency (p99)",
        "s",
        {"{{instance}}": _quantile("etcd_disk_wal_fsync_duration_seconds")},
        "Every write waits until a quorum has it on disk.",
    ),
    Panel(
        "Replication latency (p99)",
        "s",
        {"member {{To}}": _quantile("etcd_network_peer_round_trip_time_seconds", "To")},
        "Time until a follower has made a write durable, as measured by the leader.",
    ),
    Panel(
        "Database size",
        "bytes",
        {
            "{{instance}}": "etcd_mvcc_db_total_size_in_bytes{$of}",
            "quota": "min(etcd_server_quota_backend_bytes{$of} > 0)",
        },
        "Writes are rejected once the quota is reached.",
    ),
    Panel(
        "Memory",
        "bytes",
        {"{{instance}}": "process_resident_memory_bytes{$of}"},
    ),
    Panel(
        "CPU",
        "percentunit",
        {"{{instance}}": "rate(process_cpu_seconds_total{$of}[$__rate_interval])"},
        "A member uses one core for most of its work.",
    ),
    Panel(
        "Watches",
        "short",
        {
            "{{instance}}": "etcd_debugging_mvcc_watcher_total{$of}",
            "{{instance}}, slow": "etcd_debugging_mvcc_slow_watcher_total{$of}",
        },
    ),
    Panel(
        "Open files and connections",
        "percentunit",
        {"{{instance}}": "os_fd_used{$of} / os_fd_limit{$of}"},
    ),
    Panel(
        "Peer traffic",
        "Bps",
        {
            "from {{instance}}": "sum by (instance)"
            " (rate(etcd_network_peer_sent_bytes_total{$of}[$__rate_interval]))"
        },
    ),
    Panel(
        "Age of the newest backup",
        "s",
        {"{{instance}}": "time() - (pyetcd_backup_last_success_timestamp_seconds{$of} > 0)"},
        "Requires --backup-dir.",
    ),
    Panel(
        "Time until a certificate expires",
        "s",
        {"{{instance}} {{file}}": "pyetcd_certificate_expiry_timestamp_seconds{$of} - time()"},
    ),
)


def create_dashboard() -> dict[str, Any]:
    return {
        "title": "etcd (pyetcd)",
        "uid": "pyetcd",
        "tags": ["etcd"],
        "schemaVersion": 39,
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "templating": {
            "list": [
                {"name": "datasource", "type": "datasource", "query": "prometheus"},
                {
                    "name": "job",
                    "type": "query",
                    "datasource": _DATASOURCE,
                    "query": "label_values(etcd_server_has_leader, job)",
                    "refresh": 2,
                },
            ]
        },
        "panels": [_panel(number, panel) for number, panel in enumerate(PANELS)],
    }


def _panel(number: int, panel: Panel) -> dict[str, Any]:
    row, column = divmod(number, _COLUMNS // _WIDTH)
    place = {"x": column * _WIDTH, "y": row * _HEIGHT, "w": _WIDTH, "h": _HEIGHT}
    targets = [
        {
            "refId": chr(ord("A") + position),
            "expr": expression.replace("$of", 'job="$job"'),
            "legendFormat": legend,
            "datasource": _DATASOURCE,
        }
        for position, (legend, expression) in enumerate(panel.expressions.items())
    ]
    return {
        "id": number + 1,
        "type": "timeseries",
        "title": panel.title,
        "description": panel.about,
        "datasource": _DATASOURCE,
        "fieldConfig": {"defaults": {"unit": panel.unit, "min": 0}, "overrides": []},
        "gridPos": place,
        "targets": targets,
    }
