"""Three members lose all their disks, and return from their backups by the manual."""

import re
import shutil
import time
from pathlib import Path

import pytest

from scripts.harness.page import Reader, blocks
from scripts.harness.processes import wait_for
from scripts.harness.s3_server import needs_s3, s3_server
from tests.docs.manual import CLUSTER, ROOT

# The most that may be lost: two shipping intervals
LOST_SECONDS = 6
COVERED = "pyetcd_backup_changes_last_success_timestamp_seconds"
# Records the time of each acknowledged write.
WRITER = """
import itertools, ssl, time
from pyetcd.client import Client
tls = ssl.create_default_context(cafile="tls/ca.pem")
tls.load_cert_chain("tls/client.pem", "tls/client-key.pem")
client = Client("https://127.0.0.1:2379", tls=tls, username="app", password="app-password")
with open("acknowledged", "w", buffering=1) as log:
    for number in itertools.count():
        client.put(f"load/{number:06d}", "v")
        print(time.time(), file=log)
        time.sleep(0.02)
"""


def sections(page: str) -> dict[str, str]:
    text = (ROOT / "docs" / page).read_text()
    return {part.partition("\n")[0]: part for part in re.split(r"\n###? ", text)}


def shell(text: str) -> str:
    return f"```sh\n{text}\n```\n"


# The step of the restore that links to the commands which start the members
START = "".join(shell(f"# terminal infra{n}\nenv $(cat infra{n}.env) pyetcd") for n in range(3))


@pytest.mark.slow
@pytest.mark.timeout(240)
def test_manual_restores_a_cluster_from_a_directory(reader: Reader) -> None:
    backups, restore = sections("backups.md"), sections("restore.md")
    settings, start = CLUSTER.split("\nStart each member")
    reader.read(settings + backups["Back up to a directory"] + start, alone=True)
    reader.read(
        shell("until ls backup/*.db; do sleep 0.2; done; pyetcdctl snapshot save monday.snapshot")
        # A later change, so that there is a restorable period to show
        + shell("sleep 1; pyetcdctl put later x; until ls backup/changes/*/*; do sleep 0.2; done")
        + shell("# In terminals infra0, infra1, infra2: press Ctrl-C")
        + shell("rm -r infra?.etcd")
        + shell("# In terminal infra0:\nenv $(cat infra0.env) pyetcd")
        + shell("until curl 127.0.0.1:2379/health | grep 'but the backup'; do sleep 0.2; done")
        + shell("# In terminal infra0: press Ctrl-C")
    )
    reader.read(
        backups["Verify backups"]
        + restore["Restore the cluster"].replace("**4. ", START)
        + restore["Restore a snapshot or data directory"]
        + restore["Create a staging copy"]
        + shell("pyetcdctl --endpoints 127.0.0.1:12379 cluster-health --wait")
        + shell("pyetcdctl --endpoints 127.0.0.1:12379 get message | grep hello")
        + shell("until pyetcdctl snapshot prune backup | grep 'would delete'; do sleep 0.2; done")
        + backups["Delete replaced branches"],
        alone=True,
    )


@pytest.mark.slow
@pytest.mark.timeout(240)
@needs_s3
def test_manual_restores_a_cluster_from_s3(reader: Reader, tmp_path: Path) -> None:
    """The members have TLS and users, and are killed under load."""
    tls, page, restore = sections("tls-by-hand.md"), sections("backups.md"), sections("restore.md")
    settings, client = blocks(tls["Start a new cluster with mutual TLS"])
    for number in range(3):
        own, _, common = settings.text.partition("ETCD_INITIAL_CLUSTER=")
        own = own.replace("infra0", f"infra{number}").replace("127.0.0.1", f"127.0.0.{number + 1}")
        (tmp_path / f"infra{number}.env").write_text(f"{own}ETCD_INITIAL_CLUSTER={common}")
    login = shell(f"{client.text}export ETCDCTL_USER=root:root-password")
    acknowledged = tmp_path / "acknowledged"

    def covered_until(earliest: float) -> float | None:
        """Return the time up to which the members report all writes as restorable, if recent."""
        curl = "curl --cacert tls/ca.pem --cert tls/client.pem --key tls/client-key.pem"
        reader.read(
            shell(f"sleep 0.5; {curl} $ETCDCTL_ENDPOINTS/metrics | grep ^{COVERED} > covered")
        )
        reported = float((tmp_path / "covered").read_text().split()[1])
        return reported if reported > max(earliest, time.time() - LOST_SECONDS) else None

    with s3_server(tmp_path / "s3", 8333, reader.network.enter):
        reader.read(tls["Create certificates"] + page["Back up to S3"])
        reader.read(START)
        reader.read(
            login
            + shell(
                "pyetcdctl cluster-health --wait; pyetcdctl put message hello\n"
                "pyetcdctl user add root:root-password; pyetcdctl user add app:app-password\n"
                "pyetcdctl user grant-role app root; pyetcdctl auth enable"
            )
            + shell(f"# terminal load\npython - <<'END'\n{WRITER}END")
        )
        wait_for(lambda: acknowledged.exists() and acknowledged.stat().st_size, 60, "a write")
        loaded_at = time.time()
        covered = wait_for(lambda: covered_until(loaded_at + 1), 60, "shipped changes")
        reader.close()  # kills all processes
        for number in range(3):
            shutil.rmtree(tmp_path / f"infra{number}.etcd")

        verify = "env $(cat s3.env) pyetcdctl snapshot status s3://backups/production"
        _, check = restore["Restore the cluster"].split("**4. ")
        reader.read(login + shell(verify) + restore["Restore from S3"] + START + check)
        times = map(float, acknowledged.read_text().split())
        required = [moment for moment in times if moment < covered]
        assert required
        reader.read(
            shell(
                "pyetcdctl --user app:app-password get --prefix load/ --keys-only > keys\n"
                "pyetcdctl history load/000000\n"
                "ETCDCTL_USER= pyetcdctl get message || echo refused"
            )
            + "```text\n… 20…, app  PUT v\nrefused\n```\n"
        )
    keys = (tmp_path / "keys").read_text().split()
    assert keys == [f"load/{number:06d}" for number in range(len(keys))]
    assert len(keys) >= len(required)
