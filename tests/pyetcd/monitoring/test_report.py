"""A report shows each problem, and never takes a missing metric for a healthy one."""

from dataclasses import asdict, replace
from datetime import UTC, datetime
from itertools import product
from unittest.mock import Mock

import pytest

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.config import parse
from pyetcd.monitoring.certificates import certificate_metrics
from pyetcd.monitoring.metric import gauge, gauges
from pyetcd.monitoring.report import STOPPED, WORKING, Reporter
from pyetcd.server import serving
from tests.pyetcd.server.cluster import SimulatedCluster

pytestmark = pytest.mark.slow


def test_report_fails_without_the_metrics_of_a_feature_that_is_on(tmp_path):
    member = SimulatedCluster(1).leader
    server, plain = member.server, member.server.config
    assert not Reporter(server, list, member.metrics).report().problem
    with pytest.raises(KeyError, match="pyetcd_certificate_"):
        Reporter(server, list, list).report()
    full = parse([f"--backup-dir={tmp_path}", "--audit-log"], {})
    for feature, setting in (
        ("backup", {"backups": full.backups}),
        ("audit", {"audit": full.audit}),
        ("crl", {"client_tls": TlsFiles(crl_file="crl")}),
        ("crl", {"peer_tls": TlsFiles(crl_file="crl")}),
    ):
        server.config = replace(plain, **setting)
        with pytest.raises(KeyError, match=f"pyetcd_{feature}_"):
            Reporter(server, list, member.metrics).report()


# The metric from which each field of a report comes
SOURCES = {
    "backup_interval": "backup_interval_seconds",
    "backup_time": "backup_last_success_timestamp_seconds",
    "changes_interval": "backup_changes_interval_seconds",
    "changes_time": "backup_changes_last_success_timestamp_seconds",
    "backup_failures": "backup_failures_total",
    "is_restore_ambiguous": "backup_restore_ambiguous",
    "is_backup_unencrypted": "backup_unencrypted",
    "is_backup_missing": "backup_missing",
    "backups_shortened_to": "backup_shortened_to_timestamp_seconds",
    "are_backups_paused": "backup_paused",
    "is_backup_space_low": "backup_space_low",
    "is_pruning_failing": "backup_deletion_failing",
    "is_reload_failing": "certificate_reload_failing",
    "is_log_failing": "log_output_failing",
    "is_audit_failing": "audit_output_failing",
    "audit_drops": "audit_dropped_records_total",
    "audit_drop_time": "audit_last_drop_timestamp_seconds",
}


def test_each_metric_is_required_and_sets_only_its_own_field(tmp_path):
    server = SimulatedCluster(1).leader.server
    server.config = parse([f"--backup-dir={tmp_path}", "--audit-log"], {})
    expiries = next(certificate_metrics())
    for field in SOURCES:
        metrics = {"certificate": expiries} | {
            name: gauges(f"pyetcd_{source}", "", ("label",), [(("",), name == field)])
            for name, source in SOURCES.items()
        }
        reporter = Reporter(server, list, metrics.values)
        report = asdict(reporter.report())
        assert [name for name in SOURCES if report[name]] == [field]
        del metrics[field]
        with pytest.raises(KeyError, match=SOURCES[field]):
            reporter.report()


@pytest.mark.parametrize("faulty", ["client", "peer"])
def test_report_shows_the_certificate_problems_of_either_port(faulty):
    def port(name: str) -> Mock:
        is_faulty = name == faulty
        expiry = Mock(at=datetime.fromtimestamp(100 if is_faulty else 200, UTC))
        crl = Mock(checksum=name, serials=[7], problem="outdated" if is_faulty else "")
        return Mock(
            port=name, expiries={name: expiry}, is_reload_failing=is_faulty, revocations=crl
        )

    server = SimulatedCluster(1).leader.server
    server.config = replace(server.config, peer_tls=TlsFiles(crl_file="crl"))
    metrics = [*certificate_metrics(port("client"), port("peer"))]
    metrics.append(gauge("pyetcd_log_output_failing", "", 0))
    report = Reporter(server, list, metrics.copy).report()
    assert (report.certificate, report.certificate_expiry) == (faulty, 100)
    assert (report.is_reload_failing, report.unusable_crls) == (True, [faulty])
    assert report.client_crl == "1 revoked (checksum client)"
    assert report.peer_crl == "1 revoked (checksum peer)"


def test_report_has_what_the_verdict_needs_to_name_a_cause(monkeypatch):
    member = SimulatedCluster(1).leader
    server = member.server
    server.budget.machine_memory = 360_000_000
    monkeypatch.setattr(type(server.node.core), "awaits_disk", True)
    report = Reporter(server, list, member.metrics).report()
    assert (report.machine_memory, report.awaits_disk) == (360_000_000, True)


def test_report_shows_every_obstacle_to_writes_and_the_alarms_of_all_members():
    member = SimulatedCluster(1).leader
    server, stops = member.server, (serving.NO_LEADER, serving.NO_PROGRESS, serving.OVERLOADED)
    reporter = Reporter(server, lambda: [("NOSPACE", 1), ("CORRUPT", 0xB)], member.metrics)
    server.explain = str
    for own, shared in product(
        ("", serving.FAILED, serving.NOT_READY), ("", serving.BEHIND, *stops)
    ):
        server.reasons = lambda asked, held=(own, shared): [each for each in asked if each in held]
        report, is_behind = reporter.report(), shared == serving.BEHIND
        assert (report.problem, report.is_far_behind) == (
            own or (shared if is_behind else ""),
            is_behind,
        )
        assert report.writes == (STOPPED if shared in stops else WORKING)
        assert report.leader == (0 if shared == serving.NO_LEADER else 1)
        assert report.alarms == ["CORRUPT", "NOSPACE"]
        assert report.alarm_owners == ["CORRUPT b", "NOSPACE 1"]
