"""The alerts and the dashboard, in a real Prometheus."""

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote
from urllib.request import urlopen

import pytest
import yaml

from pyetcd import monitoring
from pyetcd.ctl.main import run
from pyetcd.monitoring.dashboard import PANELS, create_dashboard
from pyetcd.testing import Cluster
from scripts.harness.processes import free_port

ALERTS = Path(monitoring.__file__).with_name("alerts.yaml")
PATIENCE_SECONDS = 40

needs_prometheus = pytest.mark.skipif(
    shutil.which("promtool") is None or shutil.which("prometheus") is None,
    reason="Prometheus is missing: apt-get install prometheus",
)

OF = 'job="etcd",instance="a"'
OTHER = 'job="etcd",instance="b"'
CALL = f'{OF},grpc_service="KV",grpc_method="Put",grpc_type="unary"'
# What makes each alert fire: series, and their values in each minute
CAUSES: dict[str, dict[str, str]] = {
    "etcdMembersDown": {
        f"up{{{OF}}}": "0x60",
        'up{job="etcd",instance="b"}': "1x60",
        'up{job="etcd",instance="c"}': "1x60",
    },
    "etcdNoLeader": {f"etcd_server_has_leader{{{OF}}}": "0x60"},
    "etcdHighNumberOfLeaderChanges": {
        f"etcd_server_leader_changes_seen_total{{{OF}}}": "0+1x60",
    },
    "etcdMemberCommunicationSlow": {
        f'etcd_network_peer_round_trip_time_seconds_bucket{{{OF},To="b",le="0.1"}}': "0x60",
        f'etcd_network_peer_round_trip_time_seconds_bucket{{{OF},To="b",le="0.4"}}': "0+9x60",
        f'etcd_network_peer_round_trip_time_seconds_bucket{{{OF},To="b",le="+Inf"}}': "0+9x60",
    },
    "etcdHighFsyncDurations": {
        f'etcd_disk_wal_fsync_duration_seconds_bucket{{{OF},le="0.5"}}': "0x60",
        f'etcd_disk_wal_fsync_duration_seconds_bucket{{{OF},le="1"}}': "0+9x60",
        f'etcd_disk_wal_fsync_duration_seconds_bucket{{{OF},le="+Inf"}}': "0+9x60",
    },
    "etcdHighNumberOfFailedProposals": {f"etcd_server_proposals_failed_total{{{OF}}}": "0+1x60"},
    "etcdHighNumberOfFailedGRPCRequests": {
        f'grpc_server_handled_total{{{CALL},grpc_code="OK"}}': "0+9x60",
        f'grpc_server_handled_total{{{CALL},grpc_code="Unavailable"}}': "0+1x60",
    },
    "etcdGRPCRequestsSlow": {
        f'grpc_server_handling_seconds_bucket{{{CALL},le="0.1"}}': "0x60",
        f'grpc_server_handling_seconds_bucket{{{CALL},le="0.4"}}': "0+9x60",
        f'grpc_server_handling_seconds_bucket{{{CALL},le="+Inf"}}': "0+9x60",
    },
    "etcdDatabaseQuotaLowSpace": {
        f"etcd_mvcc_db_total_size_in_bytes{{{OF}}}": "90x60",
        f"etcd_server_quota_backend_bytes{{{OF}}}": "100x60",
    },
    "etcdExcessiveDatabaseGrowth": {
        f"etcd_mvcc_db_total_size_in_bytes{{{OF}}}": "0+1x60",
        f"etcd_server_quota_backend_bytes{{{OF}}}": "200x60",
    },
    "etcdAlarmActive": {f'etcd_debugging_server_alarms{{{OF},alarm_type="NOSPACE"}}': "1x60"},
    # Only the leader knows that a connected follower hangs.
    "NoFailureTolerance": {
        f"pyetcd_server_failure_tolerance{{{OF}}}": "0x60",
        'pyetcd_server_failure_tolerance{job="etcd",instance="b"}': "1x60",
        f"etcd_server_is_leader{{{OF}}}": "1x60",
        f"pyetcd_server_voters{{{OF}}}": "3x60",
    },
    "WritesStopped": {
        f"pyetcd_server_failure_tolerance{{{OF}}}": "-1x60",
        f"etcd_server_has_leader{{{OF}}}": "1x60",
    },
    "LinkRelayed": {f'pyetcd_network_relayed_peers{{{OF},Local="a",Remote="b"}}': "1x60"},
    "MemberDisconnected": {f'etcd_network_active_peers{{{OF},Local="a",Remote="b"}}': "0x60"},
    "BackupDeletionFailing": {f"pyetcd_backup_deletion_failing{{{OF}}}": "1x60"},
    "RestoreAmbiguous": {f"pyetcd_backup_restore_ambiguous{{{OF}}}": "1x60"},
    "LogFailing": {f"pyetcd_log_output_failing{{{OF}}}": "1x60"},
    "CertificateReloadFailing": {f"pyetcd_certificate_reload_failing{{{OF}}}": "1x60"},
    "CrlUnusable": {f'pyetcd_crl_file_unusable{{{OF},port="peer"}}': "1x60"},
    "CrlMismatch": {
        f'pyetcd_crl_revoked_certificates{{{OF},port="peer",checksum="1"}}': "1x60",
        f'pyetcd_crl_revoked_certificates{{{OTHER},port="peer",checksum="2"}}': "1x60",
    },
    "ClockSkew": {
        f"pyetcd_server_time_seconds{{{OF}}}": "0+60x60",
        f"pyetcd_server_time_seconds{{{OTHER}}}": "2+60x60",
    },
    "MemoryLow": {
        f"pyetcd_server_memory_bytes{{{OF}}}": "71x60",
        f"pyetcd_server_memory_limit_bytes{{{OF}}}": "100x60",
    },
    "MemberCopied": {f'pyetcd_network_copied_peers{{{OF},Local="a",Remote="b"}}': "1x60"},
    "DiskStalled": {f"pyetcd_server_disk_stalled{{{OF}}}": "1x60"},
    "DiskFull": {f"etcd_wal_no_space{{{OF}}}": "1x60"},
    "BackupMissing": {
        f"pyetcd_backup_last_success_timestamp_seconds{{{OF}}}": "0x60",
        f"pyetcd_backup_interval_seconds{{{OF}}}": "600x60",
    },
    "BackupBehind": {
        f"pyetcd_backup_changes_last_success_timestamp_seconds{{{OF}}}": "0x60",
        f"pyetcd_backup_changes_interval_seconds{{{OF}}}": "3x60",
    },
    "BackupSpaceLow": {f"pyetcd_backup_shortened_to_timestamp_seconds{{{OF}}}": "1000x60"},
    "AuditLogFailing": {f"pyetcd_audit_output_failing{{{OF}}}": "1x60"},
    "AuditRecordsDropped": {f'pyetcd_audit_dropped_records_total{{{OF},class="keys"}}': "0+1x60"},
    "MemberReplaced": {f"pyetcd_server_replaced_members_total{{{OF}}}": "0x10 1x50"},
    "InitialClusterIncomplete": {f"pyetcd_server_unlisted_members{{{OF}}}": "2x60"},
    "CertificateExpiresSoon": {
        f'pyetcd_certificate_expiry_timestamp_seconds{{{OF},file="f"}}': "100000x60",
    },
    "FewDescriptorsLeft": {f"os_fd_used{{{OF}}}": "9x60", f"os_fd_limit{{{OF}}}": "10x60"},
    "MemberRestarting": {f"process_start_time_seconds{{{OF}}}": "0x29 1+60x30"},
    "ProxyDropsRequests": {f"etcd_proxy_dropped_total{{{OF}}}": "0+1x60"},
}

LOGIN = f'{OF},grpc_service="etcdserverpb.Auth",grpc_method="Authenticate",grpc_type="unary"'
LEADER = f'{OF},grpc_service="v3electionpb.Election",grpc_method="Leader",grpc_type="unary"'
# A single member whose clients wait for locks, and look for the leader of an empty election
HARMLESS = {
    # It has no memory limit, and only the clock of Prometheus is wrong.
    f"pyetcd_server_memory_bytes{{{OF}}}": "71x60",
    f"pyetcd_server_memory_limit_bytes{{{OF}}}": "0x60",
    f"pyetcd_server_time_seconds{{{OF}}}": "500+60x60",
    f'pyetcd_crl_revoked_certificates{{{OF},port="peer",checksum="1"}}': "1x60",
    f'pyetcd_crl_revoked_certificates{{{OF},port="client",checksum="2"}}': "1x60",
    f"pyetcd_server_failure_tolerance{{{OF}}}": "0x60",
    f"pyetcd_server_voters{{{OF}}}": "1x60",
    # It was upgraded, rolled back and upgraded again, while another program kept restarting.
    f"process_start_time_seconds{{{OF}}}": "0x20 _ 1x4 2x4 _ 3x30",
    'process_start_time_seconds{job="other",instance="a"}': "0+60x60",
    f"os_fd_used{{{OF}}}": "40x60",
    f"os_fd_limit{{{OF}}}": "128x60",
    f'grpc_server_handled_total{{{LEADER},grpc_code="Unknown"}}': "0+9x60",
    f'grpc_server_handling_seconds_bucket{{{LOGIN},le="0.1"}}': "0x60",
    f'grpc_server_handling_seconds_bucket{{{LOGIN},le="4"}}': "0+9x60",
    f'grpc_server_handling_seconds_bucket{{{LOGIN},le="+Inf"}}': "0+9x60",
}


@pytest.mark.slow
@needs_prometheus
def test_each_alert_fires_for_its_cause_only(tmp_path: Path) -> None:
    groups = yaml.safe_load(ALERTS.read_text())["groups"]
    names = {rule["alert"] for group in groups for rule in group["rules"]}
    both = {"etcdMembersDown", "etcdInsufficientMembers"}
    causes = [({name}, series) for name, series in CAUSES.items()]
    causes.append((both, {f"up{{{OF}}}": "0x60", 'up{job="etcd",instance="b"}': "1x60"}))
    refusing = {f"os_fd_used{{{OF}}}": "380x60", f"os_fd_limit{{{OF}}}": "512x60"}
    causes.append(({"FewDescriptorsLeft"}, refusing))
    causes.append((set(), HARMLESS))
    assert set().union(*(fired for fired, _ in causes)) == names
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": name, "values": values} for name, values in series.items()],
            "promql_expr_test": [
                {
                    "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                    "eval_time": "40m",
                    "exp_samples": [
                        {"labels": f'{{alertname="{name}"}}', "value": 1} for name in sorted(fired)
                    ],
                }
            ],
        }
        for fired, series in causes
    ]
    path = tmp_path / "tests.yaml"
    path.write_text(yaml.dump({"rule_files": [str(ALERTS)], "tests": tests}))
    subprocess.run(["promtool", "check", "rules", ALERTS], check=True, capture_output=True)
    tested = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True)
    assert tested.returncode == 0, tested.stderr


class Prometheus:
    """A running Prometheus that scrapes a cluster each second."""

    def __init__(self, directory: Path, cluster: Cluster) -> None:
        self._url = f"http://127.0.0.1:{free_port()}/api/v1"
        targets = [f"{member.host}:{member.port}" for member in cluster.members]
        configuration = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(ALERTS)],
            "scrape_configs": [{"job_name": "etcd", "static_configs": [{"targets": targets}]}],
        }
        path = directory / "prometheus.yaml"
        path.write_text(yaml.dump(configuration))
        address = self._url.split("/")[2]
        flags = f"--config.file={path}", f"--storage.tsdb.path={directory}/data"
        self._process = subprocess.Popen(
            ["prometheus", *flags, f"--web.listen-address={address}"], stderr=subprocess.DEVNULL
        )

    def ask(self, path: str) -> Any:
        """Return the data of an answer. Raises OSError."""
        with urlopen(f"{self._url}/{path}") as answer:
            return json.load(answer)["data"]

    def wait_for(self, expression: str) -> list[Any]:
        """Return the values of an expression as soon as there are any."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            with suppress(ConnectionError, OSError):
                if result := self.ask(f"query?query={quote(expression)}")["result"]:
                    return list(result)
            time.sleep(0.1)
        raise AssertionError(f"Prometheus has no value for {expression}")

    def stop(self) -> None:
        self._process.terminate()
        self._process.wait()


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    """Prometheus, and three members with some load."""
    backups = tmp_path_factory.mktemp("backups")
    with Cluster(3, f"--backup-dir={backups}", "--backup-interval=20s") as cluster:
        running = Prometheus(tmp_path_factory.mktemp("prometheus"), cluster)
        try:
            running.wait_for("sum(up) == 3")
            for _ in range(3):
                cluster.members[0].client.put("k", "v")
                time.sleep(1)
            yield running
        finally:
            running.stop()


@pytest.mark.slow
@needs_prometheus
def test_every_dashboard_panel_has_data(prometheus: Prometheus) -> None:
    panels = create_dashboard()["panels"]
    assert len(panels) == len(PANELS)
    for panel in panels:
        for target in panel["targets"]:
            expression = target["expr"].replace("$job", "etcd").replace("$__rate_interval", "30s")
            if "certificate" in expression:  # These members have none.
                assert prometheus.ask(f"query?query={quote(expression)}")["result"] == []
            else:
                prometheus.wait_for(expression)


@pytest.mark.slow
@needs_prometheus
def test_no_alert_fires_for_a_healthy_cluster(prometheus: Prometheus) -> None:
    prometheus.wait_for("pyetcd_backup_last_success_timestamp_seconds > 0")
    rules = [rule for group in prometheus.ask("rules")["groups"] for rule in group["rules"]]
    assert {rule["health"] for rule in rules} == {"ok"}
    assert [rule["name"] for rule in rules if rule["state"] == "firing"] == []


def test_commands_print_the_files(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["monitoring", "alerts"]) == 0
    assert capsys.readouterr().out == ALERTS.read_text()
    assert run(["monitoring", "dashboard"]) == 0
    assert json.loads(capsys.readouterr().out) == create_dashboard()
