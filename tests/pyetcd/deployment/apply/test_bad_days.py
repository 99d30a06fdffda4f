"""Success means that the cluster is as healthy as before, and one faulty machine blocks nothing."""

from itertools import chain, repeat
from pathlib import Path

import pytest

from tests.pyetcd.deployment.apply.lab import Lab, members, source
from tests.pyetcd.deployment.apply.model import (
    ADMIN,
    BAD_BACKUPS,
    ETC,
    SETTINGS,
    TINY_QUOTA,
    read_client,
)

pytestmark = pytest.mark.slow

SETTING = "ETCD_SNAPSHOT_COUNT=5000"
FULL_DISK = ("claim", "revoke", "prepare", "activate", "uninstall")


def having(lab: Lab, line: str) -> list[str]:
    return [found.variables["ETCD_NAME"] for _, found in lab.world.running() if found.has(line)]


def admitting(lab: Lab, certificate: bytes) -> list[str]:
    processes = [process for _, process in lab.world.running()]
    return [found.variables["ETCD_NAME"] for found in processes if found.admits(certificate)]


def lose_a_laptop(lab: Lab) -> bytes:
    lab.init("client laptop")
    certificate = read_client(Path("cluster/clients/laptop"))["client.pem"]
    lab.init("revoke laptop")
    return certificate


# --------------------------------------------------------------------------------------- health


@pytest.mark.parametrize(("size", "flags"), [(3, ""), (1, "--allow-downtime --take-over")])
@pytest.mark.parametrize(("setting", "limit"), [(TINY_QUOTA, 20), (BAD_BACKUPS, 400)])
def test_a_change_that_harms_the_health_is_reverted(
    lab: Lab, size: int, flags: str, setting: str, limit: int
) -> None:
    lab.deploy(size)
    shared, began = (ADMIN / "shared.env").read_bytes(), lab.now
    lab.set(setting)
    result = lab.fail(flags)
    assert "has made the cluster less healthy" in result.output
    assert f"HEALTHY: {size} members are up." in result.output
    assert sum(event.startswith("activate") for event in result.events) == 1
    assert (having(lab, setting), lab.now - began < limit) == ([], True)
    (ADMIN / "shared.env").write_bytes(shared)
    assert lab.apply().events == []


@pytest.mark.parametrize("answered", range(4))
def test_a_lost_verdict_skips_no_comparison(lab: Lab, answered: int) -> None:
    lab.deploy()
    lab.set(BAD_BACKUPS)
    lab.lost_verdicts = iter([False] * answered + [True])
    lab.fail("--timeout 20s")
    assert having(lab, BAD_BACKUPS) == []


def test_a_lost_first_verdict_does_not_weaken_the_last_comparison(lab: Lab) -> None:
    lab.deploy()
    lab.init("add node4=10.0.0.4")
    lab.set(BAD_BACKUPS, "members/node4.env")
    lab.lost_verdicts = iter([True])
    assert "new problems:" in lab.fail("--timeout 20s").output


@pytest.mark.parametrize("answered", [0, 1])
@pytest.mark.parametrize("command", ["renew", "add node4=10.0.0.4", "move node3=10.0.0.4"])
def test_no_member_is_changed_without_a_verdict(lab: Lab, command: str, answered: int) -> None:
    lab.deploy()
    lab.init(command)
    lab.lost_verdicts = chain([False] * answered, repeat(True))
    result = lab.fail("--allow-downtime")
    assert "pass --ignore-health" in result.output
    assert {event.split()[0] for event in result.events} <= {"claim", "record", "revoke", "prepare"}
    lab.apply("--allow-downtime --ignore-health")
    lab.check_converged()


def test_a_new_cluster_without_a_verdict_is_no_success(lab: Lab) -> None:
    lab.lost_verdicts = repeat(True)
    lab.init(members(1))
    assert "new problems:\n  No member reports the health" in lab.fail(source("2.5")).output


def test_a_harmful_change_is_reverted_after_an_interruption(lab: Lab) -> None:
    def interrupt(moment: str) -> None:
        if moment == "after activate restart node2":
            raise KeyboardInterrupt

    lab.deploy()
    lab.set(TINY_QUOTA)
    lab.observer = interrupt
    assert lab.run("--yes").status == 130
    lab.observer = lambda _: None
    lab.wait()
    lab.fail()
    assert having(lab, TINY_QUOTA) == []


def test_an_accepted_problem_hinders_no_later_change(lab: Lab) -> None:
    lab.deploy()
    lab.set(BAD_BACKUPS)
    output = lab.apply("--ignore-health").output
    assert output.endswith("  node3 has saved no backup.\n")
    lab.set(SETTING)
    assert "WARNING: 3 members are up." in lab.apply().output


def test_a_problem_of_a_new_member_fails_the_run_but_keeps_the_member(lab: Lab) -> None:
    lab.deploy()
    lab.init("add node4=10.0.0.4")
    lab.set(BAD_BACKUPS, "members/node4.env")
    output = lab.fail("--timeout 20s --allow-downtime --take-over").output
    assert "new problems:\n  node4 has saved no backup." in output
    lab.check_converged()


def test_a_restore_that_rejects_writes_is_no_success(lab: Lab) -> None:
    lab.deploy(1)
    lab.set(TINY_QUOTA)
    assert "new problems:\n  The data uses 130%" in lab.fail("--restore").output


# ------------------------------------------------------------------------------ faulty machines


@pytest.mark.parametrize("step", ["status", "claim", "prepare", "activate", "confirm"])
def test_the_other_machines_are_changed_whichever_step_fails(lab: Lab, step: str) -> None:
    lab.deploy()
    lab.set(SETTING)
    lab.world.host(2).failing_steps = (step,)
    output = lab.fail().output
    assert "pyetcd: cannot change node2 (10.0.0.2), so the folder was applied only" in output
    assert output.count("Plan:") == 1
    assert {"node1", "node3"} <= {*having(lab, SETTING)}
    lab.world.host(2).failing_steps = ()
    lab.apply()
    lab.check_converged()


def test_no_other_member_is_stopped_while_a_failed_restart_may_still_run(lab: Lab) -> None:
    lab.deploy()
    lab.set(SETTING)
    lab.world.host(2).failing_steps = ("activate", "revert")
    assert "could not be reverted" in lab.fail().output
    assert having(lab, SETTING) == []


@pytest.mark.parametrize("numbers", [(3,), (2, 3)])
def test_a_full_disk_keeps_a_revocation_only_from_its_own_member(
    lab: Lab, numbers: tuple[int, ...]
) -> None:
    lab.deploy()
    lost = lose_a_laptop(lab)
    for number in numbers:
        lab.world.host(number).failing_steps = FULL_DISK
    output = lab.fail().output
    assert admitting(lab, lost) == [f"node{number}" for number in numbers]
    assert "node3 (10.0.0.3) still accepts revoked certificates of laptop." in output
    assert output.count("still accepts") == len(numbers)


def test_both_lists_reach_the_machines_after_one_that_cannot_store_them(lab: Lab) -> None:
    lab.deploy()
    lab.init("add node4=10.0.0.4")
    lab.init("remove node4")
    lab.world.host(1).failing_steps = ("revoke",)
    result = lab.fail()
    assert "cannot change node1" in result.output
    revoked = [event for event in result.events if event.startswith("revoke")]
    assert revoked == ["revoke node1", "revoke node2", "revoke node3"]
    assert lab.arguments["revoke node3"][::2] == ("crl.pem", "peer-crl.pem")


@pytest.mark.parametrize(
    "fault", ["systemd hangs", "/var is full", "member keeps crashing", "settings are damaged"]
)
def test_a_faulty_machine_gets_a_revocation_if_it_can_store_it(lab: Lab, fault: str) -> None:
    lab.deploy()
    lost, host, began = lose_a_laptop(lab), lab.world.host(2), lab.now
    host.has_systemd = fault != "systemd hangs"
    host.failing_steps = ("prepare",) if fault == "/var is full" else ()
    if fault == "settings are damaged":
        host.files = host.files | {SETTINGS: host.files[SETTINGS] + b"\0\0"}
    if fault == "member keeps crashing":
        host.keeps_crashing, host.process = True, None
    output = lab.fail().output
    assert "cannot change node2" in output
    assert (admitting(lab, lost), "accept" in output, lab.now - began < 60) == ([], False, True)
    assert host.files[ETC + "crl.pem"] == (ADMIN / "crl.pem").read_bytes()


@pytest.mark.parametrize("obstacle", ["quorum", "program", "health"])
def test_a_revocation_does_not_depend_on_the_rest_of_the_plan(lab: Lab, obstacle: str) -> None:
    lab.deploy()
    lost = lose_a_laptop(lab)
    lab.set(TINY_QUOTA)
    if obstacle == "quorum":
        lab.power_off(3)
        assert "Only the revocation lists of node1" in lab.refuse("--dry-run")
    events = lab.fail(source("strict" if obstacle == "program" else "2.5")).events
    assert events.index("claim node1") < events.index("revoke node1")
    assert (admitting(lab, lost), having(lab, TINY_QUOTA)) == ([], [])


def test_a_member_that_stays_down_blocks_only_what_the_quorum_forbids(lab: Lab) -> None:
    lab.deploy(5)
    host = lab.world.host(2)
    host.keeps_crashing, host.process = True, None
    lab.set(SETTING)
    assert "node2 does not come up with or without the change" in lab.fail().output
    assert len(having(lab, SETTING)) == 4


def test_a_program_that_no_machine_can_build_changes_nothing(lab: Lab) -> None:
    lab.deploy()
    result = lab.fail(source("unbuildable"))
    assert "so the folder was not applied" in result.output
    assert not any(event.startswith("activate") for event in result.events)


@pytest.mark.parametrize("faulty", [(2,), (2, 3)])
def test_no_member_is_removed_while_those_that_remain_cannot_be_changed(
    lab: Lab, faulty: tuple[int, ...]
) -> None:
    lab.deploy()
    lab.init("remove node1")
    for number in faulty:
        lab.world.host(number).failing_steps = FULL_DISK
    assert "cannot change node2" in lab.fail().output
    assert len(lab.world.quorum()) == 3
    for number in faulty:
        lab.world.host(number).failing_steps = ()
    lab.apply()
    assert len(lab.world.quorum()) == 2


def test_a_member_moves_off_a_full_disk(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(2).failing_steps = FULL_DISK
    lab.init("move node2=10.0.0.4")
    assert "cannot change node2 (10.0.0.2)" in lab.fail().output
    assert (lab.world.is_ready(lab.world.host(4)), lab.world.host(2).process) == (True, None)
    lab.world.host(2).failing_steps = ()
    lab.apply()
    lab.check_converged()


@pytest.mark.parametrize("flags", ["--restore", "--finish-rotation"])
@pytest.mark.parametrize("step", ["status", "claim"])
def test_tasks_that_need_every_machine_stop_at_a_faulty_one(
    lab: Lab, flags: str, step: str
) -> None:
    lab.deploy()
    lab.init("rotate")
    lab.apply()
    lab.world.host(3).failing_steps = (step,)
    output = lab.refuse(flags) if step == "status" else lab.fail(flags).output
    assert "cannot change node3" in output
    assert ((ADMIN / "next-ca.pem").exists(), len(lab.world.quorum())) == (True, 3)


def test_an_uninstall_goes_on_after_a_faulty_machine(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(1).failing_steps = FULL_DISK
    assert "cannot change node1 (10.0.0.1)" in lab.fail("--uninstall").output
    assert len(lab.world.running()) == 1


# -------------------------------------------------------------------------------- the network


@pytest.mark.parametrize("is_new", [True, False])
def test_nothing_is_installed_until_the_members_can_reach_each_other(
    lab: Lab, is_new: bool
) -> None:
    if is_new:
        lab.init(members(1, 2, 4))
    else:
        lab.deploy()
        lab.init("add node4=10.0.0.4")
    lab.world.blocked["10.0.0.4"] = "No route to host"
    output = lab.refuse(source("2.5"), unless="--ignore-health")
    assert "node1 cannot reach node4 at 10.0.0.4:2380: No route" in output
    lab.world.blocked.clear()
    lab.apply(source("2.5"))


def test_a_running_member_that_refuses_connections_is_behind_a_firewall(lab: Lab) -> None:
    lab.deploy()
    lab.world.blocked["10.0.0.1"] = "Connection refused"
    lab.init("renew")
    lab.apply()
    lab.init("add node4=10.0.0.4")
    assert "node4 cannot reach node1" in lab.refuse(unless="--ignore-health")
    # A member that only changes its address is already installed.
    lab.deploy()
    lab.world.hosts["10.0.0.4"], lab.world.blocked["10.0.0.4"] = lab.world.host(2), "No route"
    lab.init("move node2=10.0.0.4")
    assert "node1 cannot reach node2" in lab.fail().output


def test_a_change_of_the_membership_restarts_no_other_member(lab: Lab) -> None:
    lab.deploy()
    for change in ("add node4=10.0.0.4", "move node4=10.0.0.5", "remove node4"):
        lab.init(change)
        lab.apply()
        lab.check_converged()
    assert [lab.world.host(number).starts for number in (1, 2, 3)] == [1, 1, 1]


def test_only_the_surveys_wait_for_a_machine_that_is_off(lab: Lab) -> None:
    lab.deploy()
    lab.power_off(3)
    lab.init("move node3=10.0.0.4")
    lab.failed_probes.clear()
    lab.apply()
    lab.check_converged()
    # Once before the move, and once after it
    assert sum("//10.0.0.3:" in url for url in lab.failed_probes) == 2


def test_a_member_counts_again_as_soon_as_it_responds_without_ssh(lab: Lab) -> None:
    lab.deploy()
    lab.set(SETTING)
    lab.power_off(3)
    lab.fail()
    assert having(lab, SETTING) == []
    lab.power_on(3)
    lab.world.host(3).has_ssh = False
    lab.fail()
    assert having(lab, SETTING) == ["node1", "node2"]


def test_old_members_start_again_if_the_restore_runs_out_of_space(lab: Lab, monkeypatch) -> None:
    def fill() -> None:
        target = "tests.pyetcd.deployment.apply.lab._read_source"
        monkeypatch.setattr(target, lambda serve, _: serve(b'["", 15000000]'))

    lab.deploy(1)
    lab.when("after stop node1", fill)
    result = lab.fail("--restore")
    assert "lacks at least 15 MB in /var/lib for the restore" in result.output
    assert result.events[-1] == "start node1"
