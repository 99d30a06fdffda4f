"""A member with default flags follows the memory limit of its container while it runs."""

import re
import sys
from base64 import b64encode
from contextlib import closing

import pytest

from scripts.bench.quota import fill, small_cluster
from scripts.harness import hosts
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import IMPORT_PATH, OTHER_SERVER, Cluster, Member, wait_for
from scripts.harness.s3_server import isolate_aws
from tests.pyetcd.backup.archive.s3_stand_in import StandIn, error

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER or sys.platform != "linux", reason="needs pyetcd on Linux"),
]

VALUE = b64encode(b"x" * 500_000).decode()


def put(member: Member, name: str) -> str:
    """Return the error of a write; "" if it succeeds."""
    body = {"key": b64encode(name.encode()).decode(), "value": VALUE}
    return str(
        member.request("POST", "/v3/kv/put", body=body, seconds=60).json().get("message", "")
    )


def test_quota_follows_the_limit_and_refusals_name_it(tmp_path, monkeypatch):
    for name, content in ("proc/self/cgroup", "0::/"), ("sys/fs/cgroup/memory.max", 256 << 20):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(f"{content}\n")
    monkeypatch.setenv("PYTHONPATH", IMPORT_PATH)
    command = [sys.executable, "-m", "scripts.harness.capped_member", str(tmp_path)]
    with Cluster(tmp_path, size=1, command=command) as cluster:
        (member,) = cluster.members
        assert "memory plan for a limit of 256 MiB: storage quota 136 MiB" in member.log

        def resize(mebibytes: int) -> None:
            (tmp_path / "sys/fs/cgroup/memory.high").write_text(f"{mebibytes << 20}\n")
            line = f"memory plan for a limit of {mebibytes} MiB"
            wait_for(lambda: line in member.log or None, 30, "the new plan")

        resize(64)
        errors = [put(member, f"key {number}") for number in range(20)]
        assert (errors[0], errors[-1]) == ("", "etcdserver: mvcc: database space exceeded")
        page = member.request("GET", "/metrics").body.decode()
        counts = dict(re.findall(r'pyetcd_server_refusals_total{cause="(\w+)"} (\S+)', page))
        assert float(counts["memory_limit"]) == sum(map(bool, errors))

        resize(200)
        for alarm in member.request("POST", "/v3/maintenance/alarm", body={}).json()["alarms"]:
            member.request("POST", "/v3/maintenance/alarm", body={"action": "DEACTIVATE", **alarm})
        assert [put(member, f"later {number}") for number in range(20)] == [""] * 20


def test_member_on_a_small_machine_keeps_the_data_that_it_had_before(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", IMPORT_PATH)
    program = (
        "from pyetcd import cli; cli.container_limit = lambda: None;"
        " cli.machine_memory = lambda: {} << 20; cli.main()"
    )
    command = [sys.executable, "-c", program.format(16_000)]
    with Cluster(tmp_path, size=1, command=command) as cluster:
        (member,) = cluster.members
        assert [put(member, f"old {number}") for number in range(20)] == [""] * 20
        member.kill()
        member.command = [sys.executable, "-c", program.format(128)]
        member.start()
        member.wait_serving()
        assert (
            "a machine with 128 MiB, less 64 MiB for the system: storage quota 8 MiB" in member.log
        )
        assert [put(member, f"new {number}") for number in range(20)].count("") == 16


def test_member_warns_of_a_log_beyond_its_limit_and_replaces_it_at_once(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", IMPORT_PATH)
    program = "from pyetcd import cli; cli.container_limit = lambda: {} << 20; cli.main()"
    command = [sys.executable, "-c", program.format(4096)]
    with Cluster(tmp_path, size=1, command=command) as cluster:
        (member,) = cluster.members

        def restart(mebibytes: int) -> str:
            member.kill()
            member.command, start = (
                [sys.executable, "-c", program.format(mebibytes)],
                len(member.log),
            )
            cluster.start()
            return member.log[start:]

        assert [put(member, "key") for _ in range(40)] == [""] * 40
        assert "for one start" in restart(32).partition("starting member")[0]
        wait_for(lambda: "saved the snapshot" in member.log or None, 30, "a snapshot")
        assert "for one start" not in restart(32)


@pytest.mark.parametrize(("backups", "value_bytes"), [("failing", 1000), ("working", 30_000)])
def test_recommended_cluster_accepts_the_quota_that_it_reports(tmp_path, backups, value_bytes):
    if reason := hosts.why_not():
        pytest.skip(reason)
    with small_cluster(tmp_path, 128, backups) as cluster:
        filled = fill(cluster, value_bytes, writers=2)
    # The uncompiled process leaves room for about 90%, depending on the state of its heap.
    assert filled.accepted >= 0.8 * filled.quota > 18 << 20
    assert filled.peak < 128 << 20


def test_recommended_cluster_accepts_its_quota_while_s3_rejects_uploads(tmp_path, monkeypatch):
    pytest.importorskip("boto3")
    if reason := hosts.why_not():
        pytest.skip(reason)
    # In 128 MiB, the quota is so close to its minimum that even a bloated member nearly fills it.
    program = "from pyetcd import cli; cli.container_limit = lambda: 160 << 20; cli.main()"
    cluster = InitCluster(tmp_path)
    for member in cluster.members:
        member.command = cluster.hosts.enter([sys.executable, "-c", program])
        member.environment |= {"PYTHONPATH": IMPORT_PATH, "ETCD_BACKUP_DIR": "s3://bucket"}
    with closing(StandIn()) as store:
        isolate_aws(monkeypatch, store.url)
        store.disturb = lambda request, response: (
            response if request.method == "GET" else error(403, "AccessDenied")
        )
        with cluster:
            wait_for(lambda: "AccessDenied" in cluster.leader().log or None, 60, "a failed backup")
            filled = fill(cluster, 1000, writers=2)
    # The uncompiled process falls 1 to 5 MiB short, depending on the state of its heap.
    assert filled.accepted >= filled.quota - (10 << 20) > 24 << 20
    assert filled.peak < 160 << 20
