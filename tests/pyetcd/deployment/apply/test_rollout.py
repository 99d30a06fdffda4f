"""When a rollout reverts a member, and when it goes on to the next one."""

from dataclasses import replace
from itertools import product

import pytest

from tests.pyetcd.deployment.apply.lab import Lab
from tests.pyetcd.deployment.apply.model import ALARMING, CRASHING, ETC, HANGING, TINY_QUOTA

SETTING = "ETCD_SNAPSHOT_COUNT=5000"
PAIRS = [*product((False, True), repeat=2)]


def stop(lab: Lab, *numbers: int) -> None:
    for number in numbers:
        lab.world.host(number).stop()
    lab.wait()


@pytest.mark.sampled
@pytest.mark.parametrize("setting", [CRASHING, TINY_QUOTA, ALARMING])
@pytest.mark.parametrize(("was_up", "returns"), PAIRS)
def test_a_failed_change_reaches_other_members_only_if_this_one_never_ran(
    lab: Lab, setting: str, was_up: bool, returns: bool
) -> None:
    lab.deploy(5)
    stop(lab, *([] if was_up else [2]))
    lab.set(SETTING)
    lab.set(setting, "members/node2.env")
    host = lab.world.host(2)
    lab.when("before revert restart node2", lambda: setattr(host, "keeps_crashing", not returns))
    result = lab.fail("--timeout 9s")
    assert ("is up again" if returns else "is still down") in result.output
    never_ran = setting == CRASHING and not was_up and not returns
    assert ("activate restart node3" in result.events) == never_ran


@pytest.mark.slow
@pytest.mark.parametrize("was_up", [False, True])
def test_a_member_that_recovers_without_its_new_certificates_stops_the_run(
    lab: Lab, was_up: bool
) -> None:
    def recover() -> None:
        host.is_visible = True
        if was_up:
            host.process.connected_seconds = 0

    lab.deploy()
    lab.init("renew")
    host = lab.world.host(2)
    host.is_visible, host.reloads = was_up, False
    lab.when("after revert none node2", recover)
    assert "up again. Any later steps were skipped" in lab.fail("--timeout 9s").output


@pytest.mark.slow
def test_a_member_that_moves_back_is_awaited_on_its_old_machine(lab: Lab) -> None:
    lab.deploy()
    lab.init("move node2=10.0.0.4")
    lab.set(CRASHING, "members/node2.env")
    lab.when("after start node2", lambda: setattr(lab.world.host(2).process, "age", -20))
    assert "the member is up again" in lab.fail().output


@pytest.mark.slow
def test_a_member_with_two_old_addresses_is_stopped_and_started_at_both(lab: Lab) -> None:
    lab.deploy()
    for number in (5, 4):
        lab.init(f"move node2=10.0.0.{number}")
    old, members = lab.world.host(2), lab.world.members
    lab.world.host(5).files = {ETC + "member": old.files[ETC + "member"]}
    urls = ("https://10.0.0.2:2380", "https://10.0.0.5:2380")
    members[old.own_data.member_id] = replace(lab.world.member_of(old), peer_urls=urls)
    lab.set(CRASHING, "members/node2.env")
    events = lab.fail().events
    assert (events.count("stop node2"), events.count("start node2")) == (2, 2)


@pytest.mark.slow
def test_a_stopped_member_is_started_although_the_quorum_has_just_been_lost(lab: Lab) -> None:
    lab.deploy()
    stop(lab, 3)
    lab.when("after prepare node3", lambda: stop(lab, 2))
    assert "confirm node3" in lab.run("--yes --ignore-health").events


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_running", "flags"), [(False, ""), (True, ""), (True, "--allow-downtime")]
)
def test_a_regained_quorum_holds_back_only_a_restart(
    lab: Lab, is_running: bool, flags: str
) -> None:
    lab.deploy(5)
    stop(lab, 1, 2, 3, 4, *([] if is_running else [5]))
    lab.set(SETTING)
    lab.set(HANGING, "members/node2.env")
    lab.when("after activate restart node4", lab.wait)
    result = lab.fail(f"--timeout 9s {flags}")
    assert "node2 has not come up" in result.output
    assert ("activate restart node5" in result.events) == (not is_running or bool(flags))


@pytest.mark.slow
def test_a_member_without_ssh_counts_towards_a_regained_quorum(lab: Lab) -> None:
    lab.deploy()
    stop(lab, 2)
    lab.power_off(3)
    lab.set(SETTING)
    lab.when("after prepare node2", lab.world.host(3).start)
    lab.when("after activate restart node2", lab.wait)
    assert "confirm node1" in lab.fail().events


@pytest.mark.slow
def test_a_joint_start_does_not_revert_a_member_that_it_has_confirmed(lab: Lab) -> None:
    lab.deploy()
    stop(lab, 2, 3)
    lab.set(SETTING)
    lab.when("after activate restart node3", lab.wait)
    lab.when("after activate restart node1", lambda: stop(lab, 2))
    assert "revert restart node2" not in lab.fail("--timeout 9s").events


@pytest.mark.sampled
@pytest.mark.parametrize(("is_unconfirmed", "is_active"), PAIRS)
def test_a_joint_start_reverts_a_running_member_only_if_an_interrupted_run_has_just_started_it(
    lab: Lab, is_unconfirmed: bool, is_active: bool
) -> None:
    lab.deploy()
    stop(lab, 2)
    lab.power_off(3)
    host = lab.world.host(1)
    host.previous = (host.files, host.program) if is_unconfirmed else None
    host.process.is_active, host.failing_steps = is_active, ("revert",)
    lab.when("after activate none node1", host.stop)
    output = lab.fail("--timeout 9s").output
    assert ("node1 could not be reverted" in output) == (is_unconfirmed and not is_active)


@pytest.mark.sampled
@pytest.mark.parametrize("number", [1, 2, 3])
def test_no_member_is_changed_unless_each_can_use_a_new_backup_location(
    lab: Lab, number: int
) -> None:
    lab.deploy()
    lab.set(SETTING)
    lab.set("ETCD_BACKUP_DIR=/mnt/new", f"members/node{number}.env")
    lab.world.host(number).reaches_backups = False
    assert {event.split()[0] for event in lab.fail().events} == {"claim", "prepare", "try_backups"}


@pytest.mark.slow
def test_the_cluster_is_looked_for_on_every_former_machine(lab: Lab) -> None:
    lab.deploy(5)
    for name in ("node4", "node5"):
        lab.init(f"remove {name}")
    stop(lab, 4, 5)
    lab.failed_probes.clear()
    lab.apply("--dry-run")
    assert {*lab.failed_probes} == {"https://10.0.0.4:2379", "https://10.0.0.5:2379"}
