"""The pages on recovery and migration are true."""

import shutil
from pathlib import Path

import pytest

from scripts.harness.page import Reader, blocks
from scripts.harness.real_etcd import ETCD
from tests.docs.manual import CLUSTER, ROOT

RECOVERY = (ROOT / "docs" / "recovery.md").read_text()
RESTORE = (ROOT / "docs" / "restore.md").read_text()

pytestmark = pytest.mark.timeout(240)


@pytest.mark.slow
def test_recovery_page_commands_restore_the_data(reader: Reader) -> None:
    reader.read(CLUSTER, alone=True)
    reader.read((ROOT / "docs" / "recovery.md").read_text(), alone=True)


@pytest.mark.slow
def test_systemd_recovery_procedures_restore_the_data(reader: Reader) -> None:
    """The members' terminals stand in for systemd, and the reader's directory for its paths."""
    restore, force = (
        block.text for block in blocks(RESTORE + RECOVERY) if "/etc/pyetcd.env" in block.text
    )
    stop = "```sh\n# In terminals infra0, infra1, infra2: press Ctrl-C\n```\n"
    check = "```sh\npyetcdctl cluster-health --wait\npyetcdctl get message\n```\n"
    check += "```text\nhello\n```\n"

    def run(commands: str, name: str) -> None:
        commands = commands.replace("/etc/pyetcd.env", f"./{name}.env")
        commands = commands.replace("/var/lib/pyetcd", ".").replace("/backup", "copies")
        reader.read(f"```sh\n{commands.replace('runuser -u pyetcd -- ', '')}```\n", alone=True)

    def start(name: str) -> str:
        return f"```sh\n# In terminal {name}:\nenv $(cat {name}.env) pyetcd\n```\n"

    names = ("infra0", "infra1", "infra2")
    settings, first_start = CLUSTER.split("\nStart each member")
    separate = "".join(
        f"mkdir -p backup/{name}; echo ETCD_BACKUP_DIR=backup/{name} >> {name}.env\n"
        for name in names
    )
    reader.read(f"{settings}```sh\n{separate}```\n{first_start}", alone=True)
    reader.read(
        "```sh\nuntil grep -rq hello backup --exclude='*.unfinished'; do sleep 0.2; done\n```\n"
    )
    # Only one location is certain to have the key, so the machines' own would not suffice.
    reader.read(f"{stop}```sh\ncp -r backup copies\n```\n")
    for name in names:
        run(restore, name)
    reader.read("".join(map(start, names)) + check + stop, alone=True)
    before, after = force.split("systemctl restart pyetcd\n")
    run(before, "infra0")
    reader.read(start("infra0") + check)
    run(f"{after}[ $(grep -c FORCE infra0.env) = 0 ]\n", "infra0")


@pytest.mark.slow
@pytest.mark.parametrize("etcd", [shutil.which("etcd") or "", str(ETCD)], ids=["3.4", "3.5"])
def test_documented_migration_steps_move_the_keys(reader: Reader, etcd: str) -> None:
    if not Path(etcd).is_file():
        pytest.skip("this version of etcd is not installed")
    url = "http://127.0.0.1:2379"
    urls = f"--listen-client-urls {url} --advertise-client-urls {url}"
    reader.read(f"```sh\n# terminal old\n{etcd} {urls}\n```\n")
    reader.read("```sh\nuntil pyetcdctl put greeting hello; do sleep 0.2; done\n```\n")
    flags = "--listen-peer-urls http://127.0.0.2:2380 " + urls.replace("127.0.0.1", "127.0.0.2")
    new = "pyetcdctl --endpoints http://127.0.0.2:2379"
    reader.read(f"```sh\n# terminal new\npyetcd --name new {flags}\n```\n")
    reader.read(f"```sh\n{new} cluster-health --wait\n```\n")
    reader.read((ROOT / "docs" / "migration.md").read_text(), alone=True)
    # The last mirror of the page copies changes back.
    reader.read(
        f"```sh\n{new} get greeting\n"
        f"{new} put greeting moved\n"
        "until pyetcdctl get greeting | grep moved; do sleep 0.2; done\n```\n"
        "```text\nhello\nmoved\n```\n"
    )
