"""`pyetcd apply` changes settings and members, with the real scripts and real members."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.docs.administrator import HEALTHY, HOSTS, MEMBERS, Administrator
from tests.docs.aging import QUOTA_MIB, disk_bytes
from tests.docs.checks import (
    check_cluster,
    check_locked_out,
    check_machines,
    check_secrets,
    members_with,
    processes,
    steal,
    without_downtime,
    without_restarts,
)
from tests.docs.machines import Machines, on_both, on_systemd
from tests.docs.manual import check_samples, commands, sections
from tests.docs.systemd_machines import SystemdMachines

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(1500)]

TASKS = sections("maintenance.md")
*ERASE, DELETE_DATA, PRUNE = commands(
    sections("security.md")["Remove a secret that was stored by mistake"]
).splitlines()


@on_both
def test_setting_changes_and_members_restart_without_downtime(
    aged: Administrator, machines: Machines
) -> None:
    admin, setting = aged, TASKS["Change a setting"].replace("(not set)", f"{QUOTA_MIB}MiB")
    admin.run("cp shared.env ../good.env; echo ETCD_MAX_BACKUPS=many >> shared.env")
    with without_restarts(admin):
        assert "invalid settings" in admin.refusal()
    admin.run("cp ../good.env shared.env")
    machines.resize_disks(disk_bytes(1024))
    with without_downtime(admin):
        check_samples(setting, admin.run(commands(setting)))
    assert members_with(admin, "ETCD_QUOTA_BACKEND_BYTES=1GiB") == [*admin.members]
    before = processes(admin)
    with without_downtime(admin):
        admin.run(commands(TASKS["Stop, restart or reboot members"]))
    assert {*processes(admin)}.isdisjoint(before)


@on_both
def test_bad_setting_and_small_quota_are_reverted(deployed: Administrator) -> None:
    def revert(setting: str) -> str:
        with without_downtime(deployed):
            deployed.configure(setting)
            output = deployed.refusal()
            deployed.run("sed -i '$d' shared.env")
        assert "was reverted" in output
        return output

    # This passes validation, but the member cannot use that port.
    output = revert("ETCD_LISTEN_METRICS_URLS=http://127.0.0.1:22")
    assert "127.0.0.1:22" in output.partition("journal")[2]
    # Every member starts with this quota, but would reject all writes.
    deployed.run("for key in $(seq 15); do seq -s, 200000 | pyetcdctl put $key; done")
    assert "% of the quota" in revert("ETCD_QUOTA_BACKEND_BYTES=16MiB")


@contextmanager
def changing_only(admin: Administrator, name: str) -> Iterator[None]:
    """Check that a block restarts no other member, and locks out the machine that this one had."""
    pairs = steal(admin, name) if name in admin.members else {}
    with without_restarts(admin, but=name), without_downtime(admin):
        yield
    check_locked_out(admin, pairs)


@on_both
def test_members_are_added_and_removed(aged: Administrator, machines: Machines) -> None:
    admin = aged
    machines.boot("db4.example.com")
    with changing_only(admin, "node4"):
        admin.run(commands(TASKS["Add a member"]).replace("10.0.0.4", "db4.example.com"))
    assert admin.members["node4"] == "db4.example.com"
    with changing_only(admin, "node2"):
        admin.run(commands(TASKS["Remove a member"]).replace("remove node4", "remove node2"))
    assert [*admin.members] == ["node1", "node3", "node4"]
    admin.on("10.0.0.2", "test ! -e /etc/pyetcd; ls /var/lib/pyetcd/node2.etcd/member")
    # The machine still has the data of the removed member.
    with changing_only(admin, "node2"):
        admin.run("pyetcd init add node2=10.0.0.2\npyetcd apply")


@on_both
def test_members_are_moved_and_replaced(aged: Administrator, machines: Machines) -> None:
    admin = aged
    with without_downtime(admin):
        machines.change_address("10.0.0.2", "10.0.0.12")
        admin.run("pyetcd init move node2=10.0.0.12\npyetcd apply")
    machines.boot("10.0.0.13")
    with changing_only(admin, "node3"):
        admin.run("pyetcd init move node3=10.0.0.13\npyetcd apply")
    admin.on("10.0.0.3", "test ! -e /etc/pyetcd; ls /var/lib/pyetcd/node3.etcd/member")
    with without_downtime(admin):
        machines.destroy("10.0.0.1")
        assert "cannot reach node1 (10.0.0.1)" in admin.refusal()
        machines.boot("10.0.0.1")
        admin.run("pyetcd apply")
    with changing_only(admin, "node3"):
        machines.destroy("10.0.0.13")
        admin.run(commands(TASKS["Replace a member"]).replace("10.0.0.13", "10.0.0.3"))
    assert admin.members == {"node1": "10.0.0.1", "node2": "10.0.0.12", "node3": "10.0.0.3"}
    admin.run(HEALTHY)


@on_systemd
def test_jump_host_is_enough_and_each_machine_sees_one_login(
    deployed: Administrator, machines: SystemdMachines
) -> None:
    admin, config, setting = deployed, machines.ssh_config, "ETCD_MAX_DAILY_BACKUPS=5"
    logins = "journalctl --sync; journalctl -u ssh | grep -c 'Accepted publickey'"
    with admin.writing():
        pass
    before, addresses = admin.everywhere(logins), " ".join(HOSTS)
    machines.boot("10.0.0.4")
    config.write_text(f"Host {addresses}\n  ProxyJump 10.0.0.4\n{config.read_text()}")
    admin.configure(setting)
    admin.run(f"for address in {addresses}; do ip route add prohibit $address; done; pyetcd apply")
    assert admin.everywhere(logins) == [str(int(count) + 1) for count in before]
    assert members_with(admin, setting) == [*admin.members]
    admin.run("ip route flush type prohibit")
    check_machines(admin)


@on_systemd
def test_reboot_finishes_without_a_quorum(
    deployed: Administrator, machines: SystemdMachines
) -> None:
    with deployed.writing():
        pass
    for host in HOSTS[1:]:
        deployed.on(host, "systemctl stop pyetcd")
    machines.reboot(HOSTS[0])
    state = deployed.on(HOSTS[0], "systemctl show --property=ActiveState --value pyetcd")
    assert state == "activating\n"
    deployed.run("pyetcd apply")
    check_machines(deployed)


def test_secret_is_erased_from_the_data_and_the_backups(deployed: Administrator) -> None:
    admin, search = deployed, "grep -rl hunter2 /var/lib/pyetcd /var/backups/pyetcd"
    admin.run("pyetcdctl put color red\npyetcdctl put app/token hunter2")
    # The put needs only a quorum, so one member may write it later.
    admin.everywhere(f"until {search}; do sleep 0.2; done")
    admin.run("\n".join(ERASE))
    admin.everywhere(DELETE_DATA)
    for host in HOSTS:
        admin.on(host, f"while {search}; do {PRUNE} || true; sleep 20; done")
    assert admin.run("pyetcdctl get --print-value-only color") == "red\n"


@on_both
def test_uninstalled_cluster_starts_again_with_its_data(deployed: Administrator) -> None:
    admin = deployed
    admin.run("pyetcdctl put color red\npyetcd apply --uninstall")
    check_secrets(admin, [])
    admin.everywhere("ls -d /var/lib/pyetcd/node?.etcd/member /var/backups/pyetcd")
    left = "find /etc /opt /usr/local /usr/bin -name 'pyetcd*'; ss --no-header -lt src :2379"
    assert admin.everywhere(left) == [""] * 3
    assert "nothing to change" in admin.run("pyetcd apply --uninstall")
    admin.run("pyetcd apply")
    assert "red" in admin.run("pyetcdctl get color")
    check_machines(admin)


@on_both
def test_members_with_lost_mounts_wait_for_them_or_for_the_flag(deployed: Administrator) -> None:
    admin = deployed

    def for_each_volume(script: str) -> None:
        admin.everywhere(f"for path in /var/lib/pyetcd /var/backups/pyetcd; do {script}; done")

    def start_without_volumes(unmount: str) -> None:
        for_each_volume(f"systemctl stop pyetcd; {unmount}")
        admin.everywhere("systemctl start --no-block pyetcd")
        status = "systemctl show --property=StatusText pyetcd"
        for host in HOSTS:
            admin.on(host, f"until {status} | grep 'disks may be missing'; do sleep 1; done")
        admin.run("until pyetcdctl health 2>&1 | grep -q 'disks may be missing'; do sleep 1; done")

    with admin.writing():
        admin.run("pyetcdctl put color red")
    assert "still has data on node1" in admin.refusal("pyetcd apply --start-over")
    start_without_volumes("mv $path $path.volume; install -d -o pyetcd $path")
    assert "--start-over" in admin.refusal()
    with without_restarts(admin):
        for_each_volume("mount --bind $path.volume $path")
        admin.run("pyetcdctl health --wait; pyetcdctl get color | grep red")
        check_cluster(admin)
    # The volumes become ordinary directories again, because `apply` would insist on the mounts.
    for_each_volume("systemctl stop pyetcd; umount $path; rm -r $path; mv $path.volume $path")
    admin.run("pyetcd apply")
    check_machines(admin)
    start_without_volumes("rm -r $path; install -d -o pyetcd $path")
    admin.run("pyetcd apply --start-over; pyetcdctl health --wait")
    assert admin.run("pyetcdctl get color") == ""
    assert admin.everywhere("ls /run | grep -c start-over || true") == ["0"] * 3


@on_both
def test_old_data_under_a_mount_point_is_served_only_on_purpose(deployed: Administrator) -> None:
    admin, mount = deployed, "mount --bind /var/volume /var/lib/pyetcd"

    def start_without_volume(host: str) -> None:
        admin.on(host, "systemctl stop pyetcd; umount /var/lib/pyetcd")
        admin.on(host, "systemctl start --no-block pyetcd")
        admin.on(host, "until journalctl -u pyetcd | grep 'waiting for a volume'; do sleep 1; done")

    admin.run("pyetcdctl put color old")
    admin.everywhere(f"systemctl stop pyetcd; cp -a /var/lib/pyetcd /var/volume; {mount}")
    admin.run("pyetcd apply; pyetcdctl put color new")
    for host in HOSTS:
        start_without_volume(host)
    admin.fail("pyetcdctl get color")
    assert "belongs on /var/lib/pyetcd, which is not mounted" in admin.refusal()
    admin.everywhere(mount)
    admin.run("pyetcdctl health --wait; pyetcdctl get color | grep new")

    # One member retires its volume, and leaves the old copy behind.
    admin.on(HOSTS[2], "systemctl stop pyetcd; umount /var/lib/pyetcd; rm -r /var/lib/pyetcd/*")
    admin.on(HOSTS[2], "cp -a /var/volume/. /var/lib/pyetcd; rm -r /var/volume /etc/pyetcd/mounts")
    admin.run("pyetcd apply; pyetcdctl health --wait; pyetcdctl get color | grep new")


@on_both
def test_directories_and_owners_are_repaired_but_a_missing_volume_is_not_replaced(
    admin: Administrator, machines: Machines
) -> None:
    (foreign, deleted, recreated), backups = HOSTS, "/var/volume/backups"
    mount = "mount --bind /var/disk /var/volume"
    machines.boot(*HOSTS[1:])
    for host in HOSTS:
        admin.on(host, f"mkdir /var/volume /var/disk; {mount}")
    admin.deploy(machines.program(), flags=f"--backup-dir {backups}")

    data = "/var/lib/pyetcd/node1.etcd"
    admin.on(foreign, f"chown -R root /etc/pyetcd /var/volume {data}/member/snap")
    with without_restarts(admin):
        output = admin.run("pyetcd apply")
    assert "correct the owner of /etc/pyetcd/ca.pem and 8 more files;" in output
    for path in data, backups:
        assert f"correct the owner of {path} and of all files in it;" in output
    admin.on(foreign, "systemctl restart pyetcd")

    admin.on(deleted, f"rm -r {backups}")
    with without_downtime(admin):
        assert f"({deleted}): create the missing {backups}; restart" in admin.run("pyetcd apply")
    admin.on(deleted, f"until ls {backups}/*.db; do sleep 1; done")

    admin.on(deleted, "umount --lazy /var/volume")
    assert "belongs on /var/volume, which is not mounted" in admin.refusal()
    assert admin.on(deleted, f"ls /var/volume; {mount}") == ""
    assert "There is nothing to change." in admin.run("pyetcd apply")

    # On the stand-ins, a mounted volume is writable for the service in any case.
    admin.configure("ETCD_BACKUP_DIR=/var/other")
    with without_downtime(admin):
        admin.run("pyetcd apply")
        admin.on(recreated, "rm -r /var/other; install -d -o pyetcd /var/other")
        output = admin.run("pyetcd apply")
    assert f"({recreated}): make /var/other writable for the service; restart" in output
    admin.on(recreated, "until ls /var/other/*.db; do sleep 1; done")


def test_mistyped_address_is_corrected_before_the_cluster_has_formed(
    admin: Administrator, machines: Machines
) -> None:
    machines.boot(*HOSTS[1:])
    admin.run(f"pyetcd init {MEMBERS.replace('10.0.0.3', '10.0.0.9')}")
    assert "cannot reach node3" in admin.refusal(f"pyetcd apply --source {machines.program()}")
    for host in HOSTS[:2]:
        admin.on(host, "systemctl enable --now pyetcd")  # This returns once the member waits.
    admin.run("pyetcd init move node3=10.0.0.3\npyetcd apply")
