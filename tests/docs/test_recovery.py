"""The pages on backups, restores, recovery and migration are true.

`test_disaster_recovery.py` has the procedures that need `pyetcd apply`, or lose all members.
"""

import re
import shutil
from pathlib import Path

import pytest

from scripts.harness.init_cluster import InitCluster
from scripts.harness.page import Reader, blocks
from scripts.harness.processes import free_port
from scripts.harness.real_etcd import ETCD
from tests.docs.administrator import HEALTHY
from tests.docs.manual import CLUSTER, sections, shell

BACKUPS = sections("backups.md")
RESTORE = sections("restore.md")
RECOVERY = sections("recovery.md")
MIGRATION = sections("migration.md")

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
        page = page.replace("/var/backups/pyetcd", paths["ETCD_BACKUP_DIR"])
        page = page.replace("/var/lib/pyetcd/node1.etcd", paths["ETCD_DATA_DIR"])
        init_reader.read(page.replace("12379", str(port)).replace("12380", str(peer_port)))

    # A restorable period needs a write at least a whole second after the first backup.
    leader.wait_backed_up()
    read(shell("sleep 2") + RECOVERY["Revert changes and recover deleted keys"])
    leader.wait_backed_up()
    read(
        BACKUPS["Verify backups"]
        + BACKUPS["Copy the backups off the machines"]
        + BACKUPS["Save a snapshot"]
        + RECOVERY["Back up without a quorum"]
        + shell("pyetcdctl del --prefix shop/")
        + RESTORE["Create a staging copy"]
        + shell("until curl --fail 127.0.0.1:12379/readyz; do sleep 0.2; done")
        + RESTORE["Restore individual keys"]
        + shell("test $(pyetcdctl get --print-value-only shop/stock) = 7")
        + shell(HEALTHY)
    )


def test_survivor_that_was_started_by_hand_forces_a_new_cluster(reader: Reader) -> None:
    reader.read(CLUSTER + RECOVERY["Force a new cluster by hand"], alone=True)


def test_systemd_procedure_restores_each_machine_from_all_locations(reader: Reader) -> None:
    """The members' terminals stand in for systemd, and the reader's directory for its paths."""
    (restore,) = blocks(RESTORE["Restore under systemd"])
    names = ("infra0", "infra1", "infra2")
    settings, first_start = CLUSTER.split("\nStart each member")
    separate = "\n".join(
        f"mkdir -p backup/{name}; echo ETCD_BACKUP_DIR=backup/{name} >> {name}.env"
        for name in names
    )
    reader.read(settings + shell(separate) + first_start, alone=True)
    # Only one location is certain to have the key, so the machines' own would not suffice.
    reader.read(
        shell("until grep -rq hello backup --exclude='*.unfinished'; do sleep 0.2; done")
        + shell("# In terminals infra0, infra1, infra2: press Ctrl-C")
        + shell("cp -r backup copies")
    )
    for name in names:
        commands = restore.text.replace("/etc/pyetcd.env", f"./{name}.env")
        commands = commands.replace("/var/lib/pyetcd", ".").replace("/backup", "copies")
        reader.read(shell(commands.replace("runuser -u pyetcd -- ", "")), alone=True)
    for name in names:
        reader.read(shell(f"# In terminal {name}:\nenv $(cat {name}.env) pyetcd"))
    reader.read(
        shell("pyetcdctl cluster-health --wait; pyetcdctl get message | grep hello"), alone=True
    )


@pytest.mark.parametrize("etcd", [shutil.which("etcd") or "", str(ETCD)], ids=["3.4", "3.5"])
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
    page = MIGRATION["Migrate with a mirror"] + MIGRATION["Prepare to roll back a migration"]
    page = page.replace("https://10.0.0.1:2379", cluster.endpoints[0])
    reader.read(
        shell(f"# In terminal old:\n{etcd} --data-dir {tmp_path}/old {flags}")
        + shell(f"until {old} put greeting hello; do sleep 0.2; done")
        + page.replace("http://10.0.1.1:2379", url)
        + shell("pyetcdctl get greeting | grep hello; pyetcdctl put greeting moved")
        + shell(f"until {old} get greeting | grep moved; do sleep 0.2; done")
    )
