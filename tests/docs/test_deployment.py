"""A reader follows the deployment page on empty machines, and then the steps that it prints."""

import re
from collections.abc import Callable

import pytest

from pyetcd.version import VERSION
from tests.docs.administrator import HEALTHY, HOSTS, Administrator
from tests.docs.checks import check_machines, check_release
from tests.docs.machines import Machines, on_both, on_systemd
from tests.docs.manual import README, ROOT, check_samples, commands, sections

DEPLOY = sections("deploy.md")["Deploy the cluster"]
ADD_CLIENT = sections("users.md")["Give an application or a person access"]
COMMANDS = commands(DEPLOY).splitlines()
BY_HAND = commands(sections("by-hand.md")["Install `init`'s folders without SSH"]).splitlines()
UNINSTALL = commands(sections("deploy.md")["Uninstall"])
ARCHIVE = f"dist/pyetcd-{VERSION}+g1234abcd-linux-x86_64.tar.gz"
NEW_HOST = "db4.example.com"
CURL = "curl --fail --max-time 20"
CLONE = """\
git init -q clone
cd clone
mkdir pyetcd
touch pyetcd/version.py
git add pyetcd
git -c user.name=a -c user.email=a@b commit -q -m clone
rm -r pyetcd"""


def test_page_needs_at_most_five_commands_after_the_build() -> None:
    assert COMMANDS[0] == "make archive"
    assert len(COMMANDS[1:]) <= 5
    assert [command for command in COMMANDS if re.search(r"[;&|>`]|\$\(", command)] == []


def test_readme_shows_commands_of_the_page() -> None:
    section = README.partition("## Deploy on three machines")[2].partition("\n## ")[0]
    assert re.findall(r"^    (.*?)(?: +#.*)?$", section, re.MULTILINE) == COMMANDS


@pytest.mark.slow
@pytest.mark.timeout(900)
@on_both
def test_documented_steps_deploy_a_secure_cluster_from_the_archive_that_can_grow(
    admin: Administrator, machines: Machines
) -> None:
    """One test runs all stages, because deploying takes most of the time."""
    machines.boot(*HOSTS[1:], NEW_HOST)
    admin.run(f"mkdir -p clone/dist; cd clone; ln -s {machines.archive()} {ARCHIVE}")
    output = admin.run("\n".join(COMMANDS).replace("pyetcdctl health", HEALTHY))
    check_samples(DEPLOY, output)
    check_release(admin, machines.archive())
    admin.run("pyetcdctl put secret hunter2")
    stages: list[Callable[[Administrator], None]] = [
        check_machines,
        check_files,
        check_leader_is_moved,
        check_script_installs_the_same_as_apply,
        check_wrong_folders_are_refused,
        check_strangers_read_nothing,
        check_only_the_new_member_joins,
        check_renewal,
    ]
    for stage in stages:
        stage(admin)
    # No member has been restarted.
    assert [log.count("etcd Version:") for log in machines.logs().values()] == [1] * 4
    admin.run(UNINSTALL)
    for host in (*HOSTS, NEW_HOST):
        admin.on(host, "test ! -e /etc/pyetcd; test ! -e /opt/pyetcd; ls /var/lib/pyetcd/*/member")


@pytest.mark.slow
@pytest.mark.extended
def test_cluster_can_be_installed_without_apply(admin: Administrator, machines: Machines) -> None:
    machines.boot(*HOSTS[1:])
    pack = "git archive -o ../cluster/pyetcd.tar.gz HEAD"
    admin.run("\n".join([CLONE, *COMMANDS[:3], pack, *BY_HAND[1:], "cd cluster/admin", HEALTHY]))
    assert "nothing to change" in admin.run("pyetcd apply --source ../../clone")
    admin.run(
        "git -C ../../clone -c user.name=a -c user.email=a@b commit -q --allow-empty -m other"
    )
    assert admin.run("pyetcd apply --source ../../clone").count("compiling") == 3


@on_systemd
def test_archive_can_be_installed_without_apply(admin: Administrator, machines: Machines) -> None:
    machines.boot(*HOSTS[1:])
    admin.run(f"mkdir -p clone/dist; cd clone; ln -s {machines.archive()} {ARCHIVE}")
    admin.run("\n".join([*COMMANDS[:3], *BY_HAND, "cd cluster/admin", HEALTHY]))
    check_release(admin, machines.archive())


@on_systemd
def test_archive_runs_as_a_service_without_init(admin: Administrator, machines: Machines) -> None:
    pages = [
        sections("archive.md")["Run it by hand"],
        sections("by-hand.md")["Run as a systemd service"],
    ]
    steps = "\n".join(re.findall(r"^    (sudo .*)$", "".join(pages), re.MULTILINE))
    admin.run(
        f"cp {machines.archive()} ARCHIVE; echo ETCD_NAME=node1 > node1.env\n"
        f"scp ARCHIVE node1.env {ROOT}/deploy/pyetcd.service 10.0.0.1:\n"
        f"ssh 10.0.0.1 'set -e\n{steps}\npyetcdctl put message hello'"
    )
    admin.on("10.0.0.1", "systemctl restart pyetcd")
    assert admin.on("10.0.0.1", "pyetcdctl get message") == "message\nhello\n"
    assert "node1" in admin.on("10.0.0.1", "pyetcdctl member list")


def check_script_installs_the_same_as_apply(admin: Administrator) -> None:
    output = admin.run("\n".join(["cd ../../clone", *BY_HAND, "cd cluster/admin"]))
    assert output.count("nothing changed") == 3


def check_files(admin: Administrator) -> None:
    assert "HEALTHY: " in admin.on("10.0.0.2", HEALTHY.replace("pyetcdctl", "sudo pyetcdctl"))
    secrets = "/etc/pyetcd/*-key.pem /etc/pyetcd/client/*-key.pem /etc/pyetcd/root-password"
    modes = admin.on("10.0.0.2", f"stat -c %U:%a {secrets} /var/backups/pyetcd")
    assert modes.split() == ["pyetcd:400", "pyetcd:400", "root:600", "pyetcd:400", "pyetcd:700"]
    admin.on("10.0.0.2", "runuser -u pyetcd -- cat /etc/pyetcd/*.pem >/dev/null")
    saved = " || ".join(f"on {host} 'grep -rq hunter2 /var/backups/pyetcd'" for host in HOSTS)
    admin.run(f"until {saved}; do sleep 1; done")


def check_leader_is_moved(admin: Administrator) -> None:
    transfer = "pyetcdctl move-leader node2"
    # A transfer fails if it takes longer than the election timeout, for example on a busy disk.
    assert "Leadership transferred" in admin.run(f"until {transfer}; do sleep 1; done")


def check_wrong_folders_are_refused(admin: Administrator) -> None:
    admin.run(f"scp -r ../node2 10.0.0.1:\nscp -r ../node2 {NEW_HOST}:")
    assert "different member" in admin.fail("ssh 10.0.0.1 sudo sh node2/install.sh")
    assert "needs the address 10.0.0.2" in admin.fail(f"ssh {NEW_HOST} sudo sh node2/install.sh")


def check_strangers_read_nothing(admin: Administrator) -> None:
    assert "\nOK\nError: etcdserver: permission denied\n" in admin.run(commands(ADD_CLIENT))
    assert "permission denied" in admin.fail("PYETCDCTL_DIR=../clients/app pyetcdctl get secret")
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
    # A member's certificate works only from its own address.
    assert "node3" in admin.run(f"from 10.0.0.2 {members} {peer}")
    for identity in ("", forged, app, root, peer):
        admin.fail(f"{members} {identity}")


def check_only_the_new_member_joins(admin: Administrator) -> None:
    register, copy, *rest = admin.steps(f"pyetcd init add node4={NEW_HOST} --by-hand")
    admin.run(f"{register}\n{copy}")
    # The stranger has the vacant address, all settings and a client's key, but no member's key.
    admin.run(f"""\
mkdir ../stranger
cp ../node4/*{{ca,crl}}.pem ../node4/server* ../node4/root-password ../stranger
cp ../clients/app/client.pem ../stranger/peer.pem
cp ../clients/app/client-key.pem ../stranger/peer-key.pem
sed 's,/etc/pyetcd/,,; s,/var/lib/pyetcd/,,; /BACKUP/d' ../node4/pyetcd.env > ../stranger/env
cd ../stranger
from {NEW_HOST} env $(cat env) pyetcd 2> log &
until grep -q 'has no data and is waiting' log; do sleep 0.2; done
kill $!; wait; cd ../admin""")
    assert re.search("this member refuses the peer at .*10.0.0.4", admin.machines.logs()[HOSTS[0]])
    assert "unstarted" in admin.run("pyetcdctl member list")
    for step in rest:
        admin.run(step)
    admin.run("until pyetcdctl member list | grep 'started, node4, .*false'; do sleep 1; done")
    assert "node4=" in admin.on("10.0.0.1", "grep ETCD_INITIAL_CLUSTER= /etc/pyetcd.env")


def check_renewal(admin: Administrator) -> None:
    admin.on("10.0.0.1", "echo ETCD_MAX_BACKUPS=5 >> /etc/pyetcd.env")
    admin.run("cp -r ../clients ../old")
    outputs = [admin.run(step) for step in admin.steps("pyetcd init renew --by-hand")]
    assert "kept /etc/pyetcd.env" in outputs[1]
    admin.on("10.0.0.1", "grep ETCD_MAX_BACKUPS=5 /etc/pyetcd.env")
    for pair, port in (("server", 2379), ("peer", 2380)):
        served = f"openssl s_client -connect 10.0.0.3:{port} 2>/dev/null | openssl x509"
        admin.run(f"until {served} | cmp - ../node3/{pair}.pem; do sleep 1; done")
    # Clients keep working until they get their new files.
    assert "red" in admin.run("PYETCDCTL_DIR=../old/app pyetcdctl get app/color")
    assert "hunter2" in admin.run(f"ssh {NEW_HOST} sudo pyetcdctl get secret")
    assert "installed" not in admin.run("ssh 10.0.0.2 sudo sh node2/install.sh pyetcd.tar.gz")
