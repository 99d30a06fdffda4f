"""The manual's procedures work on the cluster of `aging.py`.

The other tests that use the fixture `aged` run the remaining ones on that cluster.
"""

import re
import shutil
from pathlib import Path

import pytest

from tests.docs.administrator import HEALTHY, HOSTS, Administrator
from tests.docs.aging import (
    BACKUP_BYTES,
    BACKUP_DIR,
    assert_no_backup_was_evicted,
)
from tests.docs.machines import Machines
from tests.docs.manual import commands, sections
from tests.docs.stand_in_machines import release

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

BACKUPS, RECOVERY = sections("backups.md"), sections("recovery.md")
COPY = BACKUPS["Copy the backups off the machines"]
GET = "pyetcdctl get --print-value-only color"
DATA = "/var/lib/pyetcd/node1.etcd"


def follow(admin: Administrator, section: str) -> str:
    return admin.run(f"HOME={admin.home}\n{commands(section)}")


def leave_free(admin: Administrator, host: str, megabytes: int) -> None:
    free = "$(stat -f -c '%a * %S' /var)"
    admin.on(host, f"fallocate -l $(({free} - {megabytes * 10**6})) /var/filler")


def record_traffic(machines: Machines) -> Path:
    """Return a file that from now on receives all that passes through `ssh`."""
    ssh, traffic = machines.programs / "ssh", machines.programs / "traffic"
    real, record = shutil.copy(ssh, f"{ssh}.real"), f"tee -a {traffic}"
    ssh.write_text(
        f'#!/bin/bash\nset -o pipefail\n{real} "$@" < <(exec {record} 2>/dev/null) | {record}\n'
    )
    return traffic


def test_restore_moves_only_what_it_reads(aged: Administrator, machines: Machines) -> None:
    aged.run("pyetcdctl put color red")
    # The machine that restores has lost its own backups.
    aged.on(HOSTS[0], f"systemctl stop pyetcd; mv {BACKUP_DIR} /var/lost")
    traffic = record_traffic(machines)
    follow(aged, BACKUPS["Restore the cluster"])
    # One backup comes to the administrator and goes on, and each step sends its script.
    assert BACKUP_BYTES < traffic.stat().st_size < 2.5 * BACKUP_BYTES
    assert aged.run(GET) == "red\n"
    assert_no_backup_was_evicted(machines)
    aged.on(HOSTS[0], "! ls -d /var/lib/pyetcd-apply*")


@pytest.mark.extended
def test_apply_costs_no_backup_when_space_is_short(aged: Administrator, machines: Machines) -> None:
    release(aged.home / "second.tar")
    aged.run("pyetcdctl put color red")
    leave_free(aged, HOSTS[0], 88)
    output = aged.fail("pyetcd apply --restore")
    assert re.search(r"10.0.0.1 lacks at least .*B in /var/lib .* no member was stopped", output)
    assert re.search(r"lacks .*B in /", aged.fail("pyetcd apply --source ../../second.tar"))
    aged.on(HOSTS[0], "rm /var/filler")
    aged.run("pyetcd apply")
    small = "mkdir ../small; mount -t tmpfs -o size=1M small ../small; TMPDIR=../small"
    assert "your own machine lacks" in aged.fail(f"{small} pyetcd apply --restore")
    aged.run("pyetcd apply --restore")
    assert aged.run(GET) == "red\n"
    assert_no_backup_was_evicted(machines)


@pytest.mark.extended
def test_backups_are_verified_copied_and_used(aged: Administrator, machines: Machines) -> None:
    aged.run("pyetcdctl put shop/price 10; pyetcdctl put shop/stock 7; pyetcdctl put color red")
    good = aged.run("pyetcdctl history shop/stock").split()[0]
    aged.run("pyetcdctl put shop/price 0; pyetcdctl del shop/stock")
    revert = RECOVERY["Revert changes and recover deleted keys"].replace("--to 3", f"--to {good}")
    assert "changed: 2 put" in follow(aged, revert)
    aged.run("pyetcdctl del color; pyetcdctl undelete color")
    # A member ships its last changes when it stops.
    aged.on(HOSTS[0], "systemctl restart pyetcd")
    for section in (BACKUPS["Verify backups"], COPY, BACKUPS["Save a snapshot"]):
        follow(aged, section)
    if shutil.which("age"):
        encrypt, decrypt = re.findall(r"(?:tar -c|age --dec)[^`\n]*", BACKUPS["Encrypt the copies"])
        encrypt = encrypt.replace("PUBLIC_KEY", "$(age-keygen -y backup-key.txt)")
        keygen = f"HOME={aged.home}; cd; age-keygen -o backup-key.txt"
        aged.run(f"({keygen}; {encrypt}; rm -r backups; {decrypt}; rm backups.tar.age)")
    staging = commands(BACKUPS["Create a staging copy"]).replace("\npyetcd ", "\nexec pyetcd ")
    aged.run(
        f"HOME={aged.home}; pyetcdctl del --prefix shop/\n{staging} & trap 'kill $!' EXIT\n"
        "until curl --silent --fail 127.0.0.1:12379/readyz; do sleep 0.2; done\n"
        + commands(BACKUPS["Restore individual keys"])
    )
    assert aged.run("pyetcdctl get --print-value-only shop/stock") == "7\n"
    for host in HOSTS:
        # A running member would save a newer backup if the next hour has just begun.
        aged.on(host, "systemctl stop pyetcd")
        damage = "dd bs=1 seek=5000000 conv=notrunc"
        aged.on(host, f"echo damage | {damage} of=$(ls {BACKUP_DIR}/*.db | tail -n 1)")
    assert "using the backup before it" in aged.run("pyetcd apply --restore")
    prune = commands(BACKUPS["Delete replaced branches"])
    aged.run(f"until {prune} | grep 'would delete'; do sleep 10; done; {prune} --yes")
    aged.run(f"pyetcdctl del color; pyetcd apply --restore {aged.home}/monday.snapshot")
    assert aged.run(GET) == "red\n"
    assert_no_backup_was_evicted(machines)


@pytest.mark.extended
def test_members_recover_from_their_faults(aged: Administrator, machines: Machines) -> None:
    first = re.findall(r"(\w+), started, node1", aged.run("pyetcdctl member list"))[0]
    aged.run(f"pyetcdctl put color red; pyetcdctl move-leader {first}")
    for host in HOSTS[1:]:
        aged.on(host, "systemctl stop pyetcd")
    follow(aged, RECOVERY["Back up without a quorum"])
    aged.on(HOSTS[0], "systemctl stop pyetcd; mv /var/tmp/copy.etcd .")
    aged.run("pyetcd apply")

    aged.on(HOSTS[0], "systemctl stop pyetcd")
    damage = "echo damage | dd bs=1 seek=200 conv=notrunc of=$file"
    aged.on(HOSTS[0], f"for file in {DATA}/member/wal/*.wal; do {damage}; done")
    aged.on(HOSTS[0], f"! pyetcdctl doctor {DATA}")
    aged.on(HOSTS[0], "systemctl restart pyetcd")
    aged.run(HEALTHY)
    aged.on(HOSTS[0], f"ls {DATA}/set-aside")

    aged.run("mkdir -p members; echo ETCD_DATA_DIR=/var/other > members/node2.env")
    aged.run("echo ETCD_LEADER_PRIORITY=1 >> members/node2.env; pyetcd apply")
    aged.run("until pyetcdctl endpoint status | grep '10.0.0.2.*true'; do sleep 1; done")
    assert_no_backup_was_evicted(machines)

    # The member frees space by deleting its backups, so the disk has to be filled repeatedly.
    fill = f"ssh {HOSTS[2]} 'cat /dev/zero >> /var/filler || true'"
    write = "for _ in 1 2 3; do seq -s, 200000 | pyetcdctl put large; done"
    aged.run(f"until pyetcdctl health | grep -i 'disk.* is full'; do {fill}; {write}; done")
    aged.on(HOSTS[2], "rm /var/filler")
    aged.run(f"{HEALTHY}; pyetcdctl del color")
    aged.run(f"pyetcd apply --restore {machines.home(HOSTS[0])}/copy.etcd")
    assert aged.run(GET) == "red\n"


@pytest.mark.extended
def test_cluster_moves_to_other_machines(aged: Administrator, machines: Machines) -> None:
    aged.run("pyetcdctl put color red; pyetcdctl put color green")
    history = aged.run("pyetcdctl history color")
    for number in (1, 2, 3):
        machines.boot(f"10.0.0.1{number}")
        aged.run(f"pyetcd init move node{number}=10.0.0.1{number}")
    aged.run("pyetcd apply --restore --bump-revision 0")
    assert aged.run("pyetcdctl history color") == history
    assert_no_backup_was_evicted(machines)


@pytest.mark.extended
def test_members_return_after_kills_and_with_other_disks(aged: Administrator) -> None:
    aged.run("pyetcdctl put color red")
    # This imitates the kernel's response to a lack of memory, and then a power failure.
    kill = "kill -9 $(systemctl show --property=MainPID --value pyetcd)"
    aged.on(HOSTS[0], kill)
    aged.run(HEALTHY)
    for host in HOSTS:
        aged.on(host, f"{kill}; systemctl stop pyetcd")
    aged.run("sed -i /QUOTA/d shared.env; pyetcd apply")
    assert aged.run(GET) == "red\n"

    (prepare,) = re.findall(r"`(sudo install .*?)`", sections("maintenance.md")["Replace a member"])
    new_disk = f"mount -t tmpfs disk /var/lib/pyetcd; {prepare}"
    aged.on(HOSTS[0], f"systemctl stop pyetcd; {new_disk}; systemctl restart pyetcd")
    aged.run("until pyetcdctl member list | grep 'node1.*false'; do sleep 1; done")
    assert aged.run(f"{GET} --endpoints https://{HOSTS[0]}:2379") == "red\n"


@pytest.mark.extended
def test_data_moves_to_a_new_cluster_and_its_only_member_is_repaired(
    aged: Administrator, machines: Machines
) -> None:
    aged.run("pyetcdctl put color red; cd ../..; rm -r cluster")
    machines.boot(new := "10.0.0.11")
    aged.run(f"pyetcd init node1={new}; pyetcd apply --source {machines.program()}")
    aged.run("cd cluster/admin")
    aged.on(HOSTS[0], "sudo pyetcdctl snapshot save old.snapshot")
    for host in HOSTS:
        aged.on(host, "systemctl stop pyetcd")
    aged.run(f"pyetcd apply --restore {machines.home(HOSTS[0])}/old.snapshot --bump-revision 0")
    follow(aged, sections("users.md")["Change or reset root's password"])
    assert aged.run(GET) == "red\n"

    aged.run("for color in green damaged blue; do pyetcdctl put color $color; done")
    aged.on(new, f"systemctl stop pyetcd; sed -i s/damaged/DAMAGED/ {DATA}/member/wal/*.wal")
    aged.on(new, f"! pyetcdctl doctor {DATA}")
    (repair,) = re.findall(r"`sudo -u pyetcd (.*?)`", RECOVERY["Repair a corrupt WAL"])
    aged.on(new, f"runuser -u pyetcd -- {repair}; systemctl restart pyetcd")
    assert aged.run(GET) == "green\n"
    # The backups still have the discarded writes, which must not displace later ones.
    aged.run("pyetcdctl put color yellow; pyetcd apply --restore --bump-revision clock")
    assert aged.run(GET) == "yellow\n"
