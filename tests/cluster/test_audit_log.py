"""The audit log of real processes: crashes, timeouts and outputs that block."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import Cluster, Member, wait_for
from tests.pyetcd.audit.audited import read_records

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


def outcomes(member: Member, role: str) -> dict[str, Any]:
    records = read_records(member.data_dir / "audit")
    return {record["outcome"]: record for record in records if record["target"] == {"role": role}}


def has_proposed(member: Member) -> bool:
    return b"\netcd_server_proposals_pending 0" not in member.request("GET", "/metrics").body


def test_change_that_commits_after_its_request_has_failed_is_recorded(tmp_path: Path) -> None:
    # The leader must stay in office while its followers are paused.
    with InitCluster(tmp_path, flags=["--audit-log", "--election-timeout=3000"]) as cluster:
        leader, followers = cluster.leader(), cluster.followers()
        for follower in followers:
            follower.stop()
        # The entry reaches the followers' sockets, but cannot commit while they are paused.
        with ThreadPoolExecutor(1) as client:
            client.submit(leader.request, "POST", "/v3/auth/role/add", body={"name": "late"})
            wait_for(lambda: outcomes(leader, "late") and has_proposed(leader), 30, "the proposal")
            leader.kill()
        for follower in followers:
            follower.cont()
        wait_for(lambda: all(outcomes(other, "late") for other in followers), 60, "the commit")
        [started] = outcomes(leader, "late").values()
        certificate = x509.load_pem_x509_certificate(cluster.admin.cert_file.read_bytes())
        assert (started["outcome"], started["user"]) == ("started", "root")
        assert started["serial"] == f"{certificate.serial_number:x}"
        assert started["address"].startswith("127.0.0.1:")
        assert len({outcomes(other, "late")["applied"]["index"] for other in followers}) == 1


def test_pipe_that_nobody_reads_stalls_neither_requests_nor_the_shutdown(tmp_path: Path) -> None:
    (tmp_path / "audit").mkdir()
    os.mkfifo(tmp_path / "audit" / "admin.log")
    flags = ["--audit-log", f"--audit-log-output={tmp_path / 'audit'}", "--audit-write-prefixes=*"]
    with Cluster(tmp_path, size=1, flags=flags) as cluster:
        [member] = cluster.members
        assert member.request("POST", "/v3/auth/role/add", body={"name": "app"}).status == 200
        assert member.put("/key", "value").status == 201
        member.terminate()
        assert "the audit log lacks its last 5 records" in member.log
