"""A cluster that has served never starts empty, and no directory replaces a missing volume."""

import shutil

import pytest

from pyetcd.config.served import cluster_line
from pyetcd.deployment.apply.health import Issue
from tests.pyetcd.deployment.apply.lab import Lab, members, source

pytestmark = pytest.mark.slow

BACKUPS = "/var/backups/pyetcd"


def lose_disks(lab: Lab, *numbers: int) -> None:
    lab.power_off(*numbers)
    for host in map(lab.world.host, numbers):
        host.data, host.has_backups = {}, False
    lab.power_on(*numbers)


def report(lab: Lab, state: str, mount: str = "/", path: str = BACKUPS, **others: str) -> None:
    lab.world.host(2).reports = {"backups-directory": f"{path}\n{mount}\n{state}", **others}


@pytest.mark.parametrize("size", [1, 3])
def test_only_the_flag_creates_an_empty_cluster_and_only_once(lab: Lab, size: int) -> None:
    lab.deploy(size)
    for _ in range(2):
        lose_disks(lab, *range(1, size + 1))
        assert not lab.world.quorum()
        assert "pass --start-over" in lab.refuse(unless="--take-over")
        assert "without any keys" in lab.apply("--start-over").output
        lab.check_converged()


@pytest.mark.parametrize("survivor", ["has data", "is off"])
def test_flag_is_refused_while_data_may_remain(lab: Lab, survivor: str) -> None:
    lab.deploy()
    lab.power_off(3)
    lose_disks(lab, 1, 2)
    if survivor == "has data":
        lab.power_on(3)
    assert "node3" in lab.refuse("--start-over").splitlines()[-1]


def test_existing_cluster_is_marked_without_a_restart_unless_it_is_a_dry_run(lab: Lab) -> None:
    lab.deploy()
    for host in lab.world.hosts.values():
        host.facts = {}
    assert lab.apply("--dry-run").events == []
    assert lab.apply().events == ["record node1", "record node2", "record node3"]
    lab.check_idle()


def test_reinstalled_members_are_marked_before_they_start(lab: Lab) -> None:
    lab.deploy()
    lab.set("ETCD_IF_BACKUPS_EXIST=restore")
    lab.apply("--uninstall")
    lose_disks(lab, 1, 2, 3)
    lab.fail("--timeout=20s")
    assert not lab.world.quorum()


def test_rebuilt_folder_knows_that_the_cluster_has_served(lab: Lab) -> None:
    lab.deploy()
    shutil.rmtree("cluster")
    lab.init("rebuild-folder 10.0.0.1")
    lose_disks(lab, 1, 2, 3)
    assert "pass --start-over" in lab.fail().output


@pytest.mark.parametrize("state", ["missing", "nowhere", "foreign"])
@pytest.mark.parametrize("evidence", ["record", "fstab"])
def test_machine_is_left_alone_until_its_volume_is_back(lab: Lab, state, evidence) -> None:
    lab.deploy()
    if evidence == "record":
        report(lab, "ok", "/var/backups")
        lab.apply()
    others = {"fstab": "/\nnone\n/var/backups"} if evidence == "fstab" else {}
    report(lab, state, "/var", **others)
    lab.set("ETCD_MAX_WALS=7")
    result = lab.fail()
    assert f"{BACKUPS} belongs on /var/backups, which is not mounted" in result.output
    assert not [event for event in result.events if "node2" in event]
    report(lab, "ok", "/var/backups", **others)
    assert "not mounted" not in lab.apply().output
    lab.check_converged()


def test_usable_directory_without_its_volume_is_only_a_warning_that_stays(lab: Lab) -> None:
    lab.deploy()
    report(lab, "ok", BACKUPS)
    lab.apply()
    report(lab, "ok")
    for _ in range(2):
        assert f"Warning: on node2, {BACKUPS} belongs on {BACKUPS}" in lab.apply().output
    report(lab, "missing")
    lab.apply("--uninstall")


@pytest.mark.parametrize("state", ["ok", "missing"])
def test_member_without_its_data_volume_fails_the_run_until_the_record_is_deleted(lab: Lab, state):
    lab.deploy()
    host, data = lab.world.host(2), "/var/lib/pyetcd/node2.etcd"
    host.reports = {"data-directory": f"{data}\n/var/lib/pyetcd\nok"}
    lab.apply()
    host.reports = {"data-directory": f"{data}\n/\n{state}"}
    assert "delete /etc/pyetcd/mounts" in lab.fail().output
    del host.facts["mounts"]
    lab.apply()
    assert host.facts["mounts"] == f"{data}\t/"


def test_member_without_its_wal_volume_fails_the_run(lab: Lab) -> None:
    lab.init(members(1, 2, 3))
    lab.set("ETCD_WAL_DIR=/fast/wal")
    lab.apply(source("2.5"))
    host = lab.world.host(2)
    host.reports = {"wal-directory": "/fast/wal\n/fast\nok"}
    lab.apply()
    host.reports = {"wal-directory": "/fast/wal\n/\nok"}
    assert "/fast/wal belongs on /fast, which is not mounted" in lab.fail().output


@pytest.mark.parametrize(("state", "is_created"), [("missing", True), ("nowhere", False)])
def test_without_a_record_an_empty_parent_may_be_a_mount_point(lab: Lab, state, is_created) -> None:
    lab.deploy()
    lab.set("ETCD_BACKUP_DIR=/mnt/a/b")
    lab.apply()
    report(lab, state, path="/mnt/a/b", fstab="/mnt/a/bc\n/mnt/other")
    output = lab.run("--dry-run").output
    assert ("create the missing /mnt/a/b; restart the member" in output) == is_created
    assert ("perhaps because its volume is too" in output) != is_created


def test_new_directory_of_someone_else_is_not_taken_over(lab: Lab) -> None:
    lab.deploy()
    lab.set("ETCD_BACKUP_DIR=/srv")
    report(lab, "foreign", path="/srv")
    assert "correct the owner" not in lab.run("--dry-run").output


def test_directory_of_someone_else_is_not_taken_over_after_an_edit_on_the_machine(lab: Lab) -> None:
    lab.deploy()
    lab.edit(2, "ETCD_BACKUP_DIR=/srv")
    report(lab, "foreign", path="/srv")
    assert "correct the owner" not in lab.run("--dry-run").output


def test_installed_directory_is_given_back_without_a_restart(lab: Lab) -> None:
    lab.deploy()
    report(lab, "foreign")
    result = lab.apply()
    assert f"correct the owner of {BACKUPS} and of all files in it" in result.output
    assert "take_back node2" in result.events
    assert "stop node2" not in result.events


def test_missing_directory_needs_a_restart_even_beside_one_that_does_not(lab: Lab) -> None:
    lab.deploy()
    report(lab, "missing", **{"data-directory": "/var/lib/pyetcd/node2.etcd\n/\nforeign"})
    output = lab.run("--dry-run").output
    assert f"all files in it; create the missing {BACKUPS}; restart the member" in output


@pytest.mark.parametrize("entry", ["/var/backups/", "/var//backups"])
def test_mounted_volume_is_recognized_however_fstab_spells_it(lab: Lab, entry: str) -> None:
    lab.deploy()
    report(lab, "ok", "/var/backups", fstab=entry)
    assert "not mounted" not in lab.apply().output
    report(lab, "missing", fstab=entry)
    assert "remove it from /etc/fstab" in lab.fail().output


def test_volume_whose_name_is_not_ascii_is_missed_too(lab: Lab) -> None:
    lab.deploy()
    lab.set("ETCD_BACKUP_DIR=/données/backups")
    report(lab, "ok", r"/donn\xc3\xa9es", "/données/backups")
    assert "not mounted" not in lab.apply().output
    report(lab, "missing", "/", "/données/backups")
    assert "belongs on /données, which is not mounted" in lab.fail().output


def test_data_directory_that_the_member_creates_itself_needs_no_repair(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(2).reports = {"data-directory": "/var/lib/pyetcd/node2.etcd\n/\nnowhere"}
    assert "There is nothing to change." in lab.apply().output


@pytest.mark.parametrize("path", ["/etc/pyetcd/peer.pem", "/etc/pyetcd/client/ca.pem"])
def test_only_files_that_were_installed_get_their_owner_back(lab: Lab, path: str) -> None:
    lab.deploy()
    lab.world.host(2).reports = {"foreign-files": f"/etc/pyetcd/a.pem\n{path}"}
    assert f"correct the owner of {path};" in lab.run("--dry-run").output


def test_flag_is_refused_while_members_run_with_another_data_directory(lab: Lab) -> None:
    lab.deploy()
    lab.set("ETCD_DATA_DIR=/var/lib/pyetcd/other")
    assert "still has data on a running member" in lab.fail("--start-over").output


def test_flag_says_that_it_has_created_nothing_if_a_machine_fails(lab: Lab) -> None:
    lab.deploy()
    lose_disks(lab, 1, 2, 3)
    lab.world.host(2).failing_steps = {"start_over"}
    assert "no cluster was created" in lab.fail("--start-over").output
    assert not lab.world.quorum()


def test_record_keeps_the_token_that_a_member_may_still_use(lab: Lab) -> None:
    lab.deploy()
    earlier = lab.world.host(2).facts["served"]
    lab.set("ETCD_INITIAL_CLUSTER_TOKEN=other")
    lab.apply()
    assert lab.world.host(2).facts["served"].split() == [earlier, cluster_line("other")]


@pytest.mark.parametrize("is_planned", [False, True])
def test_late_warning_about_another_machines_directory_reverts_no_step(
    lab: Lab, is_planned, monkeypatch
):
    lab.deploy()
    report(lab, "missing")
    if is_planned:
        lab.world.host(1).reports = lab.world.host(2).reports
    health, issue = lab.world.health, Issue("warning", "backup", "It has no backup.", "node1")

    def warn() -> None:
        monkeypatch.setattr(lab.world, "health", lambda: health()._replace(issues=(issue,)))

    def repair() -> None:
        monkeypatch.setattr(lab.world, "health", health)
        lab.world.host(1).reports = lab.world.host(2).reports = {}

    lab.when("after activate restart node2", warn)
    lab.when("after activate restart node1", repair)
    assert lab.run("--yes --timeout=20s").status == (0 if is_planned else 1)


def test_restore_records_the_volumes_of_new_machines(lab: Lab) -> None:
    lab.deploy()
    lab.when("after place node2", lambda: report(lab, "ok", "/var"))
    lab.apply("--restore")
    assert lab.world.host(2).facts["mounts"] == f"{BACKUPS}\t/var"
