"""Writes wait for space in order, until they fit, time out or lose their client."""

import re
from types import SimpleNamespace

import pytest

from pyetcd.protocol.messages.maintenance import AlarmAction, AlarmRequest, AlarmType
from pyetcd.protocol.messages.rpc import (
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.protocol.v3_errors import TOO_MANY_REQUESTS, UNAVAILABLE
from pyetcd.server.memory import budget
from pyetcd.server.requests.held_writes import HeldWrites
from pyetcd.server.requests.proposals import SWEEP_SECONDS
from pyetcd.v2 import commands as v2
from tests.pyetcd.server.applied import waiter
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put
from tests.pyetcd.v3.services.clients import Client, RecordedCall, flood, set_quota

LONG = "x" * 5000


def test_concurrent_overwrites_wait_for_each_other_in_order():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=40_000)
    limits = client.member.server.budget
    for _ in range(2):
        calls = flood(client, [b"a"] * 10)
        # The transport has charged for the request, so waiting costs nothing more.
        assert (len(limits.waiting) > 0, calls[-1].held_bytes) == (True, 0)
        cluster.run(0.1)
        revisions = [call.messages[0].header.revision for call in calls]
        assert revisions == sorted(revisions)
        assert (limits.in_flight, len(limits.waiting), calls[-1].held_bytes) == (0, 0, 0)


@pytest.mark.slow
def test_write_above_its_members_share_does_not_wait_for_an_idle_moment():
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.leader, quota_bytes=90_000)
    client.member.server.budget.in_flight += 1000
    assert client.ask("KV.Put", PutRequest(b"a", bytes(50_000))).header


def test_comparisons_of_a_waiting_transaction_need_no_space():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=100_000)
    client.ask("KV.Put", PutRequest(b"large", bytes(60_000)))
    unchanged = Compare(target=CompareTarget.VALUE, key=b"large", value=bytes(60_000))
    request = TxnRequest([unchanged], [RequestOp(request_put=PutRequest(b"small"))])
    calls = [client.begin("KV.Txn", request) for _ in range(2)]
    cluster.run(1)
    assert [call.ended for call in calls] == ["OK", "OK"]
    assert client.member.v3_state.alarm_names() == []


def test_v2_writes_also_wait_for_space():
    cluster = SimulatedCluster(1)
    set_quota(cluster.leader, 12_000)
    server, results = cluster.leader.server, []
    for command in [put("/a", LONG)] * 5 + [v2.Delete("/b", False, False)]:
        server.propose(command, results.append, client=RecordedCall(PutRequest, {}))
    assert len(server.budget.waiting) == 3
    cluster.run(0.1)
    assert [isinstance(result, EtcdError) for result in results] == [False] * 2 + [True] + [
        False
    ] * 3


def test_waiting_write_is_refused_if_an_alarm_is_raised_meanwhile():
    """Only the proposing member checks the alarm for a v2 write."""
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=40_000)
    server, results = client.member.server, []
    server.budget.in_flight += 50_000
    server.propose(put("/a"), results.append, client=RecordedCall(PutRequest, {}))
    client.ask("Maintenance.Alarm", AlarmRequest(AlarmAction.ACTIVATE, 1, AlarmType.NOSPACE))
    assert results == []
    server.budget.in_flight -= 50_000
    server.budget.update()
    cluster.run(0.1)
    assert [result.cause for result in results] == [budget.NO_SPACE]


def test_deletions_and_internal_writes_do_not_wait_for_space():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=40_000)
    client.member.server.budget.in_flight += 50_000
    deletion = client.begin("KV.DeleteRange", DeleteRangeRequest(b"a"))
    internal = propose(client.member, put("/a"))
    cluster.run(0.1)
    assert (deletion.ended, len(internal)) == ("OK", 1)


def test_waiting_v2_writes_are_limited_by_the_connection_budget(monkeypatch):
    monkeypatch.setattr(RecordedCall, "budget_bytes", 3 * len(LONG) // 2)
    cluster = SimulatedCluster(1)
    set_quota(cluster.leader, 12_000)
    server, results, call = cluster.leader.server, [], RecordedCall(PutRequest, {})
    for _ in range(4):
        server.propose(put("/a", LONG), results.append, client=call)
    assert (len(server.budget.waiting), call.held_bytes > len(LONG)) == (1, True)
    cluster.run(0.1)
    assert [result.cause for result in results if isinstance(result, EtcdError)] == [
        budget.TOO_MANY_REQUESTS
    ]
    assert call.held_bytes == 0


def test_waiting_write_is_dropped_when_its_client_disconnects():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=40_000)
    flood(client, [b"a"] * 5 + [b"b"])[-1].cancel()
    cluster.run(1)
    assert client.store.key_count == 1


def test_small_write_overtakes_a_large_one_that_keeps_waiting():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=40_000)
    limits = client.member.server.budget
    limits.in_flight += 50_000
    large = client.begin("KV.Put", PutRequest(b"large", bytes(30_000)))
    small = client.begin("KV.Put", PutRequest(b"small"))
    limits.in_flight -= 30_000
    cluster.run(2 * SWEEP_SECONDS)
    assert (large.ended, small.ended) == (None, "OK")
    limits.in_flight -= 20_000
    cluster.run(2 * SWEEP_SECONDS)
    assert large.ended == "OK"


def test_write_of_a_disconnected_client_leaves_a_queue_that_does_not_move():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=40_000)
    limits = client.member.server.budget
    limits.in_flight += 50_000
    flood(client, [b"a", b"b"])[-1].cancel()
    cluster.run(2 * SWEEP_SECONDS)
    assert len(limits.waiting) == 1


def test_waiting_writes_get_a_response_when_the_member_stops():
    cluster = SimulatedCluster(1)
    calls = flood(Client(cluster, cluster.leader, quota_bytes=40_000), [b"a"] * 10)
    cluster.leader.server.stop()
    assert {call.ended for call in calls} == {(UNAVAILABLE, "etcdserver: server stopped")}


def test_waiting_writes_time_out_with_their_cause(caplog):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=40_000)
    limits = client.member.server.budget
    limits.in_flight += 50_000
    (call,) = flood(client, [b"a"])
    cluster.run(client.member.server.config.request_timeout_seconds + 1)
    assert (call.ended, client.store.key_count) == (TOO_MANY_REQUESTS, 0)
    assert limits.refused_writes["writes_in_flight"] == 1
    assert re.search("from 127.0.0.1:1, .+ 50000 bytes of writes in flight", caplog.text)


def test_full_history_paces_writes_and_extends_the_deadline_of_those_that_waited():
    now, started, refused = 0.0, [], []
    state = SimpleNamespace(size=0, history_size=0, pinned_size=0)
    limits = budget.StateBudget(1 << 30, [state], clock=lambda: now)
    state.history_size = limits.history_allowance + 1
    limits.update()
    held = HeldWrites(limits, started.append, lambda write, _: refused.append(write))
    first, second = writes = [waiter(lambda _: None) for _ in range(2)]
    deadline = first.last_sweep
    for write in writes:
        write.reserved = limits.slack // 3
        held.add(write, RecordedCall(PutRequest, {}))
    now += budget.PACING_SECONDS / 2
    held.sweep(deadline - 1)
    assert (started, refused, first.last_sweep) == ([first], [], deadline + 1)
    held.sweep(deadline)
    assert (refused, limits.refused_writes["history"]) == ([second], 1)
