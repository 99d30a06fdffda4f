"""A member is stopped only while the quorum can do without it, and every member is awaited."""

from contextlib import nullcontext
from itertools import islice, product
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pyetcd.client.v3.admin import Member
from pyetcd.deployment import InitError
from pyetcd.deployment.apply.cluster import FailedProbe, Probe, View
from pyetcd.deployment.apply.health import UNKNOWN, Health, Issue
from pyetcd.deployment.apply.monitor import Monitor
from pyetcd.deployment.machines import Machine

MACHINES = [Machine(name, f"{name}.test") for name in "abcde"]


class ScriptedMonitor(Monitor):
    """Sees each view once. Without a `tolerance`, no member reports the cluster's health."""

    def __init__(self, views: list[View], tolerance: int | None = None) -> None:
        health = None if tolerance is None else Health("", "", tolerance)
        super().__init__(SimpleNamespace(health=lambda _: health), 1, print)
        self.views = lambda _seconds, _awaited: iter(views)


def view_of(states: tuple[str, ...]) -> View:
    members = {
        Member(number + 1, MACHINES[number].name, (), (), state == "learner"): state
        for number, state in enumerate(states)
    }
    probes = (
        Probe("", member.id, 1, 1, state == "ready", tuple(members))
        for member, state in members.items()
    )
    return View(tuple(probes))


@pytest.mark.sampled
@pytest.mark.parametrize("size", range(1, 6))
@pytest.mark.parametrize("tolerance", [None, 0, 1])
def test_a_member_is_spare_only_if_both_the_count_and_the_health_say_so(size, tolerance) -> None:
    for states in product(("ready", "behind", "learner"), repeat=size):
        *others, own = states
        keeps_quorum = own == "learner" or others.count("ready") > others.count("behind") + 1
        is_spare = "ready" in states and keeps_quorum and (own != "ready" or tolerance == 1)
        behind = [MACHINES[number].name for number, state in enumerate(states) if state == "behind"]
        advice = ", ".join(behind) if behind and "ready" in states else "the other members"
        monitor = ScriptedMonitor([View(), view_of(states)], tolerance)
        with nullcontext() if is_spare else pytest.raises(InitError, match=f"repair {advice}, and"):
            monitor.require_spare(MACHINES[size - 1])


def test_a_wait_fails_with_the_first_member_that_has_never_come_up() -> None:
    for moments in product(product(("ready", "behind"), repeat=3), repeat=2):
        monitor, machines = ScriptedMonitor([*map(view_of, moments)]), MACHINES[:3]
        failure = monitor.wait(
            machines, lambda machine, view: view.is_ready(view.member(machine)), {}
        )
        late = [
            machine
            for machine, *seen in zip(machines, *moments, strict=True)
            if "ready" not in seen
        ]
        assert ([failure.machine] if failure else []) == late[:1]


def test_the_leader_decides_who_the_members_are() -> None:
    leader, *_ = view_of(("ready",) * 4).probes
    _, *outdated = view_of(("ready",) * 3).probes
    for position in range(3):
        assert View((*outdated[:position], leader, *outdated[position:])).members == leader.members


def test_a_wait_for_health_ends_early_only_if_all_is_well_or_writes_have_stopped() -> None:
    backup, alarm = Issue("warning", "backup", ""), Issue("critical", "alarm", "")
    for moments in product([[UNKNOWN], [], [backup], [backup, alarm]], repeat=3):
        monitor = ScriptedMonitor([View()] * 3)
        verdicts = [None if UNKNOWN in issues else Health("", "", 1, issues) for issues in moments]
        monitor.cluster.health = Mock(side_effect=verdicts)
        final = [issues for issues in moments if not issues or alarm in issues]
        assert monitor.await_health(lambda health: health.issues) == [*final, moments[-1]][0]


def test_long_wait_gives_each_reason_once(monkeypatch) -> None:
    monkeypatch.setattr("pyetcd.deployment.apply.monitor._PROGRESS_SECONDS", 0)
    monkeypatch.setattr("pyetcd.deployment.apply.monitor._POLL_SECONDS", 0)
    down = Health("warning", "", 0, (Issue("warning", "member_down", "Why.", "c", "Remedy."),))
    view, said = View(errors=(FailedProbe("https://c", "timed\nout"),)), []
    cluster = SimpleNamespace(view=lambda: view, health=Mock(side_effect=[None, down, down]))
    list(islice(Monitor(cluster, 60, said.append).views(60, "c"), 4))
    waiting = "  still waiting for c"
    assert said == [waiting, "    https://c: timed out", waiting, "    Why. Remedy.", waiting]
