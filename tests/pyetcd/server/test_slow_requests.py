"""Slow requests are remembered, with what they waited for."""

import gc

import pytest

from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RangeRequest
from pyetcd.server.requests.slow_requests import MAX_PER_SECOND, Cause, SlowRequest
from pyetcd.server.requests.waiters import Waiter
from raft.sim import SECOND
from scripts.sim.member import SimulatedMember
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put
from tests.pyetcd.v3.services.clients import Client

PUT = PutRequest(b"k", b"v")


def latest(member: SimulatedMember) -> list[SlowRequest]:
    return list(member.server.pending.slow.latest)


@pytest.mark.slow
def test_fast_requests_are_not_recorded():
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.leader)
    for _ in range(20):
        client.ask("KV.Put", PUT)
        client.ask("KV.Range", RangeRequest(b"k"))
    assert latest(client.member) == []


def test_write_to_a_slow_disk_waits_for_the_disk(caplog: pytest.LogCaptureFixture):
    cluster = SimulatedCluster(1, slow_us=500_000)
    client = Client(cluster, cluster.leader)
    client.member.process.slow_until = cluster.world.clock.now + SECOND
    client.ask("KV.Put", PUT)
    (slow,) = latest(client.member)
    assert (slow.kind, slow.key, slow.range_end, slow.cause) == ("Put", b"k", b"", Cause.DISK)
    assert slow.client == "127.0.0.1:1"
    assert 0.2 < slow.seconds < 1.1
    assert "apply request took too long: Put k from 127.0.0.1:1 took" in caplog.text


@pytest.mark.usefixtures("collector_off")
def test_slow_request_is_freed_without_the_garbage_collector():
    cluster = SimulatedCluster(1, slow_us=500_000)
    client = Client(cluster, cluster.leader)
    client.member.process.slow_until = cluster.world.clock.now + SECOND
    request = PutRequest(b"k", b"v")
    client.ask("KV.Put", request)
    assert latest(client.member)
    assert not any(isinstance(referrer, Waiter) for referrer in gc.get_referrers(request))


@pytest.mark.parametrize(("limit", "count"), [(0.2, 1), (30, 0)])
def test_only_requests_above_the_threshold_are_recorded(limit: float, count: int):
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.leader)
    client.member.server.pending.slow.slow_seconds = limit
    cluster.isolate(client.member)
    call = client.begin("KV.Put", PUT)
    cluster.run(0.4)
    cluster.heal()
    cluster.run(2)
    assert call.ended == "OK"
    assert len(latest(client.member)) == count


@pytest.mark.slow
def test_requests_to_an_isolated_leader_wait_for_quorum():
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.leader)
    cluster.isolate(client.member)
    read = RangeRequest(b"a", b"b")
    calls = [client.begin("KV.Put", PUT), client.begin("KV.Range", read)]
    cluster.run(0.4)
    cluster.heal()
    cluster.run(2)
    assert all(call.ended == "OK" for call in calls)
    found = {
        record.kind: (record.key, record.range_end, record.cause)
        for record in latest(client.member)
    }
    assert found == {"Put": (b"k", b"", Cause.MAJORITY), "Range": (b"a", b"b", Cause.MAJORITY)}


@pytest.mark.slow
def test_write_during_an_election_waits_for_the_leader():
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.followers[0])
    for member in (cluster.leader, cluster.followers[1]):
        cluster.kill(member)
    cluster.run(1)
    call = client.begin("KV.Put", PUT)
    cluster.run(1)
    cluster.restart()
    cluster.run(3)
    assert call.ended == "OK"
    assert latest(client.member)[0].cause is Cause.LEADER


def test_change_that_is_slow_to_apply_is_reported_on_all_members(monkeypatch: pytest.MonkeyPatch):
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.leader)
    for member in cluster.running():
        times = iter(range(100))
        monkeypatch.setattr(member.applier, "clock", lambda times=times: float(next(times)))
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"a", b"z"))
    cluster.run(1)
    for member in cluster.running():
        slow = latest(member)[0]
        assert (slow.kind, slow.key, slow.range_end) == ("DeleteRange", b"a", b"z")
        assert slow.cause is Cause.ITSELF
        assert slow.seconds >= 1
        assert bool(slow.client) == (member is client.member)


@pytest.mark.slow
def test_one_burst_does_not_evict_all_earlier_requests():
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.leader)
    cluster.isolate(client.member)
    for _ in range(100):
        client.begin("KV.Put", PUT)
    cluster.run(0.5)
    cluster.heal()
    cluster.run(2)
    assert client.member.server.pending.slow.count == 100
    assert len(latest(client.member)) <= 2 * MAX_PER_SECOND
    client = Client(cluster, cluster.leader)
    cluster.isolate(client.member)
    client.begin("KV.Put", PutRequest(b"later"))
    cluster.run(0.5)
    cluster.heal()
    cluster.run(2)
    assert b"later" in [record.key for record in latest(client.member)]


@pytest.mark.sampled
@pytest.mark.every_build
def test_slow_change_of_a_non_utf8_path_does_not_crash_a_member(monkeypatch: pytest.MonkeyPatch):
    cluster = SimulatedCluster()
    for member in cluster.running():
        times = iter(range(100))
        monkeypatch.setattr(member.applier, "clock", lambda times=times: float(next(times)))
    path = b"/\xff".decode(errors="surrogateescape")
    propose(cluster.leader, put(path))
    cluster.run(1)
    assert [latest(member)[0].key for member in cluster.running()] == [b"/\xff"] * 3


def test_shortage_of_cpu_is_named_instead_of_the_disk_or_the_request_itself():
    cluster = SimulatedCluster(1, slow_us=500_000)
    client = Client(cluster, cluster.leader)
    slow = client.member.server.pending.slow
    slow.is_short_of_cpu = lambda: True
    client.member.process.slow_until = cluster.world.clock.now + SECOND
    client.ask("KV.Put", PUT)
    slow.on_slow_apply(PUT, None, 1.0)
    assert [request.cause for request in slow.latest] == [Cause.CPU] * 2
