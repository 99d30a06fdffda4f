"""`pyetcd apply` does each task in the manual, with the real scripts and real members."""

import re
import shutil
import time
from pathlib import Path

import pytest

from pyetcd.version import PREVIOUS_RELEASE
from scripts.harness.releases import RELEASES, extract
from tests.docs.administrator import HEALTHY, Administrator, release
from tests.docs.aging import HOSTS, QUOTA_MIB, disk_bytes
from tests.docs.machines import Machines
from tests.docs.manual import check_samples, commands, sections

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(900)]

TASKS, UPGRADES = sections("maintenance.md"), sections("upgrades.md")
SETTING = TASKS["Change a setting"]
RESTORE = commands(sections("backups.md")["Restore the cluster"]).splitlines()[0]
*ERASE, DELETE_DATA, PRUNE = commands(
    sections("security.md")["Remove a secret that was stored by mistake"]
).splitlines()
# The source in the manual's plans
ARCHIVE = "pyetcd-17615db1.tar.gz"
INIT = "pyetcd init node1=10.0.0.1 node2=10.0.0.2 node3=10.0.0.3"
PROCESS = "systemctl show --property=InvocationID --value pyetcd"
REVERTED = "The change was reverted, and the member is up again."
VERSION = "/opt/pyetcd/bin/pyetcd --version"


@pytest.fixture
def deployed(admin: Administrator, machines: Machines, tmp_path: Path) -> Administrator:
    """An administrator who has deployed `first.tar`, and is in the administrator's folder."""
    machines.boot(*HOSTS[1:])
    (machines.home("10.0.0.1") / ".profile").write_text("printf 'Welcome'\n")
    release(tmp_path / "first.tar")
    admin.run(f"{INIT}\npyetcd apply --source first.tar\ncd cluster/admin")
    return admin


def everywhere(admin: Administrator, command: str) -> list[str]:
    return [admin.on(host, command).removeprefix("Welcome").strip() for host in HOSTS]


def apply(admin: Administrator, command: str = "pyetcd apply") -> str:
    """Run a command while a client writes, and check that a second run has nothing to do."""
    with admin.writing():
        output = admin.run(command)
    assert "There is nothing to change." in admin.run("pyetcd apply --dry-run")
    return output


def follow(admin: Administrator, text: str) -> str:
    """Like `apply`, but run the commands in a part of a page, and compare their output."""
    output = apply(admin, commands(text))
    check_samples(text.replace(ARCHIVE, "first.tar"), output)
    return output


def members(admin: Administrator) -> list[str]:
    """Return NAME=HOST of all voters."""
    listed = admin.run("pyetcdctl member list")
    return sorted(map("=".join, re.findall(r"started, (\w+), https://(.*?):2380.*false", listed)))


def test_settings_and_releases_change_without_downtime(
    aged: Administrator, machines: Machines
) -> None:
    admin, before = aged, everywhere(aged, PROCESS)
    admin.run("cp shared.env ../good.env; echo ETCD_MAX_BACKUPS=many >> shared.env")
    assert "invalid settings" in admin.fail("pyetcd apply")
    assert everywhere(admin, PROCESS) == before
    admin.run("cp ../good.env shared.env")
    machines.resize_disks(disk_bytes(1024))
    follow(admin, SETTING.replace("(not set)", f"{QUOTA_MIB}MiB"))
    assert not set(everywhere(admin, PROCESS)) & set(before)
    everywhere(admin, "grep QUOTA_BACKEND_BYTES=1GiB /etc/pyetcd.env")
    release(admin.home / "second.tar")
    upgrade = UPGRADES["Upgrade"].replace("git -C ~/pyetcd pull\n", "")
    upgrade = upgrade.replace("\npyetcdctl health\n", f"\n{HEALTHY}\n")
    upgrade = upgrade.replace("~/pyetcd", "../../second.tar").replace(ARCHIVE, "second.tar")
    upgrade = upgrade.replace(f"{PREVIOUS_RELEASE}.0 (compiled)", "first")
    assert follow(admin, upgrade).count("compiling") == 3
    assert everywhere(admin, VERSION) == ["pyetcd Version: second"] * 3
    status, _, roll_back = commands(UPGRADES["Roll back or downgrade"]).splitlines()
    check_samples(UPGRADES["Roll back or downgrade"], admin.run(status))
    assert "compiling" not in apply(admin, re.sub(r"~/\S+", "../../first.tar", roll_back))
    assert everywhere(admin, VERSION) == ["pyetcd Version: first"] * 3
    before = everywhere(admin, PROCESS)
    apply(admin, commands(TASKS["Stop, restart or reboot members"]))
    assert not set(everywhere(admin, PROCESS)) & set(before)


def test_member_that_does_not_come_back_is_reverted(aged: Administrator) -> None:
    admin, before = aged, everywhere(aged, PROCESS)
    release(admin.home / "bad.tar", '[ "$*" != "-m pyetcd" ] || { echo it crashed; exit 1; }')
    admin.run("echo ETCD_MAX_BACKUPS=5 >> shared.env")
    with admin.writing():
        output = admin.fail("pyetcd apply --source ../../bad.tar")
    assert "it crashed" in output
    assert REVERTED in output
    assert len(set(everywhere(admin, PROCESS)) & set(before)) == 2
    assert everywhere(admin, VERSION) == ["pyetcd Version: first"] * 3
    assert "MAX_BACKUPS" not in "".join(everywhere(admin, "cat /etc/pyetcd.env"))
    assert "edits" not in apply(admin, "pyetcd apply --source ../../first.tar")
    everywhere(admin, "grep MAX_BACKUPS=5 /etc/pyetcd.env")


def test_only_one_run_works_at_a_time_and_a_killed_one_leaves_nothing(
    aged: Administrator,
) -> None:
    admin = aged
    admin.run("cp -r .. ../../copy; echo ETCD_MAX_BACKUPS=5 >> shared.env")
    with admin.writing(), admin.start("exec pyetcd apply --yes") as run:
        assert run.stdout is not None
        assert any(line.startswith("Preparing") for line in run.stdout)
        assert "another pyetcd" in admin.fail("pyetcd apply")
        assert "another pyetcd apply is running" in admin.fail("pyetcd apply --dir ../../copy")
        assert any(line.startswith("[") for line in run.stdout)
        # The kill comes while a step has the keys, and perhaps has stopped the member.
        uploaded = " || ".join(f"ssh {host} test -e /var/lib/pyetcd-apply/member" for host in HOSTS)
        admin.run(f"until {uploaded}; do :; done >/dev/null")
        run.kill()
        run.wait()
        everywhere(
            admin, "for lock in apply step; do flock -w 60 /run/pyetcd-$lock.lock true; done"
        )
        everywhere(admin, "test ! -e /var/lib/pyetcd-apply")
        admin.run(HEALTHY)
    apply(admin)
    everywhere(admin, "grep MAX_BACKUPS=5 /etc/pyetcd.env; test ! -e /etc/pyetcd/previous.tar")
    assert "is outdated" in admin.fail("pyetcd apply --dir ../../copy")


def test_members_are_added_and_removed(aged: Administrator, machines: Machines) -> None:
    admin = aged
    machines.boot("db4.example.com")
    apply(admin, commands(TASKS["Add a member"]).replace("10.0.0.4", "db4.example.com"))
    assert "node4=db4.example.com" in members(admin)
    apply(admin, commands(TASKS["Remove a member"]).replace("remove node4", "remove node2"))
    assert members(admin) == ["node1=10.0.0.1", "node3=10.0.0.3", "node4=db4.example.com"]
    admin.on("10.0.0.2", "test ! -e /etc/pyetcd; ls /var/lib/pyetcd/node2.etcd/member")
    # The machine still has the data of the removed member.
    admin.run("pyetcd init add node2=10.0.0.2")
    apply(admin)
    assert "node2=10.0.0.2" in members(admin)


def test_members_are_moved_and_replaced(aged: Administrator, machines: Machines) -> None:
    admin = aged
    with admin.writing():
        machines.change_address("10.0.0.2", "10.0.0.12")
        admin.run("pyetcd init move node2=10.0.0.12\npyetcd apply")
    machines.boot("10.0.0.13")
    admin.run("pyetcd init move node3=10.0.0.13")
    apply(admin)
    admin.on("10.0.0.3", "test ! -e /etc/pyetcd; ls /var/lib/pyetcd/node3.etcd/member")
    with admin.writing():
        machines.destroy("10.0.0.1")
        assert "cannot reach node1 (10.0.0.1)" in admin.fail("pyetcd apply")
        machines.boot("10.0.0.1")
        admin.run("pyetcd apply")
    replacement = TASKS["Replace a member"].replace("10.0.0.13", "10.0.0.3")
    with admin.writing():
        machines.destroy("10.0.0.13")
        admin.run(commands(replacement))
    assert members(admin) == ["node1=10.0.0.1", "node2=10.0.0.12", "node3=10.0.0.3"]
    admin.run("pyetcdctl health")


def test_certificates_and_authorities_are_replaced_without_a_restart(
    deployed: Administrator,
) -> None:
    admin, before = deployed, everywhere(deployed, PROCESS)
    admin.run("pyetcd init client root\npyetcd init renew\ncp -r ../clients/root ../old")
    plan = apply(admin).partition("Apply this plan?")[0]
    assert plan.count("update the certificates; keep the member running") == 3
    with admin.writing("../old"):
        admin.run("pyetcd init rotate\npyetcd apply\ncp -r ../clients/root ../new")
        admin.run("PYETCDCTL_DIR=../old pyetcdctl put a 1")
    with admin.writing("../new"):
        output = admin.run("pyetcd apply --finish-rotation")
    assert "have used the old CA in the last 7 days:\n  root from " in output
    assert "Cannot tell" not in output
    admin.run("PYETCDCTL_DIR=../new pyetcdctl put a 2\ncp ca.pem ../old")
    admin.fail("PYETCDCTL_DIR=../old pyetcdctl --command-timeout=3s put a 3")
    assert everywhere(admin, PROCESS) == before
    # Only a restart shows that the members also accept each other's new certificates.
    with admin.writing():
        admin.on("10.0.0.2", "systemctl restart pyetcd")
        admin.run(HEALTHY)


def test_lost_credentials_are_locked_out_without_a_restart(deployed: Administrator) -> None:
    admin, before = deployed, everywhere(deployed, PROCESS)
    admin.run("pyetcd init client root\ncp -r .. ../../lost")
    lost = [(f"{name}/client", "ca", 2379) for name in ("clients/root", "admin", "node2")]
    probes = [
        f"curl --silent --fail --cacert {ca}.pem --cert ../../lost/{pair}.pem"
        f" --key ../../lost/{pair}-key.pem https://{host}:{port}/members"
        for pair, ca, port in [*lost, ("node2/peer", "peer-ca", 2380)]
        for host in HOSTS
    ]
    # The peer port accepts that certificate only from its own machine.
    probes[-3:] = [f"ssh 10.0.0.2 'cd {admin.directory}; {probe}'" for probe in probes[-3:]]
    admin.run("\n".join(probes))
    admin.run("for name in root admin node2; do pyetcd init revoke $name; done")
    admin.run("pyetcd init client root")
    with admin.writing("../clients/root"):
        admin.run("pyetcd apply")
    for probe in probes:
        admin.fail(probe)
    assert everywhere(admin, PROCESS) == before
    admin.run(HEALTHY)


def test_secret_is_erased_from_the_data_and_the_backups(deployed: Administrator) -> None:
    admin, search = deployed, "grep -rl hunter2 /var/lib/pyetcd /var/backups/pyetcd"
    admin.run("pyetcdctl put color red\npyetcdctl put app/token hunter2")
    everywhere(admin, search)
    admin.run("\n".join(ERASE))
    everywhere(admin, DELETE_DATA)
    for host in HOSTS:
        admin.on(host, f"while {search}; do {PRUNE} || true; sleep 20; done")
    assert admin.run("pyetcdctl get --print-value-only color") == "red\n"


def test_backups_are_restored(aged: Administrator, machines: Machines) -> None:
    admin, get = aged, "pyetcdctl get --print-value-only color"
    admin.run("pyetcdctl put color red; sleep 3")
    moment = int(time.time())
    admin.run("sleep 3; pyetcdctl put color green; echo ETCD_WAL_DIR=/var/wal >> shared.env")
    admin.run(f"pyetcd apply --restore --at @{moment}")
    assert admin.run(get) == "red\n"
    everywhere(admin, "ls /var/wal/*.wal /var/lib/pyetcd/*/set-aside/*/member/wal/*.wal")
    admin.run("pyetcdctl put color blue")
    everywhere(admin, "systemctl stop pyetcd; rm -r /var/lib/pyetcd/*/member /var/wal/*")
    assert "--restore" in admin.fail("pyetcd apply")
    admin.run(RESTORE)
    assert admin.run(get) == "blue\n"
    # After a total loss, the administrator has only a copy of the backups.
    admin.run("pyetcdctl put color yellow")
    everywhere(admin, "systemctl stop pyetcd; cp -r /var/backups/pyetcd backups")
    for host in HOSTS:
        shutil.move(machines.home(host) / "backups", admin.home / f"from {host}")
        machines.destroy(host)
        machines.boot(host)
    assert "no backups" in admin.fail(RESTORE)
    admin.run("pyetcd apply --restore ../../from*")
    assert admin.run(get) == "yellow\n"
    with admin.writing():
        machines.destroy("10.0.0.3")
        machines.boot("10.0.0.3")
        admin.run("pyetcd apply")
        admin.on("10.0.0.2", "systemctl stop pyetcd; rm -r /var/lib/pyetcd/* /var/wal/*")
        admin.on("10.0.0.2", "systemctl restart pyetcd")
        admin.run(HEALTHY)


def test_uninstalled_cluster_starts_again_with_its_data(deployed: Administrator) -> None:
    admin = deployed
    admin.run("pyetcdctl put color red\npyetcd apply --uninstall")
    left = "find /etc/pyetcd* /etc/systemd/system/pyetcd* /opt/pyetcd* /usr/*/bin/pyetcd* 2>&-"
    assert everywhere(admin, f"{left} || true") == [""] * 3
    assert "nothing to change" in admin.run("pyetcd apply --uninstall")
    admin.run("pyetcd apply")
    assert "red" in admin.run("pyetcdctl get color")


@pytest.mark.extended
def test_old_folder_cannot_bring_back_retired_trust_after_an_uninstall(
    admin: Administrator,
) -> None:
    release(admin.home / "first.tar")
    admin.run("pyetcd init a=10.0.0.1\npyetcd apply --source first.tar\ncp -a cluster oldest")
    admin.run("pyetcd init rotate\npyetcd apply\npyetcd apply --finish-rotation")
    admin.run("pyetcd init client ann\ncp -a cluster older\npyetcd init revoke ann\npyetcd apply")
    admin.run("PYETCDCTL_DIR=cluster/admin pyetcdctl put color red\npyetcd apply --uninstall")
    assert "which the member rejects" in admin.fail("pyetcd apply --dir oldest")
    assert "accept revoked client certificates" in admin.fail("pyetcd apply --dir older")
    assert "Plan:" in admin.run("pyetcd init rotate\npyetcd apply --dry-run")
    admin.run("pyetcd init --dir new a=10.0.0.1\npyetcd apply --dir new --source first.tar")
    assert "red" in admin.run("PYETCDCTL_DIR=new/admin pyetcdctl get color")


def test_members_without_their_disks_wait_for_them_or_for_the_flag(deployed: Administrator) -> None:
    """Moving the files stands in for a volume that is not mounted."""
    admin = deployed
    unmount = (
        "systemctl stop pyetcd; mv /var/lib/pyetcd/*.etcd /var/lib/volume;"
        " rm -rf /var/backups/pyetcd/*"
    )
    admin.run("pyetcdctl put color red")
    assert "still has data on node1" in admin.fail("pyetcd apply --start-over")
    for starts_over in (False, True):
        everywhere(admin, unmount)
        everywhere(admin, "systemctl start --no-block pyetcd")
        admin.run("until pyetcdctl health 2>&1 | grep -q 'disks may be missing'; do sleep 1; done")
        if starts_over:
            admin.run("pyetcd apply --start-over")
        else:
            assert "--start-over" in admin.fail("pyetcd apply")
            everywhere(admin, "cd /var/lib; mv volume/member pyetcd/*.etcd; rm -r volume")
        admin.run("pyetcdctl health --wait")
        assert ("red" in admin.run("pyetcdctl get color")) != starts_over
    assert everywhere(admin, "ls /run | grep -c start-over || true") == ["0"] * 3


def test_directories_and_owners_are_repaired_but_a_missing_volume_is_not_replaced(
    admin: Administrator,
) -> None:
    host, backups, apply = HOSTS[0], "/var/volume/backups", "pyetcd apply --allow-downtime"
    release(admin.home / "first.tar")
    admin.on(host, "mkdir /var/volume /var/disk; mount --bind /var/disk /var/volume")
    admin.run(f"pyetcd init a={host} --backup-dir {backups}\npyetcd apply --source first.tar")

    admin.on(host, "chown -R root /etc/pyetcd /var/volume /var/lib/pyetcd/a.etcd/member/snap")
    process = admin.on(host, PROCESS)
    output = admin.run("pyetcd apply")
    assert "correct the owner of /etc/pyetcd/ca.pem and 8 more files;" in output
    for path in "/var/lib/pyetcd/a.etcd", backups:
        assert f"correct the owner of {path} and of all files in it;" in output
    assert admin.on(host, PROCESS) == process

    admin.on(host, f"rm -r {backups}")
    assert f"create the missing {backups}; restart" in admin.run(apply)
    admin.on(host, f"until ls {backups}/*.db; do sleep 1; done; umount /var/volume")
    assert "belongs on /var/volume, which is not mounted" in admin.fail(apply)
    assert admin.on(host, "ls /var/volume; mount --bind /var/disk /var/volume") == ""
    assert "There is nothing to change." in admin.run("pyetcd apply")

    admin.run(f"echo ETCD_BACKUP_DIR=/var/other >> cluster/admin/shared.env\n{apply}")
    admin.on(host, "rm -r /var/other; install -d -o pyetcd /var/other")
    assert "make /var/other writable for the service; restart" in admin.run(apply)


def test_mistyped_address_is_corrected_before_the_cluster_has_formed(
    admin: Administrator, machines: Machines
) -> None:
    machines.boot(*HOSTS[1:])
    release(admin.home / "first.tar")
    admin.run(INIT.replace("10.0.0.3", "10.0.0.9"))
    assert "cannot reach node3" in admin.fail("pyetcd apply --source first.tar")
    for host in HOSTS[:2]:
        admin.on(host, "systemctl enable --now pyetcd")  # This returns once the member waits.
    admin.run("pyetcd init move node3=10.0.0.3\npyetcd apply")


def test_single_member_is_changed_and_restored(admin: Administrator) -> None:
    release(admin.home / "first.tar")
    admin.run("pyetcd init a=10.0.0.1\npyetcd apply --source first.tar\ncd cluster/admin")
    admin.run("pyetcdctl put color red\npyetcdctl snapshot save ../red.db\npyetcdctl del color")
    admin.run("""echo 'ETCD_DATA_DIR="/var/my data"' >> shared.env""")
    assert "revision 1002\n" in admin.run("pyetcd apply --restore ../red.db --bump-revision 1000")
    admin.run("echo nonsense > ../bad.db")
    output = admin.fail("pyetcd apply --restore ../bad.db")
    assert "no member was stopped" in output
    assert "pyetcd-apply" not in output
    admin.run("pyetcdctl snapshot restore ../red.db --name a --data-dir ../data")
    admin.run("echo ETCD_DATA_DIR=relative >> shared.env; pyetcdctl put color green")
    admin.run("pyetcd apply --restore ../data\necho ETCD_MAX_BACKUPS=5 >> shared.env")
    assert "--allow-downtime" in admin.fail("pyetcd apply")
    admin.run("pyetcd apply --allow-downtime")
    assert "red" in admin.run("pyetcdctl get color")


def test_planned_move_keeps_the_writes_that_the_backups_lack(
    admin: Administrator, machines: Machines
) -> None:
    machines.boot(*HOSTS[1:])
    release(admin.home / "first.tar")
    admin.run(f"{INIT}\npyetcd apply --source first.tar\ncd cluster/admin")
    admin.run("pyetcdctl put color red\npyetcdctl snapshot save ../red.db")
    admin.on(HOSTS[0], "systemctl stop pyetcd")
    admin.run("pyetcdctl put color green")
    for host in HOSTS[1:]:
        admin.on(host, "systemctl stop pyetcd; rm -r /var/backups/pyetcd")
    output = admin.run("pyetcd apply --restore --bump-revision 0")
    assert "at revision 3" in output
    assert "cannot prove" not in output
    assert "green" in admin.run("pyetcdctl get color")
    admin.run("pyetcdctl snapshot save ../green.db\npyetcdctl put color blue")
    output = admin.fail("pyetcd apply --restore ../green.db --bump-revision 0")
    assert "has later writes than the source" in output
    admin.run(f"{HEALTHY}\npyetcdctl snapshot save ../blue.db")
    assert "at revision 4" in admin.run("pyetcd apply --restore ../blue.db --bump-revision 0")


def test_cluster_of_release_1_4_is_adopted_with_its_edits(
    admin: Administrator, machines: Machines
) -> None:
    sources = extract(RELEASES["1.4.0"]) or pytest.skip("git lacks release 1.4")
    machines.boot(*HOSTS[1:])
    release(admin.home / "old.tar", f"PYTHONPATH={sources}")
    release(admin.home / "new.tar")
    admin.run(f"PYTHONPATH={sources} {INIT}\necho ETCD_MAX_BACKUPS=7 >> cluster/node3/pyetcd.env")
    for number, host in enumerate(HOSTS, 1):
        admin.run(f"scp -r cluster/node{number} old.tar {host}:")
        admin.on(host, f"sh node{number}/install.sh old.tar")
    admin.run(f"cd cluster/admin\n{HEALTHY}\nrm -r ../node2 ../node3")
    unit = "/etc/systemd/system/pyetcd.service"
    admin.on("10.0.0.1", f"echo Nice=1 >> {unit}")
    admin.on("10.0.0.2", "echo ETCD_MAX_BACKUPS=5 >> /etc/pyetcd.env")
    apply(admin)
    release(admin.home / "bad.tar", '[ "$*" != "-m pyetcd" ] || exit 1')
    with admin.writing():
        assert REVERTED in admin.fail("pyetcd apply --source ../../bad.tar")
    assert everywhere(admin, VERSION) == ["pyetcd Version: old"] * 3
    for name in ("new", "old"):
        apply(admin, f"pyetcd apply --source ../../{name}.tar")
        assert everywhere(admin, VERSION) == [f"pyetcd Version: {name}"] * 3
    edits = everywhere(admin, f"grep -h 'MAX_BACKUPS\\|^Nice' /etc/pyetcd.env {unit}")
    assert edits == ["Nice=1", "ETCD_MAX_BACKUPS=5", "ETCD_MAX_BACKUPS=7"]
