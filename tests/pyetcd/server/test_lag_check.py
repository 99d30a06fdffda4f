"""A member that cannot keep up acts like one without a leader, so that its clients fail over."""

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
from pyetcd.server.serving import BEHIND, DISK_FULL, DISK_STALLED, HEALTH, NO_PROGRESS
from pyetcd.v3.services.leader_check import LeaderCheck
from raft import Core
from raft.consensus.leader import Leader
from raft.sim import SECOND
from scripts.sim.member import SimulatedMember
from tests.pyetcd.server.cluster import SimulatedCluster, enqueue, propose, put, queue
from tests.pyetcd.v3.services.clients import Client

pytestmark = pytest.mark.slow

Repair = Callable[[], object]


def write_for(cluster: SimulatedCluster, seconds: int) -> None:
    for _ in range(2 * seconds):
        propose(cluster.leader, put("/key"))
        cluster.run(0.5)


def behind(cluster: SimulatedCluster) -> list[SimulatedMember]:
    return [member for member in cluster.running() if member.server.reasons((BEHIND,))]


def congest(cluster: SimulatedCluster, members: list[SimulatedMember], seconds: float) -> Repair:
    """Let a queue build up in front of `members`, until it delays each message by `seconds`."""
    network, clock = cluster.network, cluster.world.clock
    began, usual = clock.now, network._draw_delay
    slow = {member.process.server_id for member in members}

    def delay(link: tuple[int, int]) -> int:
        queued = min(2 * (clock.now - began), round(seconds * SECOND))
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
    reports = {server.member_id: Reporter(server, list, list).report() for server in servers}
    observed = [
        Observed(server.member_id, server.name, server.is_learner, reports[server.member_id])
        for server in servers
    ]
    return judge(reports[member.server.member_id], observed)


@pytest.mark.parametrize("fault", [slow_link, hung_disk, slow_apply, late_snapshot])
def test_clients_fail_over_until_the_member_has_caught_up(fault, monkeypatch, caplog):
    caplog.set_level(logging.INFO, "pyetcd.server.lag_check")
    cluster = SimulatedCluster(
        mixed_versions=False,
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
    write, read = (
        client.begin("KV.Put", PutRequest(b"k")),
        client.begin("KV.Range", RangeRequest(b"k")),
    )
    v2_write = propose(member, enqueue())
    cluster.run(0.3)
    assert (write.ended, read.ended) == (NOT_SENT, NO_LEADER)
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
    write_for(cluster, 10)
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


def test_read_that_waits_behind_forwarded_writes_is_not_taken_for_lag(monkeypatch):
    cluster = SimulatedCluster()
    member = cluster.followers[0]
    monkeypatch.setattr(Leader, "_add_read", lambda *_: None)
    uploads = {cluster.leader.server.member_id: 1_000_000}
    monkeypatch.setattr(member.server.transport, "unconfirmed_bytes", uploads.get)
    write_for(cluster, 10)
    assert member not in behind(cluster)
    uploads[cluster.leader.server.member_id] = 10_000
    write_for(cluster, 8)
    assert member in behind(cluster)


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


def test_leader_keeps_its_clients_if_all_members_are_slow(monkeypatch):
    cluster = SimulatedCluster()
    monkeypatch.setattr(Core, "may_apply", lambda _: False)
    write_for(cluster, 8)
    assert behind(cluster) == cluster.followers
    monkeypatch.undo()
    cluster.kill(cluster.leader)
    cluster.run(3)
    assert behind(cluster) == cluster.followers


def hand_over(cluster: SimulatedCluster, successor: SimulatedMember) -> None:
    process = cluster.leader.process
    process.later(0, lambda: process.core.transfer_leadership(successor.server.member_id))


def test_member_that_is_elected_while_it_is_behind_resigns_each_time(monkeypatch):
    cluster = SimulatedCluster(mixed_versions=False)
    member, other = cluster.followers
    slow_apply(cluster, member, monkeypatch)
    for successor in other, cluster.leader:
        write_for(cluster, 16)
        hand_over(cluster, member)
        write_for(cluster, 3)
        assert (cluster.leader, behind(cluster)) == (successor, [member])


def test_member_that_has_caught_up_stays_leader(monkeypatch):
    cluster = SimulatedCluster(mixed_versions=False)
    member = cluster.followers[0]
    repair = slow_apply(cluster, member, monkeypatch)
    write_for(cluster, 8)
    repair()
    write_for(cluster, 8)
    hand_over(cluster, member)
    write_for(cluster, 3)
    assert cluster.leader is member


def test_leadership_settles_if_all_members_are_behind(monkeypatch):
    cluster = SimulatedCluster(mixed_versions=False)
    monkeypatch.setattr(Core, "may_apply", lambda _: False)
    write_for(cluster, 8)
    cluster.leader.server._lag.is_behind = True  # as if it had been elected in that state
    hand_over(cluster, cluster.followers[0])
    write_for(cluster, 10)
    term = cluster.leader.process.core.term
    write_for(cluster, 25)
    assert (cluster.leader.process.core.term, behind(cluster)) == (term, cluster.followers)


def test_member_that_lacks_committed_entries_is_behind_even_if_the_leader_cannot_commit(
    monkeypatch,
):
    cluster = SimulatedCluster()
    slow_apply(cluster, cluster.followers[0], monkeypatch)
    monkeypatch.setattr(Core, "leader_can_commit", False)
    monkeypatch.setattr(Core, "is_far_behind", True)
    write_for(cluster, 10)
    assert behind(cluster) == cluster.followers[:1]


def test_followers_are_not_blamed_for_a_leader_that_cannot_confirm_reads(monkeypatch):
    cluster = SimulatedCluster(mixed_versions=False)
    for member in cluster.followers:
        member.process.storage.hangs = True
    # This is what a new leader does until it has committed its first entry.
    monkeypatch.setattr(Leader, "_add_read", lambda *_: None)
    write_for(cluster, 9)
    for member in cluster.followers:
        assert member.server.reasons(HEALTH) == [DISK_STALLED, NO_PROGRESS]


def test_member_with_a_full_disk_keeps_its_clients():
    cluster = SimulatedCluster(segment_bytes=4096)
    member = cluster.followers[0]
    cluster.servers[member.process.server_id].disk.is_full = True
    while not member.process.core.disk_full:
        propose(cluster.leader, put("/key", "x" * 1000))
        cluster.run(0.1)
    write_for(cluster, 10)
    assert member.server.reasons(HEALTH) == [DISK_FULL]
