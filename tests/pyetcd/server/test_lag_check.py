"""A follower that cannot keep up makes its clients fail over, and such a leader hands over."""

import gc
import logging
from collections.abc import Callable

import pytest

from pyetcd.monitoring.quorum import Observed
from pyetcd.monitoring.report import Reporter
from pyetcd.monitoring.tolerance import tolerance_metrics
from pyetcd.monitoring.verdict import Verdict, judge
from pyetcd.protocol.messages.election import LeaderRequest
from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from pyetcd.protocol.v3_errors import NO_LEADER, NOT_SENT, TIMED_OUT
from pyetcd.server.serving import BEHIND, DISK_FULL, HEALTH, NO_PROGRESS, OVERLOADED, READINESS
from pyetcd.v3.services.leader_check import LeaderCheck
from raft import Core
from raft.consensus.leader import Leader
from raft.sim import SECOND
from scripts.sim.member import SimulatedMember
from tests.pyetcd.server.cluster import SimulatedCluster, enqueue, propose, put, queue, read
from tests.pyetcd.v3.services.clients import Client

pytestmark = pytest.mark.slow

Repair = Callable[[], object]


def write_for(cluster: SimulatedCluster, seconds: int) -> None:
    for _ in range(2 * seconds):
        propose(cluster.leader, put("/key"))
        cluster.run(0.5)


def behind(cluster: SimulatedCluster) -> list[SimulatedMember]:
    return [member for member in cluster.running() if member.server.reasons((BEHIND,))]


def congest(
    cluster: SimulatedCluster, members: list[SimulatedMember], seconds: float, growth: float = 2
) -> Repair:
    """Let a queue build up in front of `members`, until it delays each message by `seconds`."""
    network, clock = cluster.network, cluster.world.clock
    began, usual = clock.now, network._draw_delay
    slow = {member.process.server_id for member in members}

    def delay(link: tuple[int, int]) -> int:
        queued = round(min(growth * (clock.now - began), seconds * SECOND))
        return usual(link) + (queued if link[1] in slow else 0)

    network._draw_delay = delay
    return slow.clear


def slow_link(cluster: SimulatedCluster, member: SimulatedMember, _: pytest.MonkeyPatch) -> Repair:
    return congest(cluster, [member], 30)


def hung_disk(cluster: SimulatedCluster, member: SimulatedMember, _: pytest.MonkeyPatch) -> Repair:
    member.process.storage.hangs = True
    for _ in range(6):  # more than it keeps in memory
        propose(cluster.leader, put("/large", "x" * 400_000))
        cluster.run(0.1)
    return lambda: setattr(member.process.storage, "hangs", False)


def slow_apply(_: SimulatedCluster, member: SimulatedMember, patch: pytest.MonkeyPatch) -> Repair:
    may_apply, own = Core.may_apply, member.process.core
    patch.setattr(Core, "may_apply", lambda core: core is not own and may_apply(core))
    return patch.undo


def late_snapshot(
    cluster: SimulatedCluster, member: SimulatedMember, patch: pytest.MonkeyPatch
) -> Repair:
    transfers, begin = [], cluster.network._begin_transfer
    patch.setattr(cluster.network, "_begin_transfer", transfers.append)
    cluster.isolate(member)
    write_for(cluster, 2)
    leader = cluster.leader.process
    leader.later(0, leader.driver.save_snapshot)
    write_for(cluster, 1)
    cluster.heal()
    return lambda: begin(transfers[0])


def verdict_of(cluster: SimulatedCluster, member: SimulatedMember) -> Verdict:
    servers = [running.server for running in cluster.running()]
    reports = {
        running.server.member_id: Reporter(running.server, list, running.metrics).report()
        for running in cluster.running()
    }
    observed = [
        Observed(server.member_id, server.name, server.is_learner, reports[server.member_id])
        for server in servers
    ]
    return judge(reports[member.server.member_id], observed)


@pytest.mark.parametrize("fault", [slow_link, hung_disk, slow_apply, late_snapshot])
def test_clients_fail_over_until_the_member_has_caught_up(fault, monkeypatch, caplog):
    caplog.set_level(logging.INFO, "pyetcd.server.lag_check")
    cluster = SimulatedCluster(
        max_uncommitted_bytes=1 << 20,
        max_inflight_messages=2,
        catch_up_entries=0,
    )
    member, other = cluster.followers
    client = Client(cluster, member)
    repair = fault(cluster, member, monkeypatch)
    write_for(cluster, 1)
    streams = [
        client.open(name, hasleader="true")[0] for name in ("Watch.Watch", "Lease.LeaseKeepAlive")
    ]
    plain_watch, _ = client.open("Watch.Watch")
    write_for(cluster, 14)

    assert behind(cluster) == [member]
    assert [stream.ended for stream in (*streams, plain_watch)] == [NO_LEADER, NO_LEADER, None]
    assert client.ask("KV.Put", PutRequest(b"k"), hasleader="true") == NO_LEADER
    write, get = (
        client.begin("KV.Put", PutRequest(b"k")),
        client.begin("KV.Range", RangeRequest(b"k")),
    )
    v2_write = propose(member, enqueue())
    cluster.run(0.3)
    assert (write.ended, get.ended) == (NOT_SENT, NO_LEADER)
    assert v2_write[0].cause == NO_LEADER[1]
    own, others = verdict_of(cluster, member), verdict_of(cluster, other)
    assert (own.writable, others.writable) == (False, True)
    assert "is far behind" in own.summary
    assert any("cannot keep up" in issue.text for issue in others.issues)
    _, tolerance, _ = tolerance_metrics(member.server)
    assert (member.server.leader, dict(tolerance.rows)[()], own.failure_tolerance) == (0, -1, -1)

    repair()
    write_for(cluster, 9)
    assert client.ask("KV.Range", RangeRequest(b"k"), hasleader="true").kvs == []
    assert queue(member) == []
    assert client.ask("KV.Put", PutRequest(b"k"), hasleader="true").header
    logged = [record.levelname for record in caplog.records if record.name.endswith("lag_check")]
    assert logged == ["WARNING", "INFO"]


def test_election_observer_that_requires_a_leader_is_closed_too(monkeypatch):
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.followers[0])
    observer = client.begin("Election.Observe", LeaderRequest(b"e"), hasleader="true")
    cluster.run(0.1)
    slow_apply(cluster, client.member, monkeypatch)
    write_for(cluster, 14)
    assert observer.ended == NO_LEADER


@pytest.mark.usefixtures("collector_off")
def test_cancelled_observer_no_longer_waits_for_the_loss_of_the_leader():
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.leader)
    call = client.begin("Election.Observe", LeaderRequest(b"e"), hasleader="true")
    cluster.run(0.1)
    checks = [found for found in gc.get_objects() if isinstance(found, LeaderCheck)]
    assert sum(len(check._streams) for check in checks) == 1
    call.cancel()
    assert sum(len(check._streams) for check in checks) == 0


def test_only_a_write_that_was_never_forwarded_fails_at_once_as_retryable(monkeypatch):
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.followers[0])
    slow_apply(cluster, client.member, monkeypatch)
    write_for(cluster, 4)
    write = client.begin("KV.Put", PutRequest(b"k"))
    write_for(cluster, 4)
    unsent = client.begin("KV.Put", PutRequest(b"k"))
    cluster.run(0.3)
    assert (write.ended, unsent.ended) == (None, NOT_SENT)
    write_for(cluster, 4)
    assert write.ended == TIMED_OUT


def test_burst_that_delays_all_followers_by_seconds_rejects_nobody():
    cluster = SimulatedCluster()
    congest(cluster, cluster.followers, 4)
    for _ in range(20):
        write_for(cluster, 1)
        assert not behind(cluster)


def test_follower_is_behind_if_only_its_messages_to_the_leader_are_late():
    cluster = SimulatedCluster()
    member, usual = cluster.followers[0], cluster.network._draw_delay
    slow = member.process.server_id
    cluster.network._draw_delay = lambda link: usual(link) + (30 * SECOND if link[0] == slow else 0)
    write_for(cluster, 8)
    assert behind(cluster) == [member]


def test_time_without_a_leader_does_not_count_as_lag(caplog):
    cluster = SimulatedCluster()
    for member in cluster.running():
        cluster.isolate(member)
    cluster.run(15)
    cluster.heal()
    cluster.run(3)
    assert [member.server.reasons(HEALTH) for member in cluster.running()] == [[]] * 3
    assert "cannot keep up" not in caplog.text


def test_member_does_not_flap_while_its_lag_hovers_around_the_limit(monkeypatch):
    cluster = SimulatedCluster()
    member = cluster.followers[0]
    for stalled_seconds in 8, 5, 5:
        repair = slow_apply(cluster, member, monkeypatch)
        write_for(cluster, stalled_seconds)
        assert behind(cluster) == [member]
        repair()
        write_for(cluster, 1)
        assert behind(cluster) == [member]


def test_leader_that_is_behind_hands_over_until_it_has_caught_up(monkeypatch):
    cluster = SimulatedCluster()
    member = cluster.leader
    repair = slow_apply(cluster, member, monkeypatch)
    write_for(cluster, 5)
    assert cluster.leader is member
    write_for(cluster, 4)
    assert (cluster.leader is member, behind(cluster)) == (False, [member])
    repair()
    write_for(cluster, 8)
    assert not behind(cluster)


def test_leader_that_is_behind_keeps_its_clients_until_another_member_can_take_over(monkeypatch):
    cluster = SimulatedCluster()
    member = cluster.leader
    slow_apply(cluster, member, monkeypatch)
    write_for(cluster, 1)
    for follower in cluster.followers:
        follower.process.storage.hangs = True
    write_for(cluster, 15)
    assert (cluster.leader, behind(cluster)) == (member, [])
    for follower in cluster.followers:
        follower.process.storage.hangs = False
    write_for(cluster, 4)
    assert behind(cluster) == [member]


def test_failed_handover_is_repeated(monkeypatch):
    cluster = SimulatedCluster()
    member = cluster.leader
    slow_apply(cluster, member, monkeypatch)
    with monkeypatch.context() as patch:
        patch.setattr(Leader, "transfer_leadership", lambda *_: None)
        write_for(cluster, 10)
    write_for(cluster, 15)
    assert behind(cluster) == [member]


@pytest.mark.parametrize("servers", [1, 3, 5])
def test_reads_continue_and_the_leader_stays_while_all_disks_hang(servers):
    cluster = SimulatedCluster(servers)
    term = cluster.leader.server.term
    write_for(cluster, 1)
    for hangs in True, False:
        for member in cluster.running():
            member.process.storage.hangs = hangs
        for _ in range(15):
            reads = [read(member) for member in cluster.running()]
            write_for(cluster, 1)
            assert (reads, behind(cluster)) == ([[None]] * servers, [])
        assert cluster.leader.server.reasons((NO_PROGRESS,)) == [NO_PROGRESS] * hangs
    assert cluster.leader.server.term == term


def test_leader_stays_ready_and_names_the_cause_if_all_followers_are_behind(monkeypatch, caplog):
    cluster = SimulatedCluster()
    leader, followers = cluster.leader, cluster.followers
    # The delay grows by half a second per second, so the followers keep hearing the leader.
    repair = congest(cluster, followers, 30, growth=0.5)
    write_for(cluster, 26)
    assert (behind(cluster), leader.server.reasons(HEALTH)) == (followers, [OVERLOADED])
    assert not leader.server.reasons(READINESS)
    assert "all followers are behind; check the leader's uplink and the write load" in caplog.text
    for member in cluster.running():
        issues = verdict_of(cluster, member).issues
        assert f"the uplink of {leader.server.name} is too slow" in issues[0].text
        assert "member_behind" not in [issue.check for issue in issues]
    repair()
    write_for(cluster, 25)
    assert not any(member.server.reasons(HEALTH) for member in cluster.running())


def test_leader_that_inherits_an_overload_stays_for_a_while(monkeypatch):
    cluster = SimulatedCluster()
    monkeypatch.setattr(Core, "may_apply", lambda _: False)
    monkeypatch.setattr(Core, "is_overloaded", True)
    term = cluster.leader.server.term
    write_for(cluster, 1)
    for seconds, handovers in (12, 1), (100, 1), (25, 2):
        cluster.run(seconds)
        assert cluster.leader.server.term == term + handovers


def hand_over(cluster: SimulatedCluster, successor: SimulatedMember) -> None:
    process = cluster.leader.process
    process.later(0, lambda: process.core.transfer_leadership(successor.server.member_id))


def test_member_that_is_elected_while_it_is_behind_resigns_each_time(monkeypatch):
    cluster = SimulatedCluster()
    member, other = cluster.followers
    slow_apply(cluster, member, monkeypatch)
    for successor in other, cluster.leader:
        write_for(cluster, 16)
        hand_over(cluster, member)
        write_for(cluster, 3)
        assert (cluster.leader, behind(cluster)) == (successor, [member])


def test_member_that_has_caught_up_stays_leader(monkeypatch):
    cluster = SimulatedCluster()
    member = cluster.followers[0]
    repair = slow_apply(cluster, member, monkeypatch)
    write_for(cluster, 8)
    repair()
    write_for(cluster, 8)
    hand_over(cluster, member)
    write_for(cluster, 3)
    assert cluster.leader is member


def test_leadership_settles_if_all_members_are_behind(monkeypatch):
    cluster = SimulatedCluster()
    monkeypatch.setattr(Core, "may_apply", lambda _: False)
    write_for(cluster, 15)
    term = cluster.leader.process.core.term
    write_for(cluster, 40)
    assert (cluster.leader.process.core.term, behind(cluster)) == (term, cluster.followers)


def test_member_with_a_full_disk_keeps_its_clients():
    cluster = SimulatedCluster(segment_bytes=4096)
    member = cluster.followers[0]
    cluster.servers[member.process.server_id].disk.is_full = True
    while not member.process.core.disk_full:
        propose(cluster.leader, put("/key", "x" * 1000))
        cluster.run(0.1)
    write_for(cluster, 10)
    assert member.server.reasons(HEALTH) == [DISK_FULL]
