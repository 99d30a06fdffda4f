"""`pyetcd apply --restore` replaces the data of a cluster, with real members."""

import shutil

import pytest

from tests.docs.administrator import HEALTHY, HOSTS, Administrator
from tests.docs.checks import check_audited, check_machines, without_downtime
from tests.docs.machines import Machines, on_both
from tests.docs.manual import commands, sections

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(1500)]

RESTORE = commands(sections("backups.md")["Restore the cluster"]).splitlines()[0]
GET = "pyetcdctl get --print-value-only color"


@on_both
def test_backups_are_restored_to_a_point_in_time_and_after_a_total_loss(
    aged: Administrator, machines: Machines
) -> None:
    admin = aged
    with admin.writing():
        admin.run("pyetcdctl put color red")
    moment = admin.run("sleep 3; date '+%F %T'; sleep 3").strip()
    admin.run("pyetcdctl put color green; echo ETCD_WAL_DIR=/var/wal >> shared.env")
    admin.run(f"pyetcd apply --restore --at '{moment}'")
    assert admin.run(GET) == "red\n"
    check_audited(admin, "Cluster.Restore")
    check_machines(admin)
    admin.everywhere("ls /var/wal/*.wal /var/lib/pyetcd/*/set-aside/*/member/wal/*.wal")
    admin.run("pyetcdctl put color blue")
    admin.everywhere("systemctl stop pyetcd; rm -r /var/lib/pyetcd/*/member /var/wal/*")
    assert "--restore" in admin.refusal()
    admin.run(RESTORE)
    assert admin.run(GET) == "blue\n"
    # After a total loss, the administrator has only a copy of what the running members had saved.
    with admin.writing():
        admin.run("pyetcdctl put color yellow")
    admin.run("pyetcdctl put last loss-follows")
    for host in HOSTS:
        admin.on(host, "until grep -rq loss-follows /var/backups/pyetcd; do sleep 1; done")
    admin.everywhere("cp -r /var/backups/pyetcd backups")
    for host in HOSTS:
        shutil.move(machines.home(host) / "backups", admin.home / f"from {host}")
        machines.destroy(host)
    machines.boot(*HOSTS)
    assert "no backups" in admin.refusal(RESTORE)
    admin.run("pyetcd apply --restore ../../from*")
    assert admin.run(GET) == "yellow\n"
    check_machines(admin)
    with without_downtime(admin):
        machines.destroy("10.0.0.3")
        machines.boot("10.0.0.3")
        admin.run("pyetcd apply")
        admin.on("10.0.0.2", "systemctl stop pyetcd; rm -r /var/lib/pyetcd/* /var/wal/*")
        admin.on("10.0.0.2", "systemctl restart pyetcd")
        admin.run(HEALTHY)


def test_single_member_is_changed_and_restored(admin: Administrator, machines: Machines) -> None:
    admin.run(
        f"pyetcd init a=10.0.0.1\npyetcd apply --source {machines.program()}\ncd cluster/admin"
    )
    admin.run("pyetcdctl put color red\npyetcdctl snapshot save ../red.db\npyetcdctl del color")
    admin.run("""echo 'ETCD_DATA_DIR="/var/my data"' >> shared.env""")
    assert "revision 1002\n" in admin.run("pyetcd apply --restore ../red.db --bump-revision 1000")
    admin.run("echo nonsense > ../bad.db")
    output = admin.refusal("pyetcd apply --restore ../bad.db")
    assert "no member was stopped" in output
    assert "pyetcd-apply" not in output
    admin.run("pyetcdctl snapshot restore ../red.db --name a --data-dir ../data")
    admin.run("echo ETCD_DATA_DIR=relative >> shared.env; pyetcdctl put color green")
    admin.run("pyetcd apply --restore ../data\necho ETCD_MAX_BACKUPS=5 >> shared.env")
    assert "--allow-downtime" in admin.refusal()
    admin.run("pyetcd apply --allow-downtime")
    assert "red" in admin.run("pyetcdctl get color")


def test_planned_move_keeps_the_writes_that_the_backups_lack(deployed: Administrator) -> None:
    admin = deployed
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
    output = admin.refusal("pyetcd apply --restore ../green.db --bump-revision 0")
    assert "has later writes than the source" in output
    admin.run(f"{HEALTHY}\npyetcdctl snapshot save ../blue.db")
    assert "at revision 4" in admin.run("pyetcd apply --restore ../blue.db --bump-revision 0")
