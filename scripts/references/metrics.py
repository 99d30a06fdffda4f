"""The sections of docs/reference/metrics.md, from a member with its optional features turned on."""

import logging
import re
from collections.abc import Iterator
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from unittest.mock import patch
from urllib.request import ProxyHandler, build_opener

from prometheus_client import ProcessCollector

from pyetcd.base.scheduler import Steps
from pyetcd.monitoring import prometheus
from pyetcd.monitoring.certificates import certificate_metrics
from pyetcd.monitoring.metric import Collect, Histogram, Metric
from pyetcd.proxy.metrics import Counts, proxy_metrics
from pyetcd.testing import Server
from scripts.references.markdown import prose, table

# Each section's heading, and a pattern for the names in it. The longest match wins.
TOPICS = {
    "Leader and quorum": r"etcd_server_(has_leader|is_le|leader_|heartbeat)"
    r"|pyetcd_server_(voters|failure_tolerance|replaced|unlisted)",
    "Health checks and alarms": r"etcd_server_health|etcd_debugging_server_alarms",
    "Requests and latency": r"grpc_server|pyetcd_server_refusals|etcd_mvcc_(range|txn|hash)"
    r"|etcd_server_(client_requests|range|request|slow|read_indexes|apply|learner_promote)",
    "Raft proposals": r"etcd_server_(pending_)?proposal",
    "Keys and storage quota": r"etcd_(debugging_)?mvcc|pyetcd_mvcc|etcd_server_quota",
    "Compaction": r"etcd_debugging_mvcc_(\w+_)?compact",
    "Watches": r"etcd_debugging_mvcc_(\w+_)?(watch|events)",
    "Leases": r"etcd_debugging_(server_)?lease",
    "Disk and snapshots": r"etcd_(disk|wal|snap|debugging_snap|server_snapshot)|pyetcd_server_disk",
    "Network": r"(py)?etcd_network|etcd_rafthttp",
    "Backups": r"pyetcd_backup",
    "Certificates, users and the audit log": r"pyetcd_(certificate|crl|audit)|etcd_debugging_auth",
    "Identity and versions": r"etcd_server_(id|version|feature)|etcd_cluster_version",
    "Process": r"process_|pyetcd_log_|promhttp_|os_fd|etcd_server_file_descriptors"
    r"|pyetcd_server_(memory|time)",
    "The v2 API": r"etcd_(debugging_)?store|etcd_http",
    "Proxies": r"etcd_proxy",
}
# The metrics that exist only with certain flags, by prefix. The first match wins.
REQUIRED = {
    "pyetcd_audit_": "--audit-log",
    "pyetcd_backup_changes_": "--backup-dir, and a --backup-changes-interval above 0",
    "pyetcd_backup_": "--backup-dir",
    "pyetcd_crl_": "--client-crl-file or --peer-crl-file",
    "pyetcd_server_unlisted_members": "--initial-cluster-state=auto",
}


def blocks() -> Iterator[str]:
    # Metrics that differ only in their name share a row.
    names: dict[tuple[str, str, tuple[str, ...]], list[str]] = {}
    for metric in _collect():
        kind = "histogram" if isinstance(metric, Histogram) else metric.kind
        names.setdefault((kind, metric.text, metric.labels), []).append(metric.name)
    rows: dict[str, list[tuple[str, ...]]] = {topic: [] for topic in TOPICS}
    for (kind, text, labels), (name, *aliases) in names.items():
        notes = [f"Requires {flag}." for start, flag in REQUIRED.items() if name.startswith(start)]
        notes[1:] = [f"Also exported as {', '.join(aliases)}."] if aliases else []
        shown = ", ".join(f"`{label}`" for label in labels)
        rows[_topic(name)].append((f"`{name}`", kind, shown, prose(" ".join([text, *notes]))))
    for topic, found in rows.items():
        yield f"## {topic}"
        yield table(("Metric", "Type", "Labels", "Meaning"), sorted(found))


def _topic(name: str) -> str:
    ends = {topic: found.end() for topic in TOPICS if (found := re.match(TOPICS[topic], name))}
    if not ends:
        raise SystemExit(f"the metric {name} has no topic; add it to TOPICS in {__file__}")
    return max(ends, key=ends.__getitem__)


def _collect() -> list[Metric | Histogram]:
    """Return all metrics. The text at /metrics is not enough, since it omits unused labels."""
    found: list[Metric | Histogram] = []

    def record(functions: list[Collect]) -> Steps[bytes]:
        found.extend(metric for function in functions for metric in function())
        yield
        return b""

    logging.disable(logging.WARNING)
    with TemporaryDirectory() as directory, patch.object(prometheus, "exposition", record):
        audit = "--audit-log", f"--audit-log-output={directory}"
        with Server(*audit, f"--backup-dir={directory}", "--initial-cluster-state=auto") as member:
            build_opener(ProxyHandler({})).open(f"{member.url}/metrics").close()
    # Stand-ins are simpler than a proxy, and than a port with certificates and a CRL.
    crl = SimpleNamespace(checksum="", serials=(), problem="")
    port = SimpleNamespace(expiries={}, port="", revocations=crl, is_reload_failing=False)
    found += certificate_metrics(port)
    found += proxy_metrics(Counts(), SimpleNamespace(available=list, count=0))
    for family in ProcessCollector(registry=None).collect():
        found.append(Metric(family.type, family.samples[0].name, family.documentation, (), ()))
    return list({metric.name: metric for metric in found}.values())
