"""The procedures for members that are started by hand work, and interrupt no client."""

import re
import shutil
import tempfile
import time
from datetime import datetime
from itertools import product
from pathlib import Path

import pytest

from scripts.harness.page import Reader, blocks
from tests.docs.manual import CLUSTER, SERVER, sections, shell, unnoticed

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]

PAGE = sections("by-hand.md")
SECURE_SETTINGS = blocks(PAGE["Secure the cluster"])[0].text
# The commands for the steps that the page describes in words
STEPS = {
    part.partition("\n")[0]: part
    for part in Path(__file__).with_name("tls_steps.md").read_text().split("\n## ")
}


def restart(number: int, settings: str = "") -> str:
    command = f"env $(cat node{number}.env) {settings} pyetcd"
    return shell(f"# In terminal {number}, after Ctrl-C:\n{command}")


def test_members_are_restarted_replaced_added_and_removed(laptop_reader: Reader) -> None:
    laptop_reader.read(CLUSTER, alone=True)
    with unnoticed(laptop_reader):
        laptop_reader.read(restart(1) + shell("pyetcdctl health --wait"))
        laptop_reader.read("Press Ctrl-C in terminal 3\n" + shell("rm -r node3.etcd"))
        laptop_reader.read(restart(3, "ETCD_INITIAL_CLUSTER_STATE=auto"))
        laptop_reader.read(shell("pyetcdctl health --wait"))
        laptop_reader.read(shell("pyetcdctl --endpoints 127.0.0.1:4379 get message | grep hello"))
        laptop_reader.read(PAGE["Change the membership"], alone=True)


def test_documented_settings_admit_only_root(
    reader: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The folders of `pyetcd init` supply the certificates and the password."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    (tmp_path / "secure.env").write_text(SECURE_SETTINGS)
    urls = (
        "--listen-client-urls https://127.0.0.1:2379 --advertise-client-urls https://127.0.0.1:2379"
    )
    reader.read(shell("pyetcd init node1=127.0.0.1; pyetcd init client stranger"))
    reader.read(
        shell(f"# In terminal 1:\ncd cluster/node1; env $(cat ../../secure.env) pyetcd {urls}")
        + shell("cd cluster/admin; pyetcdctl health --wait; pyetcdctl put secret kept")
        + shell("PYETCDCTL_DIR=../clients/stranger pyetcdctl get secret || true")
        + "```text\nError: etcdserver: permission denied\n```\n"
    )


def test_enabling_authentication_is_transparent_to_clients_with_credentials(reader: Reader) -> None:
    reader.read(SERVER)
    with unnoticed(reader, members=1):
        reader.read(PAGE["Enable authentication on a running cluster"], alone=True)


def test_certificate_resets_a_lost_root_password(reader: Reader) -> None:
    url = "https://127.0.0.1:12379"
    settings = " ".join(SECURE_SETTINGS.splitlines()[:4]).replace("=server", "=tls/member")
    settings = f"{settings} ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:2379,{url}"
    root = f"--endpoints={url} --cacert=tls/ca.pem --cert=tls/root.pem --key=tls/root-key.pem"
    reader.read(CLUSTER + STEPS["Create certificates"], alone=True)
    reader.read(
        shell("pyetcdctl user add root:forgotten; pyetcdctl auth enable; sh tls/sign.sh ca root")
        + restart(1, settings.replace("=ca.pem", "=tls/ca.pem"))
        + shell("until curl -f http://127.0.0.1:2379/readyz; do sleep 0.2; done")
        + shell(f"echo new | pyetcdctl {root} user passwd root --interactive=false")
        + shell("pyetcdctl --endpoints=127.0.0.1:3379 --user root:new put k v")
    )


def test_enabling_tls_and_rotating_the_ca_are_transparent_to_clients(
    reader: Reader, tmp_path: Path
) -> None:
    def change_each(steps: str) -> None:
        for number in (1, 2, 3):
            own = re.sub(r"(?<=node)1|(?<=terminal )1", str(number), steps)
            reader.read(own.replace(":2380", f":{number + 1}380"))

    def copy_to_program() -> None:
        """Bring the files to the other machine, where the program runs, in one step."""
        copy = Path(tempfile.mkdtemp(dir=tmp_path))
        shutil.copytree(tmp_path / "tls", copy, dirs_exist_ok=True)
        (tmp_path / "link").symlink_to(copy)
        (tmp_path / "link").replace(tmp_path / "copy")

    reader.read(CLUSTER + STEPS["Create certificates"], alone=True)
    with unnoticed(reader):
        change_each(STEPS["Add HTTPS client URLs"])
    reader.read(STEPS["Switch the clients"])
    copy_to_program()
    with unnoticed(reader, "https", "copy"):
        change_each(STEPS["Switch the peer URLs"])
        for step in blocks(STEPS["Renew a certificate, and rotate the CA"]):
            started = datetime.now().astimezone()
            reader.read(shell(step.text))
            for name, users in product("123", ("clients", "members")):
                message = f"loaded the new certificates for {users}"
                reader.terminal(name).wait_for_log(message, started)
            copy_to_program()
            time.sleep(0.5)
        # Wait until the connections with the old certificates are closed, including the watch's.
        time.sleep(2)


def test_only_the_revoked_client_is_refused(reader: Reader, tmp_path: Path) -> None:
    reader.read(STEPS["Create certificates"] + STEPS["Create an empty revocation list"])
    reader.read(shell("sh tls/sign.sh ca program"))
    shutil.copytree(tmp_path / "tls", tmp_path / "copy")
    for name in ("program.pem", "program-key.pem"):
        (tmp_path / "copy" / name).replace(tmp_path / "copy" / name.replace("program", "client"))
    url = "https://127.0.0.1:2379"
    flags = "-cert-file tls/member.pem -key-file tls/member-key.pem -trusted-ca-file tls/ca.pem"
    urls = f"-listen-client-urls {url} -advertise-client-urls {url}"
    reader.read(shell(f"# In terminal 1:\npyetcd {urls} {flags} -client-crl-file tls/revoked.pem"))
    ctl = "pyetcdctl --cacert tls/ca.pem --cert tls/client.pem --key tls/client-key.pem"
    reader.read(shell(f"{ctl} --endpoints {url} health --wait"))
    with unnoticed(reader, "https", "copy", members=1):
        reader.read(STEPS["Revoke the client"])
        # Members look for new files each second.
        put = f"{ctl} --endpoints {url} put k v"
        reader.read(shell(f"for _ in $(seq 30); do sleep 1; {put} || break; done"))
        reader.read(shell(f"test $({put} || echo refused) = refused"))


def test_survivor_forces_a_new_cluster(reader: Reader) -> None:
    reader.read(CLUSTER + shell("# In terminals 2, 3: press Ctrl-C"), alone=True)
    reader.read(restart(1, "ETCD_FORCE_NEW_CLUSTER=true"))
    reader.read(shell("pyetcdctl health --wait; pyetcdctl get message | grep hello"))


def test_members_wait_for_a_restore_after_losing_their_disks(reader: Reader) -> None:
    settings, start = CLUSTER.split("\nStart each member")
    backups = "printf 'ETCD_BACKUP_DIR=backup\\n' | tee -a node?.env"
    reader.read(settings + shell(f"mkdir backup; {backups}") + start, alone=True)
    reader.read(
        # The write after the full backup gives the branch a change file, as in the sample output.
        shell("until ls backup/*.db; do sleep 0.2; done; pyetcdctl put later x")
        + shell("until ls backup/changes/*/*; do sleep 0.2; done")
        + shell("# In terminals 1, 2, 3: press Ctrl-C")
        + shell("rm -r node?.etcd")
        + restart(1)
        + shell("until curl 127.0.0.1:2379/health | grep 'but the backup'; do sleep 0.2; done")
        + shell("# In terminal 1: press Ctrl-C")
    )
    prune = sections("backups.md")["Delete replaced branches"].replace("ssh 10.0.0.1 sudo ", "")
    reader.read(
        PAGE["Back up and restore"]
        + "".join(map(restart, (1, 2, 3)))
        + shell("pyetcdctl health --wait; pyetcdctl get message | grep hello")
        + shell("until pyetcdctl snapshot prune backup | grep 'would delete'; do sleep 0.2; done")
        + prune.replace("/var/backups/pyetcd", "backup"),
        alone=True,
    )
