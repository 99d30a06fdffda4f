"""A cluster loses its quorum or all its disks, and returns by the manual."""

import re
import shutil
import time
from contextlib import closing
from pathlib import Path

import pytest

from scripts.harness import hosts
from scripts.harness.init_cluster import InitCluster
from scripts.harness.page import Reader, blocks, missing_lines
from scripts.harness.processes import free_port, wait_for
from scripts.harness.s3_server import needs_s3, s3_server
from tests.docs.administrator import HEALTHY, HOSTS, Administrator
from tests.docs.aging import deploy_aged, disk_bytes
from tests.docs.checks import check_machines
from tests.docs.machines import Machines, on_both
from tests.docs.manual import replace_once, sections, shell

BACKUPS = sections("backups.md")
RESTORE = BACKUPS["Restore the cluster"]
RECOVERY = sections("recovery.md")
S3_SETTINGS, S3_STATUS = (block.text for block in blocks(BACKUPS["Back up to S3"]))
# The most that may be lost: two shipping intervals
LOST_SECONDS = 6
COVERED = r"\npyetcd_backup_changes_last_success_timestamp_seconds (\S+)"
# Records the time of each acknowledged write.
WRITER = """
import itertools, time
from pyetcd.client import Client
client = Client.from_environment()
with open("acknowledged", "w", buffering=1) as log:
    for number in itertools.count():
        client.put(f"load/{number:06d}", "v")
        print(time.time(), file=log)
        time.sleep(0.02)
"""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]


@needs_s3
def test_members_that_are_killed_under_load_are_restored_from_s3(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if reason := hosts.why_not():
        pytest.skip(reason)
    cluster, acknowledged = InitCluster(tmp_path), tmp_path / "acknowledged"
    for member in cluster.members:
        member.environment |= dict(line.split("=") for line in S3_SETTINGS.splitlines())
    monkeypatch.setenv("PYETCDCTL_DIR", str(cluster.admin.folder))
    reader = Reader(cluster.hosts, tmp_path)

    def covered_until(earliest: float) -> float | None:
        """Return the time up to which the members report all writes as restorable, if recent."""
        metrics = cluster.leader().request("GET", "/metrics").body.decode()
        reported = float(re.findall(COVERED, metrics)[0])
        return reported if reported > max(earliest, time.time() - LOST_SECONDS) else None

    with s3_server(tmp_path / "s3", free_port()), cluster, closing(reader):
        reader.read(shell(f"# In terminal load:\npython - <<'END'\n{WRITER}END"))
        wait_for(lambda: acknowledged.exists() and acknowledged.stat().st_size, 60, "a write")
        loaded_at = time.time()
        covered = wait_for(lambda: covered_until(loaded_at + 1), 60, "shipped changes")
        for member in cluster.members:
            member.kill()
            shutil.rmtree(member.data_dir)
        reader.close()

        settings = cluster.members[0].variables()
        restore = (
            "pyetcdctl snapshot restore {ETCD_BACKUP_DIR} --initial-cluster {ETCD_INITIAL_CLUSTER}"
        )
        reader.read(shell(S3_STATUS + restore.format_map(settings)))
        for member in cluster.members:
            (tmp_path / member.data_dir.name).rename(member.data_dir)
        cluster.start()
        reader.read(
            shell(
                "pyetcdctl get --prefix load/ --keys-only > keys\n"
                "pyetcdctl history load/000000\n"
                "pyetcdctl auth status"
            )
            + "```text\n… 20…, root  PUT v\nAuthentication Status: true\n```\n"
        )
    required = [
        moment for moment in map(float, acknowledged.read_text().split()) if moment < covered
    ]
    keys = (tmp_path / "keys").read_text().split()
    assert keys == [f"load/{number:06d}" for number in range(len(keys))]
    assert len(keys) >= len(required) > 0


# ------------------------------------------------------------------------------- with pyetcd apply


def deploy(admin: Administrator, *settings: str) -> None:
    """Deploy an aged cluster with some more settings, and write the key `color`."""
    deploy_aged(admin, *settings)
    admin.run("pyetcdctl put color red")


def follow(admin: Administrator, section: str) -> None:
    """Run a section's blocks, and compare the output. Those in `bash` run on the first machine."""
    printed = ""
    for block in blocks(section):
        if block.language == "output":
            assert not missing_lines(block.text, printed, is_sample=True)
        elif block.language == "bash":
            printed = admin.on(HOSTS[0], block.text)
        else:
            printed = admin.run(f"HOME={admin.home}\n{block.text}")


def color(admin: Administrator) -> str:
    return admin.run("pyetcdctl get --print-value-only color").strip()


@pytest.mark.extended
@pytest.mark.timeout(1500)
@on_both
def test_quota_is_raised_and_lost_quorum_is_regained(
    admin: Administrator, machines: Machines
) -> None:
    deploy(admin, "ETCD_QUOTA_BACKEND_BYTES=16MiB")
    admin.run("for key in $(seq 13); do seq -s, 220000 | pyetcdctl put $key || break; done")
    assert "NOSPACE" in admin.run("pyetcdctl alarm list")
    machines.resize_disks(disk_bytes(4096))
    follow(admin, RECOVERY["Clear the NOSPACE alarm (quota exceeded)"])
    admin.run("until pyetcdctl put color green; do sleep 1; done")
    with admin.writing():
        pass
    # The survivor must have received the writes.
    admin.run("pyetcdctl --endpoints https://10.0.0.1:2379 get color")
    for host in HOSTS[1:]:
        machines.destroy(host)
    admin.run("pyetcdctl snapshot save ../survivor.snapshot || test -s ../survivor.snapshot")
    # One of the new machines has a new address, and the other the old one.
    machines.boot("10.0.0.4", "10.0.0.3")
    recovery = RECOVERY["Recover from lost quorum by forcing a new cluster"]
    follow(admin, replace_once(recovery, "pyetcd init move node3=10.0.0.5\n", ""))
    check_machines(admin)
    admin.on(HOSTS[0], "grep Cluster.ForceNewCluster /var/lib/pyetcd/*/audit/admin*.log")
    assert "All 3 members are up" in admin.run(HEALTHY)
    assert color(admin) == "green"
    admin.fail("grep -r FORCE_NEW_CLUSTER ..")


@pytest.mark.extended
@pytest.mark.timeout(900)
def test_cluster_is_restored_from_its_backups_from_copies_and_from_etcd(
    admin: Administrator, machines: Machines
) -> None:
    etcd = shutil.which("etcd") or pytest.skip("etcd is not installed")
    deploy(admin)
    admin.run("pyetcdctl put size large")
    follow(admin, RESTORE)
    admin.run(HEALTHY)
    follow(admin, BACKUPS["Copy the backups off the machines"])
    for host in HOSTS:
        machines.destroy(host)
        machines.boot(host)
    follow(admin, shell(re.findall(r"`(pyetcd apply --restore ~/backups/\*)`", RESTORE)[0]))
    assert color(admin) == "red"
    old = "pyetcdctl --endpoints http://127.0.0.1:2379"
    admin.run(
        f"{etcd} --data-dir ../old 2>/dev/null & trap 'kill $!' EXIT\n"
        f"until {old} put color blue; do sleep 0.2; done\n"
        "ETCDCTL_API=3 etcdctl snapshot save etcd.snapshot"
    )
    follow(admin, sections("migration.md")["From etcd to pyetcd"])
    assert color(admin) == "blue"
    assert "Authentication Status: true" in admin.run("pyetcdctl auth status")


@pytest.mark.extended
@pytest.mark.timeout(900)
@needs_s3
def test_backups_move_to_s3_and_are_restored_from_there(
    reader: Reader, admin: Administrator, machines: Machines, tmp_path: Path
) -> None:
    deploy(admin, "AWS_EC2_METADATA_DISABLED=true")
    with s3_server(tmp_path / "s3", 8333, reader.network.enter, "10.0.0.254") as url:
        admin.configure(f"{S3_SETTINGS}AWS_ENDPOINT_URL={url}")
        admin.run(f"pyetcd apply\npyetcdctl put color green\n{HEALTHY}")
        assert "pipx inject pyetcd-server boto3" in admin.fail(S3_STATUS.strip())
        admin.install("s3")
        admin.run(S3_STATUS)
        admin.install()  # Only the members need boto3 for a restore.
        for host in HOSTS:
            admin.on(host, "systemctl stop pyetcd; rm -r /var/lib/pyetcd/* /var/backups/pyetcd")
        admin.run("pyetcd apply --restore")
        assert color(admin) == "green"
