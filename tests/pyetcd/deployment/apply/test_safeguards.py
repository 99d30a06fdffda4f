"""Each safeguard stops the harm, and lets the run through once the cause is gone.

The tasks in test_interruptions.py show that none of them hinders an ordinary run.
"""

import re
import shutil
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from pyetcd.client import ClientError
from pyetcd.deployment import authority
from pyetcd.deployment.apply import command
from pyetcd.deployment.apply.cluster import View
from pyetcd.deployment.apply.desired import CREDENTIALS, UNIT_PATH
from pyetcd.deployment.apply.remote import StepFailed
from pyetcd.deployment.authority import KeyPair
from tests.pyetcd.deployment.apply.lab import Lab, members, overrides_except, source
from tests.pyetcd.deployment.apply.model import (
    ADMIN,
    CRASHING,
    ETC,
    GENERATED,
    HANGING,
    SETTINGS,
    Host,
    Program,
    World,
)

SETTING = "ETCD_SNAPSHOT_COUNT=5000"
# None of these flags permits an outage.
OTHER_OVERRIDES = overrides_except("--allow-downtime")


def restarted(events: list[str]) -> list[str]:
    return [event.split()[-1] for event in events if event.startswith("activate restart")]


def recovers(lab: Lab, flags: str = "") -> list[str]:
    events = lab.apply(flags).events
    lab.check_converged()
    return events


def fail_step() -> None:
    raise StepFailed("the disk is full")


def interrupt() -> None:
    raise KeyboardInterrupt


# ------------------------------------------------------------------ a member does not come back


@pytest.mark.slow
def test_a_program_that_fails_its_checks_stops_no_member(lab: Lab) -> None:
    lab.deploy()
    result = lab.fail(source("strict"))
    assert "before any member was changed" in result.output
    assert restarted(result.events) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "setting", "problem"),
    [
        ("crashing", SETTING, "node2 has exited"),
        ("2.6", CRASHING, "node2 has exited"),
        (
            "2.6",
            HANGING,
            "node2 has not come up within the --timeout of 20 s.\n"
            "  https://10.0.0.2:2379: connection refused",
        ),
    ],
)
def test_a_member_that_does_not_come_back_gets_its_previous_program_and_settings(
    lab: Lab, version: str, setting: str, problem: str
) -> None:
    lab.deploy()
    files = lab.world.host(2).files
    lab.set(setting)
    result = lab.fail(f"{source(version)} --timeout 20s")
    assert problem in result.output
    assert "the journal of node2" in result.output
    assert "reverted, and the member is up again" in result.output
    assert restarted(result.events) == ["node2"]
    assert (lab.world.host(2).files, lab.world.host(2).process.program.version) == (files, "2.5")
    lab.set("ETCD_MAX_WALS=5")
    recovers(lab, source("2.6"))


@pytest.mark.slow
@pytest.mark.parametrize("change", ["add node4=10.0.0.4", "move node2=10.0.0.4"])
def test_a_failure_on_a_new_machine_leaves_the_old_members_running(lab: Lab, change: str) -> None:
    lab.deploy()
    lab.init(change)
    overrides = f"members/{change.split()[1][:5]}.env"
    lab.set(CRASHING, overrides)
    assert "The change was reverted" in lab.fail().output
    assert all(lab.world.is_ready(lab.world.host(number)) for number in (1, 2, 3))
    assert not lab.world.host(4).is_enabled
    lab.set("ETCD_MAX_WALS=", overrides)
    recovers(lab)


@pytest.mark.slow
def test_a_failed_newcomer_can_be_removed_again(lab: Lab) -> None:
    lab.deploy()
    lab.init("add node4=10.0.0.4")
    lab.set(CRASHING, "members/node4.env")
    lab.fail()
    lab.init("remove node4")
    assert restarted(recovers(lab)) == []


@pytest.mark.slow
def test_a_newcomer_that_the_quorum_needs_is_not_stopped_for_being_invisible(lab: Lab) -> None:
    lab.deploy(1)
    lab.init("add node2=10.0.0.2")
    lab.world.host(2).is_visible = False
    output = lab.fail(f"--timeout 9s {OTHER_OVERRIDES}").output
    assert "left as it is, because the quorum needs it" in output
    lab.world.host(2).is_visible = True
    recovers(lab)


@pytest.mark.slow
def test_a_member_that_the_quorum_needs_is_reverted_if_downtime_is_allowed(lab: Lab) -> None:
    lab.deploy(2)
    lab.set(SETTING)
    lab.world.host(2).is_visible = False
    assert "revert restart node2" in lab.fail("--allow-downtime --timeout 9s").events


@pytest.mark.slow
def test_a_member_returns_to_its_old_machine_if_the_cluster_rejects_the_new_address(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def member_update(*_: object) -> None:
        raise ClientError("rejected")

    lab.deploy()
    lab.init("move node2=10.0.0.4")
    monkeypatch.setattr(World, "member_update", member_update)
    assert "cannot change the address of node2: rejected" in lab.fail(overrides_except()).output
    lab.wait()
    assert lab.world.is_ready(lab.world.host(2))


@pytest.mark.sampled
@pytest.mark.parametrize("keeps_id", [False, True])
def test_a_member_that_comes_up_in_another_cluster_is_reverted(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, keeps_id: bool
) -> None:
    def as_stranger(world: World, *arguments: Any) -> View:
        found = view(world, *arguments)
        probes = [
            probe._replace(cluster_id=0, member_id=probe.member_id * keeps_id)
            if world.hosts[probe.url[8:-5]].process.has(SETTING)
            else probe
            for probe in found.probes
        ]
        return found._replace(probes=tuple(probes))

    lab.deploy()
    lab.set(SETTING)
    view, began = World.view, lab.now
    monkeypatch.setattr(World, "view", as_stranger)
    assert "node2 has come up in a different cluster" in lab.fail(overrides_except()).output
    assert not lab.world.host(2).process.has(SETTING)
    assert lab.now - began < 60


@pytest.mark.slow
def test_a_failure_of_the_first_start_shows_the_journal(lab: Lab) -> None:
    lab.init(members(1, 2, 3))
    assert "the journal of node1 (3 times)" in lab.fail(source("crashing")).output
    recovers(lab, source("2.5"))


@pytest.mark.slow
def test_a_member_that_was_not_restarted_is_reported(lab: Lab) -> None:
    lab.deploy()
    lab.set(SETTING)
    host = lab.world.host(2)
    lab.when("after confirm node2", lambda: setattr(host, "outdated_process", str(host.starts)))
    assert "node2 has not been restarted" in lab.fail().output
    lab.observer = lambda _: None
    assert restarted(recovers(lab)) == ["node2"]


# ----------------------------------------------------------------------------------- the quorum


@pytest.mark.slow
def test_the_leader_is_last_even_if_it_changes_during_the_run(lab: Lab) -> None:
    lab.deploy(5)
    lab.set(SETTING)
    successor = lab.world.host(3).own_data.member_id
    lab.when("after confirm node2", lambda: setattr(lab.world, "leader", successor))
    assert restarted(recovers(lab)) == ["node2", "node4", "node5", "node1", "node3"]


@pytest.mark.slow
def test_a_stopped_member_is_started_before_any_other_is_restarted(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(3).stop()
    lab.set(SETTING)
    assert restarted(recovers(lab)) == ["node3", "node2", "node1"]


@pytest.mark.slow
def test_a_running_member_whose_service_is_disabled_is_enabled_without_a_restart(lab: Lab) -> None:
    lab.deploy(1)
    lab.world.host(1).is_enabled = False
    assert restarted(recovers(lab)) == []


@pytest.mark.slow
def test_a_degraded_cluster_gets_certificates_but_no_restarts(lab: Lab) -> None:
    lab.deploy()
    lab.power_off(3)
    lab.init("renew")
    assert "confirm node1" in lab.fail().events
    lab.set(SETTING)
    assert "the quorum needs it as long as the cluster lacks node3" in lab.refuse()
    lab.power_on(3)
    recovers(lab)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["crash", "full disk"])
def test_a_fault_during_the_run_stops_the_restarts(lab: Lab, fault: str) -> None:
    lab.deploy()
    lab.set(SETTING)

    def fail() -> None:
        lab.world.has_full_disk = fault == "full disk"
        if fault == "crash":
            lab.world.host(2).stop()

    lab.when("after confirm node2", fail)
    result = lab.fail(OTHER_OVERRIDES)
    assert "node3 is left running, because the quorum needs it" in result.output
    assert restarted(result.events) == ["node2"]
    lab.observer, lab.world.has_full_disk = lambda _: None, False
    recovers(lab)


@pytest.mark.sampled
@pytest.mark.parametrize("numbers", [(2,), (1, 2, 3)])
def test_the_restarts_stop_once_a_quorum_of_the_others_is_not_visible(
    lab: Lab, numbers: tuple[int, ...]
) -> None:
    def block() -> None:
        for number in numbers:
            lab.world.host(number).is_visible = False

    lab.deploy()
    lab.set(SETTING)
    lab.when("after confirm node2", block)
    result = lab.fail()
    assert "node3 is left running, because the quorum needs it" in result.output
    assert restarted(result.events) == ["node2"]


@pytest.mark.slow
@pytest.mark.parametrize("keeps_machine", [False, True])
def test_a_member_is_not_moved_once_the_quorum_needs_it(lab: Lab, keeps_machine: bool) -> None:
    lab.deploy()
    if keeps_machine:
        lab.world.hosts["10.0.0.4"] = lab.world.host(2)
    lab.init("move node2=10.0.0.4")
    lab.when("after confirm node1", lab.world.host(3).stop)
    assert "node2 is left running, because the quorum needs it" in lab.fail(OTHER_OVERRIDES).output


@pytest.mark.slow
def test_a_member_is_not_removed_if_the_rest_would_have_no_quorum(lab: Lab) -> None:
    lab.deploy()
    lab.init("remove node3")
    lab.when("after confirm node1", lab.world.host(2).stop)
    assert (
        "cannot remove node3: too few of the other members are up"
        in lab.fail(overrides_except()).output
    )
    lab.observer = lambda _: None
    recovers(lab)


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 2])
def test_a_small_cluster_restarts_only_with_permission(lab: Lab, size: int) -> None:
    lab.deploy(size)
    lab.init("renew")
    assert restarted(recovers(lab)) == []
    lab.set(SETTING)
    assert "--allow-downtime" in lab.refuse()
    assert len(restarted(recovers(lab, "--allow-downtime"))) == size


@pytest.mark.slow
def test_a_cluster_grows_and_shrinks_by_two_members_at_once(lab: Lab) -> None:
    lab.deploy(1)
    for number in (2, 3):
        lab.init(f"add {members(number)}")
    recovers(lab)
    for number in (1, 2):
        lab.init(f"remove node{number}")
    recovers(lab)


@pytest.mark.slow
def test_a_newcomer_is_removed_by_deleting_it_from_the_member_list(lab: Lab) -> None:
    lab.deploy(1)
    shared = (ADMIN / "shared.env").read_bytes()
    lab.init("add node2=10.0.0.2")
    assert "revoked" not in lab.apply().output
    (ADMIN / "shared.env").write_bytes(shared)
    recovers(lab)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wal_dir", "path"), [("", ""), ("/mnt/wal", "/mnt/wal"), ("wal", "/var/lib/pyetcd/wal")]
)
def test_a_removed_member_rejoins_without_its_old_data(lab: Lab, wal_dir: str, path: str) -> None:
    lab.init(members(1, 2, 3))
    lab.set(f"ETCD_WAL_DIR={wal_dir}")
    lab.apply(source("2.5"))
    ((data_dir, old),) = lab.world.host(3).data.items()
    lab.init("remove node3")
    recovers(lab)
    lab.init("add node3=10.0.0.3")
    assert "set_aside node3" in recovers(lab)
    assert lab.world.host(3).set_aside == [old]
    assert lab.arguments["set_aside node3"] == (data_dir, path)


@pytest.mark.slow
def test_a_machine_changes_its_member_only_after_the_old_one_is_removed(lab: Lab) -> None:
    lab.deploy()
    lab.init("remove node3")
    lab.init("add node0=10.0.0.3")
    assert "10.0.0.3 has another member (node3" in lab.refuse()
    lab.init("remove node0")
    recovers(lab)
    lab.init("add node0=10.0.0.3")
    recovers(lab)


@pytest.mark.slow
def test_a_machine_that_several_former_members_were_assigned_to_is_uninstalled(lab: Lab) -> None:
    lab.deploy()
    for change in ("remove node3", "add a=10.0.0.4", "add b=10.0.0.3", "remove a", "remove b"):
        lab.init(change)
    host = lab.world.host(3)
    host.has_systemd = False
    lab.when("after claim node1", lambda: setattr(host, "has_systemd", True))
    assert not any(event.startswith("uninstall") for event in lab.fail().events)
    recovers(lab)


@pytest.mark.slow
def test_a_member_moves_only_if_its_old_process_can_be_stopped(lab: Lab) -> None:
    lab.deploy()
    lab.init("move node2=10.0.0.4")
    lab.world.host(2).has_ssh = False
    assert "node2 is still running on its old machine" in lab.fail(overrides_except()).output
    assert (len(lab.world.quorum()), lab.world.host(4).files) == (3, {})
    lab.power_off(2)
    assert "10.0.0.2 may still have the service and keys of node2" in lab.apply().output
    assert "10.0.0.2" not in lab.apply().output


@pytest.mark.slow
def test_a_member_is_not_uninstalled_through_its_previous_address(lab: Lab) -> None:
    lab.deploy()
    host = lab.world.hosts["10.0.0.4"] = lab.world.host(2)
    lab.init("move node2=10.0.0.4")
    lab.when("after confirm node2", interrupt)
    lab.run("--yes")
    lab.observer = lambda _: None
    lab.world.hosts["10.0.0.4"] = Host(has_ssh=False)
    assert "cannot reach node2 (10.0.0.4)" in lab.fail().output
    assert lab.world.is_ready(host)
    assert "node2=10.0.0.2" in (ADMIN / "state.json").read_text()
    lab.world.hosts["10.0.0.4"] = host
    recovers(lab)


@pytest.mark.slow
def test_a_single_member_follows_its_machine_to_a_new_address(lab: Lab) -> None:
    lab.deploy(1)
    host = lab.world.hosts["10.0.0.4"] = lab.world.host(1)
    lab.erase(1)
    host.process = None  # It cannot listen at the old address.
    lab.power_off(1)
    lab.init("move node1=10.0.0.4")
    assert restarted(recovers(lab)) == ["node1"]


# ------------------------------------------------------------------------------ without a quorum


@pytest.mark.slow
def test_the_members_of_a_cluster_without_a_quorum_start_together(lab: Lab) -> None:
    lab.deploy()
    for number in (2, 3):
        lab.world.host(number).stop()
    lab.wait()
    lab.set(SETTING)
    lab.init("add node4=10.0.0.4")
    assert restarted(recovers(lab)) == ["node2", "node3", "node4", "node1", "node4"]


@pytest.mark.sampled
@pytest.mark.parametrize("running", [1, 2, 3])
@pytest.mark.parametrize("silent", [1, 2, 3])
def test_a_joint_start_waits_for_every_changed_member_even_if_it_was_running(
    lab: Lab, running: int, silent: int
) -> None:
    lab.deploy()
    for number in {1, 2, 3} - {running}:
        lab.world.host(number).stop()
    lab.wait()
    lab.init("renew")
    host = lab.world.host(silent)
    lab.when("after prepare node1", lambda: setattr(host, "is_visible", False))
    result = lab.fail("--timeout 20s")
    assert f"activate none node{running}" in result.events
    assert f"node{silent} has not come up" in result.output
    confirmed = {event for event in result.events if event.startswith("confirm")}
    assert confirmed == {f"confirm node{number}" for number in {1, 2, 3} - {silent}}


@pytest.mark.slow
def test_members_that_all_hang_are_restarted_together(lab: Lab) -> None:
    lab.deploy()
    for host in lab.world.hosts.values():
        host.stop()
    lab.set(HANGING)
    lab.fail("--timeout 9s")
    lab.set("ETCD_MAX_WALS=5")
    assert restarted(recovers(lab)) == ["node1", "node2", "node3"]


@pytest.mark.sampled
@pytest.mark.parametrize("is_degraded", [False, True])
def test_an_election_is_not_mistaken_for_an_outage(lab: Lab, is_degraded: bool) -> None:
    lab.deploy()
    lab.set(SETTING)
    if is_degraded:
        lab.world.host(2).stop()
    for _, process in lab.world.running():
        process.connected_seconds = 0
    result = lab.apply()
    assert "Without a reachable quorum" not in result.output
    assert restarted(result.events) == ["node2", "node3", "node1"]


@pytest.mark.sampled
@pytest.mark.parametrize("setting", [CRASHING, HANGING])
def test_a_failure_is_reverted_if_the_quorum_returns_during_the_run(lab: Lab, setting: str) -> None:
    lab.deploy()
    for number in (2, 3):
        lab.world.host(number).stop()
    lab.wait()
    lab.set(setting, "members/node2.env")
    lab.set(SETTING)
    lab.when("after activate restart node3", lab.wait)
    result = lab.fail("--timeout 20s")
    assert "the journal of node2" in result.output
    assert "The change on node2 was reverted" in result.output
    assert "The change on node3" not in result.output
    lab.wait()
    assert len(lab.world.quorum()) == 3


@pytest.mark.slow
def test_a_failed_installation_is_reverted_without_a_quorum(lab: Lab) -> None:
    def fail() -> None:
        lab.world.host(2).process = None
        fail_step()

    lab.deploy()
    for number in (2, 3):
        lab.world.host(number).stop()
    lab.wait()
    lab.set(SETTING)
    lab.when("after activate restart node2", fail)
    assert "the journal of node2" in lab.fail().output
    assert not lab.world.host(2).process.has(SETTING)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("setting", "is_reverted"), [(CRASHING, True), (HANGING, False), (SETTING, False)]
)
def test_a_member_that_the_quorum_depends_on_is_reverted_only_if_it_exits(
    lab: Lab, setting: str, is_reverted: bool
) -> None:
    lab.deploy()
    lab.world.host(2).stop()
    lab.world.host(2).is_visible = False
    lab.power_off(3)
    lab.set(setting, "members/node2.env")
    result = lab.fail("--timeout 9s")
    assert "the journal of node2" in result.output
    assert ("revert restart node2" in result.events) == is_reverted


@pytest.mark.sampled
@pytest.mark.parametrize("names", [["node3"], ["node2", "node3"]])
def test_every_member_that_exits_in_a_joint_start_is_reverted(lab: Lab, names: list[str]) -> None:
    lab.deploy()
    for number in (1, 2, 3):
        lab.world.host(number).stop()
    for name in names:
        lab.set(CRASHING, f"members/{name}.env")
    reverts = [event for event in lab.fail().events if event.startswith("revert")]
    assert reverts == [f"revert restart {name}" for name in names]


@pytest.mark.slow
def test_a_joint_start_goes_on_without_a_machine_that_cannot_be_changed(lab: Lab) -> None:
    lab.deploy()
    for number in (1, 2, 3):
        lab.world.host(number).stop()
    lab.set(SETTING)
    lab.when("before activate restart node1", fail_step)
    assert "the folder was applied only to the other machines" in lab.fail().output


@pytest.mark.slow
def test_a_member_that_the_regained_quorum_needs_still_gets_new_certificates(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(2).stop()
    lab.power_off(3)
    lab.init("renew")
    lab.when("after activate restart node2", lab.wait)
    assert "confirm node1" in lab.fail().events


@pytest.mark.slow
def test_members_behind_a_firewall_are_not_mistaken_for_an_outage(lab: Lab) -> None:
    lab.deploy()
    lab.set(SETTING)
    for host in lab.world.hosts.values():
        host.is_visible = False
    assert "check the firewall" in lab.refuse()
    for host in lab.world.hosts.values():
        host.is_visible = True
    recovers(lab)


@pytest.mark.slow
def test_expired_certificates_are_renewed_without_a_restart(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab.deploy()
    with monkeypatch.context() as patch:
        patch.setattr(authority, "LIFETIME", -timedelta(hours=1))
        lab.init("renew")
    for number in (1, 2, 3):
        lab.world.host(number).files |= {
            path: Path(f"cluster/node{number}/{name}").read_bytes()
            for name, paths in CREDENTIALS.items()
            for path in paths
        }
    lab.wait()
    assert not lab.world.quorum()
    assert restarted(recovers(lab)) == []


@pytest.mark.slow
def test_a_cluster_that_has_lost_its_data_is_not_started_empty(lab: Lab) -> None:
    lab.deploy()
    lab.erase(1, 2, 3)
    assert "pass --restore" in lab.refuse()
    assert "cannot restore" in lab.fail("--restore").output
    Path("copy").write_text("a backup")
    recovers(lab, "--restore copy")


@pytest.mark.slow
@pytest.mark.parametrize("end", ["interruption", "outage"])
def test_a_cluster_that_any_run_has_seen_serving_is_not_started_empty(lab: Lab, end: str) -> None:
    lab.init(members(1))
    lab.when("after confirm node1", interrupt)
    lab.run(f"--yes {source('2.5')}")
    lab.init("renew")
    if end == "outage":
        lab.when("after confirm node1", lab.world.host(1).stop)
    lab.run("--yes --timeout 9s")
    lab.erase(1)
    assert "pass --restore" in lab.refuse()


@pytest.mark.slow
def test_data_is_found_in_a_directory_that_was_chosen_on_the_machine(lab: Lab) -> None:
    lab.deploy(1)
    host = lab.world.host(1)
    host.data = {"/data": host.own_data}
    host.stop()
    lab.edit(1, "ETCD_DATA_DIR=/data")
    recovers(lab)


@pytest.mark.slow
def test_a_member_is_not_restarted_once_it_has_helped_to_regain_the_quorum(lab: Lab) -> None:
    lab.deploy()
    lab.power_off(3)
    lab.world.host(2).stop()
    lab.wait()
    lab.set(SETTING)
    lab.when("after activate restart node2", lab.wait)
    assert "node1 is left running, because the quorum needs it" in lab.fail(OTHER_OVERRIDES).output
    lab.power_on(3)
    recovers(lab)


@pytest.mark.slow
def test_a_restore_that_cannot_work_stops_no_member(lab: Lab) -> None:
    lab.deploy()
    Path("copy").write_text("something else")
    result = lab.fail(f"--restore copy {overrides_except()}")
    assert "no member was stopped" in result.output
    assert "stop node1" not in result.events
    assert "has S3 support only if" in lab.refuse("--restore s3://bucket")
    lab.set("ETCD_DATA_DIR=memory:", "members/node3.env")
    with pytest.MonkeyPatch.context() as already_in_use:
        already_in_use.setattr("pyetcd.deployment.overrides.validate", lambda *_: [])
        assert "cannot restore node3" in lab.refuse("--restore")
    (ADMIN / "members/node3.env").unlink()
    lab.set("ETCD_BACKUP_DIR=s3://bucket", "members/node2.env")
    assert "restore node2" in lab.apply("--restore s3://bucket").events


@pytest.mark.slow
def test_plan_of_a_restore_says_to_stop_lock_holders_unless_it_is_a_move(lab: Lab) -> None:
    lab.deploy()
    advice = "Stop the services that use locks"
    assert advice in lab.run("--restore --dry-run").output
    assert advice in lab.apply("--restore").output.partition("Testing the backup")[0]
    move = lab.run("--restore --bump-revision=0 --dry-run").output
    assert "continues from their last write" in move
    assert advice not in move


@pytest.mark.slow
def test_a_restore_that_fails_late_starts_the_members_that_were_in_use(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(1).process = None
    lab.world.host(2).is_enabled = False
    lab.world.host(3).stop()
    lab.when("before restore node1", fail_step)
    result = lab.fail("--restore")
    assert "this run has not changed any data" in result.output
    assert result.events[-3:] == ["discard node1", "start node1", "start node2"]


@pytest.mark.slow
def test_members_without_backups_are_restored_only_from_a_given_location(lab: Lab) -> None:
    lab.deploy(1)
    lab.set("ETCD_BACKUP_DIR=\nETCD_IF_BACKUPS_EXIST=", "members/node1.env")
    assert "pass the backup's location" in lab.refuse("--restore")
    Path("copy").write_text("a backup")
    assert "replaced with copy." in lab.apply("--restore copy").output


@pytest.mark.slow
def test_a_restore_makes_other_copies_of_the_folder_outdated(lab: Lab) -> None:
    lab.deploy(1)
    outdated = lab.state()
    assert "All machines match the folder" in lab.apply("--restore").output
    lab.load_folder(outdated)
    assert "cluster/admin is outdated" in lab.refuse()


@pytest.mark.slow
def test_a_restore_is_not_repeated_once_its_members_may_have_accepted_writes(lab: Lab) -> None:
    lab.deploy(1)
    lab.when("after start node1", interrupt)
    assert lab.run("--yes --restore").status == 130
    lab.observer = lambda _: None
    recovers(lab)


@pytest.mark.slow
def test_a_restore_fails_if_the_previous_release_has_opened_the_cluster(lab: Lab) -> None:
    lab.deploy(1)
    lab.apply("--restore")
    lab.world.has_authentication = False
    assert "has no root user" in lab.fail("--restore").output


@pytest.mark.slow
@pytest.mark.parametrize("way_out", ["close", "stay open"])
def test_no_member_with_a_password_is_restarted_in_a_cluster_without_root(
    lab: Lab, way_out: str
) -> None:
    lab.deploy(3)
    lab.world.has_authentication = False
    lab.set("ETCD_MAX_BACKUPS=5")
    assert "pyetcdctl auth enable; to keep it open, remove ETCD_INITIAL_ROOT" in lab.refuse()
    if way_out == "close":
        lab.world.has_authentication = True
    else:
        shared = ADMIN / "shared.env"
        shared.write_text(re.sub("ETCD_INITIAL_ROOT_PASSWORD_FILE=.*", "", shared.read_text()))
        assert "--enable-auth requires" in lab.refuse("--restore --enable-auth")
    lab.apply()


@pytest.mark.slow
def test_a_member_is_never_left_to_force_a_new_cluster(lab: Lab) -> None:
    lab.deploy(1)
    host = lab.world.host(1)
    original = host.files
    lab.edit(1, "ETCD_FORCE_NEW_CLUSTER=true")
    assert "a restart would remove the other members" in lab.refuse()
    host.files = original
    lab.world.edits.clear()
    lab.set("ETCD_FORCE_NEW_CLUSTER=1")
    assert "a restart would remove the other members" in lab.refuse()
    lab.set("ETCD_FORCE_NEW_CLUSTER=off")
    recovers(lab, "--allow-downtime")


@pytest.mark.slow
def test_only_a_restore_continues_an_interrupted_restore(lab: Lab) -> None:
    lab.deploy()
    lab.when("after place node1", lambda: lab.power_off(2))
    lab.fail("--restore")
    lab.observer = lambda _: None
    lab.power_on(2)
    assert "a restore was interrupted" in lab.refuse()
    # A failed attempt does not even start a member again that someone has started by hand.
    lab.world.host(3).start()
    lab.when("before restore node1", fail_step)
    assert "start node3" not in lab.fail("--restore").events
    lab.observer = lambda _: None
    recovers(lab, "--restore")


@pytest.mark.slow
def test_a_restore_requires_that_every_old_member_can_be_stopped(lab: Lab) -> None:
    lab.deploy()
    lab.init("move node3=10.0.0.4")
    lab.world.host(3).has_ssh = False
    assert "would keep serving the old data" in lab.refuse("--restore")
    for number in (1, 2):
        lab.world.host(number).stop()
        lab.wait()
        assert "would keep serving the old data" in lab.refuse("--restore")
    lab.world.host(3).has_ssh = True
    recovers(lab, "--restore")


@pytest.mark.slow
def test_an_uninstalled_cluster_starts_again_with_its_data(lab: Lab) -> None:
    lab.deploy()
    data = [host.own_data for host in lab.world.hosts.values()]
    shared = (ADMIN / "shared.env").read_bytes()
    lab.set("ETCD_SNAPSHOT_COUNT=invalid")
    lab.apply("--uninstall")
    (ADMIN / "shared.env").write_bytes(shared)
    recovers(lab)
    assert [host.own_data for host in lab.world.hosts.values()] == data


@pytest.mark.slow
def test_an_uninstall_removes_partial_installations_and_names_what_remains(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(1).program = Program()
    lab.world.hosts["10.0.0.2"] = Host(program=Program("", "2.5"))
    lab.world.host(3).has_ssh = False
    result = lab.fail("--uninstall")
    assert result.events == ["uninstall node1", "uninstall node2"]
    assert "cannot reach node3 (10.0.0.3), so pyetcd may still be installed there" in result.output
    lab.world.host(3).has_ssh = True
    output = lab.apply("--uninstall").output
    assert "node3 keeps /var/lib/pyetcd/node3.etcd and /var/backups/pyetcd." in output


@pytest.mark.slow
def test_a_folder_without_a_program_keeps_the_installed_one_for_backups_in_s3(lab: Lab) -> None:
    lab.deploy(1)
    lab.set("ETCD_BACKUP_DIR=s3://bucket")
    shutil.rmtree(ADMIN / "program")
    assert (
        "(10.0.0.1): change ETCD_BACKUP_DIR; restart"
        in lab.apply("--dry-run --allow-downtime").output
    )


# ------------------------------------------------------------------------- unreachable machines


@pytest.mark.slow
@pytest.mark.parametrize("is_new", [False, True])
def test_an_unreachable_machine_is_named_and_caught_up_later(lab: Lab, is_new: bool) -> None:
    lab.init(members(1, 2, 3)) if is_new else lab.deploy()
    lab.world.host(3).has_ssh = False
    result = lab.fail(source("2.6"))
    assert "No route to host" in result.output
    assert "pyetcd: cannot reach node3 (10.0.0.3)" in result.output
    assert sorted(restarted(result.events)) == ["node1", "node2"]
    lab.world.host(3).has_ssh = True
    assert restarted(recovers(lab)) == ["node3"]


@pytest.mark.slow
def test_a_new_cluster_forms_once_a_mistyped_address_is_corrected(lab: Lab) -> None:
    lab.init("node1=10.0.0.1 node2=10.0.0.2 node3=10.0.0.4")
    lab.power_off(4)
    lab.fail(source("2.5"))
    lab.wait()
    lab.init("move node3=10.0.0.3")
    result = lab.apply()
    assert sorted(restarted(result.events)) == ["node1", "node2", "node3"]
    assert "cannot reach the former machine of node3" in result.output
    lab.check_converged()


@pytest.mark.slow
def test_a_member_that_waits_for_the_others_says_so(lab: Lab) -> None:
    lab.init(members(1, 2))
    lab.set(HANGING, "members/node2.env")
    output = lab.fail(f"{source('2.5')} --timeout 20s").output
    assert output.count("node1: waiting for the other members") == 1


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["before", "after"])
def test_a_connection_that_is_lost_during_a_restart_stops_the_run(lab: Lab, moment: str) -> None:
    lab.deploy()
    lab.set(SETTING)
    host = lab.world.host(2)
    lab.when(f"{moment} activate restart node2", lambda: setattr(host, "has_ssh", False))
    assert "The change could not be reverted" in lab.fail().output
    lab.observer, host.has_ssh = lambda _: None, True
    recovers(lab)


@pytest.mark.slow
@pytest.mark.parametrize("numbers", [(2, 3), (1, 2, 3)])
def test_a_minority_of_the_machines_is_left_alone(lab: Lab, numbers: tuple[int, ...]) -> None:
    lab.deploy()
    lab.init("renew")
    lab.power_off(*numbers)
    output = lab.refuse()
    assert "so nothing was changed" in output
    assert "--restore" not in output
    lab.power_on(*numbers)
    recovers(lab)


@pytest.mark.slow
def test_half_of_the_machines_are_left_alone(lab: Lab) -> None:
    lab.deploy(2)
    lab.init("renew")
    lab.world.host(2).has_ssh = False
    assert "so nothing was changed" in lab.refuse()


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["--restore", "--finish-rotation"])
def test_some_tasks_need_every_machine(lab: Lab, flags: str) -> None:
    lab.deploy()
    lab.init("rotate")
    lab.apply()
    lab.world.host(3).has_ssh = False
    assert "cannot reach node3" in lab.refuse(flags)
    lab.world.host(3).has_ssh = True
    recovers(lab, flags)
    assert (ADMIN / "next-ca.pem").exists() == (flags == "--restore")


# --------------------------------------------------------------------------------- certificates


@pytest.mark.sampled
@pytest.mark.parametrize("fault", ["reloads", "shows_certificate"])
def test_certificates_that_a_member_is_not_seen_to_load_are_reverted_without_a_restart(
    lab: Lab, fault: str
) -> None:
    lab.deploy(1)
    lab.init("renew")
    setattr(lab.world.host(1), fault, False)
    for overrides in ("", overrides_except()):
        assert lab.fail(f"--timeout 9s {overrides}").events[-1] == "revert none node1"
    setattr(lab.world.host(1), fault, True)
    recovers(lab)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "setting", ["ETCD_CERT_FILE=/etc/own.pem", "ETCD_ADVERTISE_CLIENT_URLS=http://10.0.0.1:2379"]
)
def test_a_member_that_does_not_serve_its_issued_certificate_is_not_expected_to(
    lab: Lab, setting: str
) -> None:
    lab.deploy(1)
    lab.set(setting, "members/node1.env")
    lab.apply("--allow-downtime")
    lab.init("renew")
    lab.world.host(1).reloads = False
    assert lab.apply().events[-1] == "confirm node1"


@pytest.mark.slow
def test_a_rotation_is_finished_only_once_every_machine_trusts_the_new_cas(lab: Lab) -> None:
    lab.deploy()
    lab.init("rotate")
    lab.world.host(3).has_ssh = False
    lab.fail()
    lab.world.host(3).has_ssh = True
    assert "the machines do not match the folder yet" in lab.refuse("--finish-rotation")
    assert "pyetcd apply --finish-rotation" in lab.apply().output
    lab.when("after confirm node2", lambda: setattr(lab.world.host(3), "has_ssh", False))
    lab.fail("--finish-rotation")
    assert "the old CAs cannot be dropped" in lab.refuse("--finish-rotation")
    lab.observer, lab.world.host(3).has_ssh = lambda _: None, True
    assert "pyetcd apply --finish-rotation" in lab.apply().output
    assert "--finish-rotation" not in lab.apply("--finish-rotation").output
    lab.check_converged()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["ca", "peer-ca"])
def test_a_ca_is_replaced_without_a_rotation_only_with_permission(lab: Lab, name: str) -> None:
    lab.deploy()
    pair = KeyPair.new_authority("another CA")
    (ADMIN / f"{name}.pem").write_bytes(pair.certificate_pem)
    (ADMIN / f"{name}-key.pem").write_bytes(pair.key_pem)
    assert "pyetcd init rotate" in lab.refuse()
    recovers(lab, "--allow-downtime")


# ------------------------------------------------------------------------- other administrators


@pytest.mark.slow
def test_an_outdated_copy_of_the_folder_is_refused_until_it_takes_over(lab: Lab) -> None:
    lab.deploy()
    outdated = lab.state()
    lab.set(SETTING)
    lab.apply()
    newer = lab.state()
    lab.load_folder(outdated)
    for flags in ("", "--restore", "--uninstall"):
        assert "cluster/admin is outdated" in lab.refuse(flags)
    lab.set(SETTING)
    assert restarted(recovers(lab, "--take-over")) == []
    lab.check_idle()
    lab.load_folder(newer)
    assert "cluster/admin is outdated" in lab.refuse()


@pytest.mark.slow
@pytest.mark.parametrize("number", [1, 2, 3], ids=["running", "stopped", "former"])
def test_any_one_machine_shows_that_another_copy_is_newer_or_at_work(lab: Lab, number: int) -> None:
    lab.deploy()
    lab.init("remove node3")
    lab.world.host(2).stop()
    lab.wait()
    lab.locks[id(lab.world.host(number))] = "another run"
    assert f"another pyetcd apply is running on 10.0.0.{number}" in lab.refuse()
    lab.locks.clear()
    lab.world.host(number).last_run = "unknown"
    assert f"another copy of it has changed node{number}" in lab.refuse()
    recovers(lab, "--take-over")
    assert "Only a CA rotation" in lab.init("list")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("own", "other"), [(b"node3", b"node33"), (b"CN=", b"CN=x")], ids=["member", "cluster"]
)
def test_a_machine_of_another_member_or_cluster_is_never_changed(
    lab: Lab, own: bytes, other: bytes
) -> None:
    lab.deploy()
    host = lab.world.host(3)
    host.stop()
    lab.wait()
    host.files[ETC + "member"] = host.files[ETC + "member"].replace(own, other)
    for flags in ("", "--restore", "--uninstall"):
        assert "10.0.0.3 has another member" in lab.refuse(flags)
    lab.init("remove node3")
    state = lab.state()
    for flags in ("", "--restore", "--uninstall"):
        lab.load(state)
        assert [event for event in lab.apply(flags).events if "node3" in event] == []


@pytest.mark.slow
def test_two_members_cannot_share_a_machine(lab: Lab) -> None:
    lab.init(members(1, 2))
    lab.world.hosts["10.0.0.2"] = lab.world.host(1)
    assert "10.0.0.2 is another member's machine" in lab.refuse(source("2.5"))
    lab.erase(2)
    recovers(lab, source("2.5"))


@pytest.mark.sampled
@pytest.mark.parametrize("path", [SETTINGS, UNIT_PATH])
def test_another_installation_is_neither_adopted_nor_replaced(lab: Lab, path: str) -> None:
    lab.init(members(1))
    lab.world.host(1).files = {path: b"ETCD_INITIAL_CLUSTER=node1=https://10.0.0.1:2380\n"}
    assert f"10.0.0.1 has another installation of pyetcd ({path})" in lab.refuse(source("2.5"))
    lab.erase(1)
    recovers(lab, source("2.5"))


@pytest.mark.slow
def test_a_running_service_without_its_files_is_not_replaced(lab: Lab) -> None:
    lab.deploy(1)
    lab.world.host(1).files, lab.world.host(1).process.is_active = {}, False
    assert "another installation of pyetcd (a running service)" in lab.refuse()


@pytest.mark.sampled
@pytest.mark.parametrize("file", ["shared.env", "members/node1.env", "../node1/pyetcd.env"])
@pytest.mark.parametrize("moment", ["at the prompt", "after confirm node1"])
def test_an_edit_of_the_folder_during_the_run_is_neither_lost_nor_overlooked(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, file: str, moment: str
) -> None:
    lab.deploy()
    lab.set(SETTING)
    with monkeypatch.context() as patch:
        patch.setattr(command, "_confirm", lambda *_: lab.observer("at the prompt"))
        lab.when(moment, lambda: lab.set("ETCD_MAX_WALS=7", file))
        result = lab.fail()
    assert "was edited while this command was running" in result.output
    assert moment != "at the prompt" or not result.events
    lab.observer = lambda _: None
    recovers(lab)
    assert lab.world.host(1).process.has("ETCD_MAX_WALS=7")


@pytest.mark.slow
def test_a_comment_on_a_machine_moves_to_the_folder(lab: Lab) -> None:
    lab.deploy()
    lab.edit(2, "# Ask Ann before changing this")
    assert "The comments in /etc/pyetcd.env on 10.0.0.2 are kept" in lab.apply().output
    lab.check_converged()


@pytest.mark.slow
def test_an_invalid_member_list_is_reported_with_its_machine(lab: Lab) -> None:
    lab.deploy(1)
    del lab.world.host(1).files[GENERATED]
    lab.edit(1, "ETCD_INITIAL_CLUSTER=nonsense")
    assert "/etc/pyetcd.env on 10.0.0.1: invalid member" in lab.refuse()


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["before claim node2", "before prepare node2"])
def test_an_edit_during_the_run_is_neither_lost_nor_overlooked(lab: Lab, moment: str) -> None:
    lab.deploy()
    lab.set(SETTING)
    lab.when(moment, lambda: lab.edit(2, "ETCD_MAX_WALS=7"))
    assert "edited" in lab.fail().output
    lab.observer = lambda _: None
    recovers(lab)
    assert all(map(lab.world.host(2).process.has, (SETTING, "ETCD_MAX_WALS=7")))
    assert not lab.world.host(1).process.has("ETCD_MAX_WALS=7")


@pytest.mark.slow
def test_a_member_is_restarted_for_an_edit_that_an_interrupted_run_has_adopted(lab: Lab) -> None:
    lab.deploy()
    lab.edit(2, SETTING)
    lab.when("after claim node3", interrupt)
    lab.run("--yes")
    lab.observer = lambda _: None
    assert restarted(recovers(lab)) == ["node2"]


@pytest.mark.slow
def test_a_key_that_is_replaced_on_a_machine_during_the_run_is_reported(lab: Lab) -> None:
    lab.deploy(1)
    lab.init("renew")
    host = lab.world.host(1)
    lab.when("after confirm node1", lambda: host.files.update({ETC + "peer-key.pem": b"another"}))
    assert "node1 does not match the folder" in lab.fail().output


@pytest.mark.slow
def test_an_edited_unit_is_kept_and_a_broken_program_is_rebuilt(lab: Lab) -> None:
    lab.deploy()
    host = lab.world.host(2)
    host.files |= {UNIT_PATH: b"an edited unit"}
    host.program = Program(host.program.release, "")
    result = lab.apply()
    assert f"node2 keeps its edited {UNIT_PATH}" in result.output
    assert (restarted(result.events), host.program.version) == (["node2"], "2.5")
