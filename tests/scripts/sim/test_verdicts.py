"""The health verdict is true under lasting faults, and the simulation notices if it is not."""

from functools import partial
from typing import Any

import pytest

from pyetcd.monitoring import quorum
from pyetcd.monitoring.report import WORKING, Report
from pyetcd.monitoring.verdict import Verdict, judge
from raft.consensus import core
from raft.consensus.follower import Follower
from raft.sim import SECOND, Options, Simulation, Unsafe
from scripts.sim import Load, verdicts
from scripts.sim.application import Etcd
from scripts.sim.verdicts import FAULTS, VerdictCheck

pytestmark = pytest.mark.skipif(
    not core.__file__.endswith(".py"), reason="the simulation replaces parts of compiled classes"
)


def check(*faults: str, loses: int = 0, slow_us: int = 220_000, **options: int) -> None:
    """Check a fault for each member, with the leader first, and then the loss of one of them."""
    usual = Options(1, len(faults), snapshot_entries=0, clients=0, segment_bytes=4096, **options)
    simulation = Simulation(usual, None, partial(Etcd, Load(watchers=0)))
    world, cluster, etcd = simulation.world, simulation.cluster, simulation.application
    cluster.heal()
    etcd.start(cluster)
    world.clock.run_until(3 * SECOND)
    members = sorted(cluster.servers, key=lambda server_id: server_id != cluster.leader().server_id)
    victims = {member: fault for member, fault in zip(members, faults, strict=True) if fault}
    VerdictCheck(etcd.world, etcd.members, cluster, slow_us).run(victims, members[loses])


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
def test_verdict_is_accurate_under_each_fault(fault: str) -> None:
    check(fault, "", "", loses=1)
    check("", "", fault)
    check("", fault, fault)
    check("hung disk", fault, "")


@pytest.mark.slow
@pytest.mark.parametrize(
    "faults",
    [
        ("cut from one", "slow disk", ""),
        ("cut from one", "", "full disk", ""),
        ("", "", "cut from one", "cut from one"),
        ("", "cut from one", "", "", "hung disk"),
        ("hung disk", "", "", "", "cut from one"),
    ],
)
def test_verdict_is_accurate_if_some_members_cannot_reach_the_leader(faults) -> None:
    check(*faults, loses=2)


def test_leader_with_a_hung_disk_commits_for_followers_that_cannot_reach_each_other() -> None:
    leader = Report(1, term=1, leader=1, writes=WORKING, responsive=[1, 2, 3], stalled=[1])
    followers = [
        Report(member_id, term=1, leader=1, responsive=[1, member_id]) for member_id in (2, 3)
    ]
    members = [quorum.Observed(report.id, "m", report=report) for report in (leader, *followers)]
    assert quorum.assess(leader, members).tolerance == 0


@pytest.mark.slow
def test_tolerance_holds_with_disks_that_are_slower_than_the_election_timeout() -> None:
    check("", "slow disk", "slow disk", slow_us=1_400_000)


@pytest.mark.slow
@pytest.mark.parametrize("window", [1, 2, 3])
def test_verdict_is_accurate_on_a_hung_follower_with_a_full_window(window) -> None:
    check("", "hung disk", "", max_inflight_messages=window)


@pytest.mark.slow
def test_check_finds_a_hung_follower_that_gets_no_more_entries(monkeypatch) -> None:
    monkeypatch.setattr(Follower, "report_received", lambda _: None)
    with pytest.raises(Unsafe, match="a write contradicts"):
        check("", "hung disk", "", max_inflight_messages=1)


@pytest.mark.slow
def test_check_finds_a_verdict_that_overlooks_idle_disks(monkeypatch) -> None:
    monkeypatch.setattr(core.Core, "probe_disks", lambda *_, **__: None)
    with pytest.raises(Unsafe, match="a write contradicts"):
        check("", "hung disk", "hung disk")


@pytest.mark.slow
def test_check_finds_a_tolerance_that_is_too_high(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quorum, "failure_tolerance", lambda *_: 1)
    with pytest.raises(Unsafe, match="writes stop without"):
        check("", "", "hung disk")


@pytest.mark.slow
def test_check_finds_a_verdict_that_is_stale_after_the_members_have_caught_up(monkeypatch) -> None:
    shown: list[Verdict] = []

    def judge_slowly(*arguments: Any) -> Verdict:
        """Repeat the first verdict for 15 seconds, as three members are asked twice a second."""
        shown.append(judge(*arguments))
        return shown[0] if len(shown) <= 3 * 2 * 15 else shown[-1]

    monkeypatch.setattr(verdicts, "judge", judge_slowly)
    with pytest.raises(Unsafe, match="all members have caught up, but"):
        check("", "", "killed")


@pytest.mark.slow
def test_check_finds_a_verdict_that_is_corrected_only_after_a_write(monkeypatch) -> None:
    asked: list[Report] = []

    def judge_late(own: Report, members: Any) -> Verdict:
        asked.append(own)
        verdict = judge(own, members)
        return verdict if len(asked) > 1 else verdict._replace(writable=not verdict.writable)

    monkeypatch.setattr(verdicts, "judge", judge_late)
    with pytest.raises(Unsafe, match="a write contradicts"):
        check("", "", "killed")
