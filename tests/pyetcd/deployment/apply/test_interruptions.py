"""Every routine task can be interrupted at every step, and running it again completes it.

The model checks its invariants after each event of each of these runs.
"""

import shutil
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import NamedTuple

import pytest

from pyetcd.deployment.apply.desired import UNIT_PATH
from pyetcd.deployment.authority import parse_certificates
from tests.pyetcd.deployment.apply.lab import Lab, State, members, source
from tests.pyetcd.deployment.apply.model import (
    ADMIN,
    CRASHING,
    ETC,
    GENERATED,
    Process,
    Program,
    read_client,
)

pytestmark = pytest.mark.slow

SETTING = "ETCD_SNAPSHOT_COUNT=5000"


class Task(NamedTuple):
    flags: str = ""
    # What holds in the end, in addition to the machines matching the folder
    is_done: Callable[[], bool] = lambda: True


def everywhere(lab: Lab, rule: Callable[..., bool]) -> Callable[[], bool]:
    return lambda: all(rule(process) for _, process in lab.world.running())


def deploy(lab: Lab) -> Task:
    lab.init(members(1, 2, 3))
    return Task(source("2.5"))


def change_a_setting(lab: Lab) -> Task:
    lab.deploy()
    lab.set(SETTING)
    return Task("", everywhere(lab, lambda process: process.has(SETTING)))


def upgrade(lab: Lab) -> Task:
    lab.deploy()
    return Task(source("2.6"), everywhere(lab, lambda process: process.program.version == "2.6"))


def roll_back_a_partial_upgrade(lab: Lab) -> Task:
    lab.deploy()
    lab.world.host(2).has_ssh = False
    lab.fail(source("2.6"))
    lab.world.host(2).has_ssh = True
    return Task(source("2.5"), everywhere(lab, lambda process: process.program.version == "2.5"))


def add(lab: Lab) -> Task:
    lab.deploy()
    lab.init("add node4=10.0.0.4")
    return Task("", everywhere(lab, lambda process: process.invocation == "1"))


def remove_the_leader(lab: Lab) -> Task:
    lab.deploy()
    lab.init("remove node1")
    lab.set(SETTING)
    return Task("", lambda: bool(lab.world.host(1).data))


def move(lab: Lab) -> Task:
    lab.deploy()
    lab.edit(2, SETTING)
    lab.init("move node2=10.0.0.4")
    return Task("", lambda: lab.world.host(4).process.has(SETTING))


def change_an_address(lab: Lab) -> Task:
    lab.deploy()
    lab.world.hosts["10.0.0.4"] = lab.world.host(2)
    lab.init("move node2=10.0.0.4")
    return Task("", lambda: not lab.world.host(4).set_aside)


def replace_at_the_same_address(lab: Lab) -> Task:
    lab.deploy()
    lab.erase(2)
    return Task()


def replace_a_dead_machine(lab: Lab) -> Task:
    lab.deploy()
    lab.power_off(2)
    lab.init("move node2=10.0.0.4")
    return Task()


def replace_a_dead_machine_during_an_outage(lab: Lab) -> Task:
    task = replace_a_dead_machine(lab)
    lab.world.host(1).stop()
    lab.wait()
    return task


def renew(lab: Lab) -> Task:
    lab.deploy()
    lab.init("renew")
    return Task("", everywhere(lab, lambda process: process.invocation == "1"))


def revoke(lab: Lab, names: str = "node1 admin") -> Task:
    lab.deploy()
    old = [
        (lab.world.host(1).files[ETC + "peer.pem"], "PEER"),
        (read_client(ADMIN)["client.pem"], "CLIENT"),
    ]
    for name in names.split():
        lab.init(f"revoke {name}")

    def is_done(process: Process) -> bool:
        return process.invocation == "1" and not any(
            process.admits(*credential) for credential in old
        )

    return Task("", everywhere(lab, is_done))


def revoke_everyone(lab: Lab) -> Task:
    return revoke(lab, "node1 node2 node3 admin")


def begin_a_rotation(lab: Lab) -> Task:
    lab.deploy()
    lab.init("client app")
    lab.world.client = read_client(Path("cluster/clients/app"))
    lab.init("rotate")
    return Task("", everywhere(lab, lambda process: process.invocation == "1"))


def finish_a_rotation(lab: Lab) -> Task:
    begin_a_rotation(lab)
    old = parse_certificates(lab.world.host(1).files[ETC + "ca.pem"])
    old += parse_certificates(lab.world.host(1).files[ETC + "peer-ca.pem"])
    lab.apply()
    lab.world.client = read_client(Path("cluster/clients/app"))

    def is_done() -> bool:
        bundles = b"".join((ADMIN / name).read_bytes() for name in ("ca.pem", "peer-ca.pem"))
        return {*old}.isdisjoint(parse_certificates(bundles))

    return Task("--finish-rotation", is_done)


def restore_to_a_point_in_time(lab: Lab) -> Task:
    lab.deploy()
    old = lab.world.host(1).own_data

    def is_done() -> bool:
        return old in lab.world.host(1).set_aside and "--at=@1700000000.0" in lab.restore_arguments

    return Task("--restore --at @1700000000", is_done)


def restore_after_a_total_loss(lab: Lab) -> Task:
    lab.deploy()
    lab.erase(1, 2, 3)
    Path("copy").write_text("a backup")
    return Task("--restore copy")


def uninstall(lab: Lab) -> Task:
    lab.deploy()
    lab.edit(2, SETTING)

    def is_done() -> bool:
        hosts = map(lab.world.host, (1, 2, 3))
        return all(host.data and not (host.status("").digests or host.process) for host in hosts)

    return Task("--uninstall", is_done)


def adopt_a_cluster_of_release_1_4(lab: Lab) -> Task:
    lab.deploy()
    for path in (ADMIN / "program", *ADMIN.parent.glob("node*")):
        shutil.rmtree(path)
    (ADMIN / "state.json").unlink()
    (ADMIN / "ledger.jsonl").unlink()
    lab.edit(2, SETTING)
    lab.edit(3, "ETCD_DATA_DIR=/data")
    for host in map(lab.world.host, (1, 2, 3)):
        host.files = host.files | {UNIT_PATH: b"the old unit"}
        del host.files[GENERATED]
        host.recorded_unit, host.last_run = b"the old unit", ""
        host.data = {host.variables["ETCD_DATA_DIR"]: host.own_data}
        host.program, host.process = Program("", "2.4"), None
        host.start()
    lab.wait()

    def is_done() -> bool:
        hosts = lab.world.hosts
        has_edits = hosts["10.0.0.2"].process.has(SETTING) and [*hosts["10.0.0.3"].data] == [
            "/data"
        ]
        return has_edits and hosts["10.0.0.1"].files[UNIT_PATH] != b"the old unit"

    return Task(source("2.5"), is_done)


TASKS = [
    deploy,
    change_a_setting,
    upgrade,
    add,
    remove_the_leader,
    move,
    replace_at_the_same_address,
    revoke,
    finish_a_rotation,
    restore_to_a_point_in_time,
    uninstall,
    adopt_a_cluster_of_release_1_4,
]
# CI runs these only without an interruption.
VARIANTS = [
    renew,
    revoke_everyone,
    begin_a_rotation,
    restore_after_a_total_loss,
    replace_a_dead_machine,
    roll_back_a_partial_upgrade,
    change_an_address,
    replace_a_dead_machine_during_an_outage,
]


def states_during(lab: Lab, run: Callable[[], object]) -> list[tuple[str, State]]:
    """Return each distinct state in which killing the run could leave the world and the folder."""
    states = [("the start", lab.state())]

    def record(moment: str) -> None:
        if (state := lab.state()) != states[-1][1]:
            states.append((moment, state))

    lab.observer = record
    run()
    lab.observer = lambda _: None
    return states[1:]


def complete(lab: Lab, task: Task) -> None:
    if not lab.apply(task.flags).events:
        lab.wait(1)  # The killed run has not waited for the members to load their files.
    if task.flags != "--uninstall":
        lab.check_converged()
    lab.check_idle("" if "--restore" in task.flags else task.flags)
    assert task.is_done()
    assert "--restore" in task.flags or len(lab.world.clusters) == 1


@pytest.mark.parametrize(
    "prepare", [*TASKS, *(pytest.param(task, marks=pytest.mark.extended) for task in VARIANTS)]
)
def test_a_killed_run_is_completed_by_the_next(lab: Lab, prepare: Callable[[Lab], Task]) -> None:
    task = prepare(lab)
    states = states_during(lab, lambda: lab.apply(task.flags))
    assert len(states) > 3
    for moment, state in states:
        print(f"killed {moment}")  # noqa: T201
        lab.load(state)
        complete(lab, task)


@pytest.mark.parametrize("prepare", VARIANTS)
def test_a_variant_of_a_task_completes(lab: Lab, prepare: Callable[[Lab], Task]) -> None:
    complete(lab, prepare(lab))


@pytest.mark.extended
@pytest.mark.parametrize("prepare", [*TASKS, *VARIANTS])
def test_a_run_that_loses_its_connections_is_completed_by_the_next(
    lab: Lab, prepare: Callable[[Lab], Task]
) -> None:
    task = prepare(lab)
    start = lab.state()
    moments: list[str] = []
    lab.observer = moments.append
    lab.apply(task.flags)
    for index, moment in enumerate(moments):
        print(f"disconnected {moment}")  # noqa: T201
        lab.load(start)
        run_until_disconnected(lab, task.flags, index)
        complete(lab, task)


def run_until_disconnected(lab: Lab, flags: str, index: int) -> None:
    hosts, moments = [host for host in lab.world.hosts.values() if host.has_ssh], count()

    def connect(has_ssh: bool) -> None:
        for host in hosts:
            host.has_ssh = has_ssh

    lab.observer = lambda _: connect(next(moments) < index)
    result = lab.run(f"--yes {flags}")
    assert result.status == 0 or "run this again" in result.output or "--restore" in flags
    lab.observer = lambda _: None
    connect(True)


@pytest.mark.parametrize("size", [1, 3])
def test_a_bad_change_is_reverted_even_if_its_run_is_killed(lab: Lab, size: int) -> None:
    lab.deploy(size)
    lab.set(CRASHING)
    flags = "--allow-downtime" if size == 1 else ""
    for moment, state in states_during(lab, lambda: lab.fail(flags)):
        print(f"killed {moment}")  # noqa: T201
        lab.load(state)
        lab.fail(flags)
        lab.wait()
        assert len(lab.world.quorum()) == size
        assert not any(process.has(CRASHING) for _, process in lab.world.running())
