"""A report never takes a missing metric for a healthy one."""

from dataclasses import replace

import pytest

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.config import parse
from pyetcd.monitoring.report import Reporter
from tests.pyetcd.server.cluster import SimulatedCluster


@pytest.mark.slow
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
