"""The pages on backups, restores, recovery and migration are true.

`test_disaster_recovery.py` has the procedures that need `pyetcd apply`, or lose all members.
"""

import re
import shutil
from pathlib import Path

import pytest

from scripts.harness.init_cluster import InitCluster
from scripts.harness.page import Reader
from scripts.harness.processes import free_port
from scripts.harness.real_etcd import ETCD
from tests.docs.administrator import HEALTHY
from tests.docs.manual import sections, shell

BACKUPS = sections("backups.md")
RECOVERY = sections("recovery.md")

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]


def test_backups_are_checked_and_copied_and_deleted_keys_are_recovered(
    init_cluster: InitCluster, init_reader: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The commands that the pages send over `ssh` run here, on the leader's directories."""
    monkeypatch.setenv("HOME", str(tmp_path))
    leader, port, peer_port = init_cluster.leader(), free_port(), free_port()
    paths = leader.variables()

    def read(page: str) -> None:
        page = re.sub(r"ssh \S+ sudo ", "", page).replace("/var/tmp", str(tmp_path))
        page = page.replace(" 10.0.0.2 10.0.0.3", "")
        page = page.replace("/var/backups/pyetcd", paths["ETCD_BACKUP_DIR"])
        page = page.replace("/var/lib/pyetcd/node1.etcd", paths["ETCD_DATA_DIR"])
        init_reader.read(page.replace("12379", str(port)).replace("12380", str(peer_port)))

    # A restorable period needs a write at least a whole second after the first backup.
    leader.wait_backed_up()
    mistakes = "put shop/price 10", "put shop/stock 7", "put shop/price 0", "del shop/stock"
    read(shell("\npyetcdctl ".join(["sleep 2", *mistakes])))
    read(RECOVERY["Revert changes and recover deleted keys"])
    leader.wait_backed_up()
    read(
        BACKUPS["Verify backups"]
        + BACKUPS["Copy the backups off the machines"]
        + BACKUPS["Save a snapshot"]
        + RECOVERY["Back up without a quorum"]
        + shell("pyetcdctl del --prefix shop/")
        + BACKUPS["Create a staging copy"]
        + shell("until curl --fail 127.0.0.1:12379/readyz; do sleep 0.2; done")
        + BACKUPS["Restore individual keys"]
        + shell("test $(pyetcdctl get --print-value-only shop/stock) = 7")
        + shell(HEALTHY)
    )
    # Only a usable copy is added, and the earlier ones stay.
    copy = BACKUPS["Copy the backups off the machines"]
    first = {*tmp_path.glob("backups/*")}
    assert len(first) == 1
    (tmp_path / "empty").mkdir()
    for source in (tmp_path / "empty", tmp_path / "missing"):
        read(copy.replace("/var/backups/pyetcd", str(source)))
        assert {*tmp_path.glob("backups/*")} == first
    read(copy + shell("pyetcdctl snapshot restore ~/backups/* --data-dir ~/from-two-days.etcd"))
    assert {*tmp_path.glob("backups/*")} > first


@pytest.mark.parametrize(
    "etcd",
    [pytest.param(shutil.which("etcd") or "", marks=pytest.mark.extended), str(ETCD)],
    ids=["3.4", "3.5"],
)
def test_mirror_moves_the_keys_and_copies_later_changes_back(
    request: pytest.FixtureRequest, etcd: str, tmp_path: Path
) -> None:
    if not Path(etcd).is_file():
        pytest.skip("this version of etcd is not installed")
    reader: Reader = request.getfixturevalue("init_reader")
    cluster: InitCluster = request.getfixturevalue("init_cluster")
    url, peer_url = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    flags = (
        f"--listen-client-urls {url} --advertise-client-urls {url} --listen-peer-urls {peer_url}"
    )
    old = f"pyetcdctl --endpoints {url}"
    page = sections("migration.md")["Migrate with a mirror"]
    page = page.replace("https://10.0.0.1:2379", cluster.endpoints[0])
    reader.read(
        shell(f"# In terminal old:\n{etcd} --data-dir {tmp_path}/old {flags}")
        + shell(f"until {old} put greeting hello; do sleep 0.2; done")
        + shell(f"{old} put --ttl 86400 report.last-run run; {old} put --ttl 8 lock/1 holder")
        + page.replace("http://10.0.1.1:2379", url)
        + shell('pyetcdctl get report.last-run | grep run; test -z "$(pyetcdctl get lock/1)"')
        + shell("pyetcdctl get greeting | grep hello; pyetcdctl put greeting moved")
        + shell(f"until {old} get greeting | grep moved; do sleep 0.2; done")
    )
