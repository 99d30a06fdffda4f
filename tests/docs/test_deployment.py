"""A reader follows the deployment page on empty machines, and then the steps that it prints."""

import os
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from scripts.harness.page import Reader, blocks
from tests.docs.machines import Machines
from tests.docs.manual import README, ROOT

PAGE = (ROOT / "docs" / "deploy.md").read_text()
COMMANDS = blocks(PAGE)[0].text.splitlines()
CLIENT, ADD, RENEW = re.findall(r"^\| `(pyetcd init .*?)` \|", PAGE, re.MULTILINE)
HOSTS = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
NEW_HOST = "db4.example.com"
# Members need a moment to find each other, which a reader spends typing.
HEALTHY = "until pyetcdctl health; do sleep 1; done"
CURL = "curl --fail --max-time 20"


def test_page_needs_at_most_twelve_commands_including_the_clone() -> None:
    assert 1 + len(COMMANDS) <= 12
    assert [command for command in COMMANDS if re.search(r"[;&|>`]|\$\(", command)] == []


def test_readme_shows_commands_of_the_page() -> None:
    section = README.partition("## Deploy on three machines")[2].partition("\n## ")[0]
    shown = re.findall(r"^    (.*?)(?: +#.*)?$", section, re.MULTILINE)
    assert len(shown) > 4
    assert set(shown) <= set(COMMANDS)


@pytest.fixture
def machines(
    reader: Reader,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Machines]:
    if not all(map(shutil.which, ("git", "runuser", "setpriv", "useradd"))):
        pytest.skip("needs git, runuser, setpriv and useradd")
    if any(map(os.path.exists, ("/etc/pyetcd", "/etc/pyetcd.env", "/opt/pyetcd"))):
        pytest.skip("pyetcd is deployed on this machine, so its overlays would not be empty")
    machines = Machines(reader.network, tmp_path / "machines", {NEW_HOST: "10.0.0.4"})
    monkeypatch.setenv("PATH", f"{machines.programs}:{os.environ['PATH']}")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    try:
        for host in (*HOSTS, NEW_HOST):
            machines.boot(host)
        yield machines
    except PermissionError as error:
        pytest.skip(str(error))
    finally:
        machines.close()
        for host, log in machines.logs().items():
            print(f"--- {host}:\n{log[-3000:]}")  # noqa: T201 (shown after a failure)


class Administrator:
    """Types commands into the reader's terminal."""

    def __init__(self, terminal: Reader, directory: Path) -> None:
        self._terminal = terminal
        self._output = directory / "output"

    def run(self, commands: str) -> str:
        """Run commands that must succeed, and return their output."""
        saved = self._output
        self._terminal.read(
            f"```sh\ntrap 'cat {saved}' EXIT\n{{\n{commands}\n}} > {saved} 2>&1\n```\n"
        )
        return saved.read_text()

    def fail(self, command: str) -> str:
        """Run a command that must fail, and return its output."""
        return self.run(f"if {command}; then echo it succeeded; false; fi")

    def steps(self, command: str) -> list[str]:
        """Run `pyetcd init`, and return the commands that it prints."""
        return re.findall(r"^  (\w+ .*)$", self.run(command), re.MULTILINE)


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_documented_steps_create_a_secure_cluster_that_can_grow_and_renew(
    reader: Reader,
    machines: Machines,
    tmp_path: Path,
) -> None:
    """One test runs all stages, because deploying takes most of the time."""
    admin = Administrator(reader, tmp_path)
    admin.run("git init -q; git -c user.name=a -c user.email=a@b commit -q --allow-empty -m clone")
    for command in COMMANDS:
        output = admin.run(HEALTHY if command == "pyetcdctl health" else command)
    assert "HEALTHY: " in output
    admin.run("pyetcdctl put secret hunter2")
    stages: list[Callable[[Administrator], None]] = [
        check_machine,
        check_wrong_folders_are_refused,
        check_strangers_read_nothing,
        check_only_the_new_member_joins,
        check_renewal,
    ]
    for stage in stages:
        stage(admin)
    # No member has been restarted.
    assert [log.count("etcd Version:") for log in machines.logs().values()] == [1] * 4


@pytest.mark.slow
def test_install_script_overwrites_only_its_own_files(
    reader: Reader,
    machines: Machines,
    tmp_path: Path,
) -> None:
    admin = Administrator(reader, tmp_path)
    # No member needs to run, so a program that does nothing replaces both pyetcd and systemctl.
    admin.run("""\
pyetcd init a=10.0.0.1
pyetcd init a=10.0.0.1 --dir other
scp -r cluster/a other 10.0.0.1:
ssh 10.0.0.1 'mkdir -p /opt/pyetcd/bin /etc/pyetcd; echo theirs > /etc/pyetcd/server-key.pem
    for name in pyetcd systemctl; do ln -s /bin/true /opt/pyetcd/bin/$name; done'""")
    install = "ssh 10.0.0.1 'PATH=/opt/pyetcd/bin:$PATH sh a/install.sh'"
    assert "server-key.pem was not installed by this script" in admin.fail(install)
    assert admin.run("ssh 10.0.0.1 'cat /etc/pyetcd/*; rm /etc/pyetcd/*'") == "theirs\n"
    output = admin.run(install)
    assert "delete the copied folder a," in output
    assert "nothing changed" not in output
    assert admin.run("ssh 10.0.0.1 stat -c %U:%a /etc/pyetcd.env") == "root:600\n"
    assert "nothing changed" in admin.run(install)
    admin.run("pyetcd init renew\nscp -r cluster/a 10.0.0.1:")
    assert "installed /etc/pyetcd/server-key.pem" in admin.run(install)
    admin.run("ssh 10.0.0.1 'echo edited >> /etc/pyetcd/client/ca.pem'")
    assert "client/ca.pem was not installed by this script" in admin.fail(install)
    # Another cluster's folder is refused until nothing is left of the first member.
    other = install.replace(" a/", " other/a/")
    for path in ("/etc/pyetcd.env", "/etc/systemd/system/pyetcd.service", "/etc/pyetcd"):
        assert "belongs to a different member" in admin.fail(other)
        admin.run(f"ssh 10.0.0.1 mv {path} {path}.old")
    assert "a is running" in admin.run(other)


def check_machine(admin: Administrator) -> None:
    assert "HEALTHY: " in admin.run("ssh 10.0.0.2 sudo pyetcdctl health")
    secrets = "/etc/pyetcd/*-key.pem /etc/pyetcd/client/*-key.pem /etc/pyetcd/root-password"
    modes = admin.run(f"ssh 10.0.0.2 'stat -c %U:%a {secrets} /var/backups/pyetcd'")
    assert modes.split() == ["pyetcd:400", "pyetcd:400", "root:600", "pyetcd:400", "pyetcd:700"]
    admin.run("ssh 10.0.0.2 'runuser -u pyetcd -- cat /etc/pyetcd/*.pem >/dev/null'")
    # The leader saves its first backup at once, and the followers a minute or two later.
    saved = " || ".join(f"ssh {host} grep -rq hunter2 /var/backups/pyetcd" for host in HOSTS)
    admin.run(f"until {saved}; do sleep 1; done")


def check_wrong_folders_are_refused(admin: Administrator) -> None:
    admin.run(f"scp -r ../node2 10.0.0.1:\nscp -r ../node2 {NEW_HOST}:")
    assert "different member" in admin.fail("ssh 10.0.0.1 sh node2/install.sh")
    assert "needs the address 10.0.0.2" in admin.fail(f"ssh {NEW_HOST} sh node2/install.sh")


def check_strangers_read_nothing(admin: Administrator) -> None:
    admin.run("\n".join(admin.steps(CLIENT)))
    admin.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=root"
        " -keyout ../forged-key.pem -out ../forged.pem"
    )
    root, forged, app, peer = (
        f"--cert {pair}.pem --key {pair}-key.pem"
        for pair in ("client", "../forged", "../clients/app/client", "../node2/peer")
    )
    read = f"""{CURL} --cacert ca.pem https://10.0.0.1:2379/v3/kv/range -d '{{"key":"c2VjcmV0"}}'"""
    assert "aHVudGVyMg==" in admin.run(f"{read} {root}")
    for identity in ("", forged, app, peer):
        admin.fail(f"{read} {identity}")
    admin.fail(read.replace("https:", "http:"))
    assert "404" in admin.fail(f"{CURL} --cacert ca.pem {root} https://10.0.0.1:2379/v2/keys")
    assert admin.run("(cd ../clients/app; pyetcdctl put app/color red)") == "OK\n"
    members = f"{CURL} --cacert peer-ca.pem https://10.0.0.1:2380/members"
    assert "node3" in admin.run(f"{members} {peer}")
    for identity in ("", forged, app, root):
        admin.fail(f"{members} {identity}")


def check_only_the_new_member_joins(admin: Administrator) -> None:
    register, copy, *rest = admin.steps(ADD)
    admin.run(f"{register}\n{copy}")
    # The stranger has the vacant address, all settings and a client's key, but no member's key.
    admin.run(f"""\
mkdir ../stranger
cp ../node4/*ca.pem ../node4/server* ../node4/root-password ../stranger
cp ../clients/app/client.pem ../stranger/peer.pem
cp ../clients/app/client-key.pem ../stranger/peer-key.pem
sed 's,/etc/pyetcd/,,; s,/var/lib/pyetcd/,,; /BACKUP/d' ../node4/pyetcd.env > ../stranger/env
scp -r ../stranger {NEW_HOST}:
ssh {NEW_HOST} "cd stranger
    env PYTHONPATH='$PYTHONPATH' \\$(cat env) $(command -v pyetcd) 2> log &
    until grep -q 'has no data and is waiting' log; do sleep 0.2; done
    kill \\$!; wait"
ssh 10.0.0.1 'grep -q "this member refuses the peer at .*10.0.0.4" log'""")
    assert "unstarted" in admin.run("pyetcdctl member list")
    for step in rest:
        admin.run(step)
    admin.run("until pyetcdctl member list | grep 'started, node4, .*false'; do sleep 1; done")
    assert "node4=" in admin.run("ssh 10.0.0.1 grep ETCD_INITIAL_CLUSTER= /etc/pyetcd.env")


def check_renewal(admin: Administrator) -> None:
    admin.run("ssh 10.0.0.1 'echo ETCD_MAX_BACKUPS=5 >> /etc/pyetcd.env'\ncp -r ../clients ../old")
    outputs = [admin.run(step) for step in admin.steps(RENEW)]
    assert "kept /etc/pyetcd.env" in outputs[1]
    admin.run("ssh 10.0.0.1 grep ETCD_MAX_BACKUPS=5 /etc/pyetcd.env")
    for pair, port in (("server", 2379), ("peer", 2380)):
        served = f"openssl s_client -connect 10.0.0.3:{port} 2>/dev/null | openssl x509"
        admin.run(f"until {served} | cmp - ../node3/{pair}.pem; do sleep 1; done")
    # Clients keep working until they get their new files.
    assert "red" in admin.run("PYETCDCTL_DIR=../old/app pyetcdctl get app/color")
    assert "hunter2" in admin.run(f"ssh {NEW_HOST} sudo pyetcdctl get secret")
    assert "installed" not in admin.run("ssh 10.0.0.2 sudo sh node2/install.sh pyetcd.tar.gz")
