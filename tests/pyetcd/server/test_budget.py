"""Everything that clients can create counts towards the quota."""

import math
import re
from functools import partial
from types import SimpleNamespace

import msgpack
import pytest

from pyetcd.base.scheduler import finish
from pyetcd.base.system.throttled_log import INTERVAL_SECONDS
from pyetcd.protocol.messages.auth_service import (
    AuthRoleAddRequest,
    AuthRoleDeleteRequest,
    AuthUserAddRequest,
)
from pyetcd.protocol.messages.history import RevertRequest
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.maintenance import AlarmAction, AlarmRequest, AlarmType, StatusRequest
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from pyetcd.protocol.v3_errors import NO_SPACE, REQUEST_TOO_LARGE, TOO_MANY_OPERATIONS
from pyetcd.server import apply, tables
from pyetcd.server.chunks import join, split
from pyetcd.server.commands import DECLARED
from pyetcd.server.memory import budget
from pyetcd.v2 import commands as v2
from pyetcd.v2.state import V2State
from pyetcd.v3.machine import commands as v3
from pyetcd.v3.machine import state as v3_state
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.services import maintenance
from pyetcd.v3.services.quota import CHECK_SECONDS
from scripts.sim import Load
from tests.pyetcd.server.applied import captured
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put
from tests.pyetcd.v2.api import direct
from tests.pyetcd.v3.services.clients import Client, RecordedCall, flood, set_quota

LONG = "x" * 5000
# Commands that prepare, one that adds at least the length of LONG, and one that removes it again
GROWTH = {
    "v3 key": ([], PutRequest(b"a", LONG.encode()), DeleteRangeRequest(b"a")),
    "v3 user": ([], v3.AddUser(LONG, None), v3.DeleteUser(LONG)),
    "v3 role": ([], v3.AddRole(LONG), v3.DeleteRole(LONG)),
    "v3 role of a user": (
        [v3.AddUser("u", None), v3.AddRole(LONG)],
        v3.GrantRole("u", LONG),
        v3.RevokeRole("u", LONG),
    ),
    "v3 permission": (
        [v3.AddRole("r")],
        v3.GrantPermission("r", LONG.encode(), b"", 0),
        v3.RevokePermission("r", LONG.encode(), b""),
    ),
    "v2 key": ([], put("/a", LONG), v2.Delete("/a", False, False)),
    "v2 directory": ([], put("/a/b/c", LONG), v2.Delete("/a", True, True)),
    "v2 user": ([], v2.CreateUser("u", "hash", (LONG,), False), v2.DeleteUser("u")),
    "v2 permission": (
        [v2.CreateRole("r", ((), ()), None, None)],
        v2.UpdateRole("r", (LONG,), (), (), ()),
        v2.UpdateRole("r", (), (), (LONG,), ()),
    ),
}


@pytest.mark.parametrize("name", GROWTH)
def test_size_follows_the_state_and_survives_a_snapshot(name):
    preparations, adding, removing = GROWTH[name]
    cluster = SimulatedCluster(1)
    member = cluster.leader

    def size_after(*commands: object) -> int:
        for command in commands:
            propose(member, command)
        cluster.run(0.1)
        return member.server.budget.size

    before = size_after(*preparations)
    assert size_after(adding) > before + len(LONG)
    for state in (member.state, member.v3_state):
        copy = type(state)()
        finish(copy.restore_in_steps(state.capture()))()
        assert (copy.size, copy.history_size) == (state.size, state.history_size)
    assert size_after(removing) == before


def test_leases_fill_the_quota_and_the_log_names_the_client(caplog):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=3000)
    results = [client.ask("Lease.LeaseGrant", LeaseGrantRequest(600)) for _ in range(8)]
    assert [result == NO_SPACE for result in results] == [False] * 5 + [True] * 3
    cluster.run(INTERVAL_SECONDS)
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(600))
    first, second = [line for line in caplog.messages if "no space" in line]
    assert "600 bytes from " in first
    assert "--quota-backend-bytes is 3000" in first
    assert second.endswith("(2 similar messages suppressed)")


def test_users_fill_the_quota_but_can_still_be_deleted():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=8000)
    assert client.ask("Auth.UserAdd", AuthUserAddRequest(LONG, "secret")) == REQUEST_TOO_LARGE
    assert client.ask("Auth.RoleAdd", AuthRoleAddRequest(LONG)).header
    assert client.ask("Auth.RoleAdd", AuthRoleAddRequest(LONG + "2")) == NO_SPACE
    set_quota(client.member, 1000)
    assert client.ask("Auth.RoleDelete", AuthRoleDeleteRequest(LONG)).header


def test_number_of_alarms_is_limited(monkeypatch):
    monkeypatch.setattr(maintenance, "MAX_ALARMS", 2)
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for action, member_id in [
        *[(AlarmAction.ACTIVATE, owner) for owner in (7, 8, 9)],
        (AlarmAction.DEACTIVATE, 7),
    ]:
        client.ask("Maintenance.Alarm", AlarmRequest(action, member_id, AlarmType.NOSPACE))
    assert [alarm.member_id for alarm in client.member.v3_state.alarms] == [8]


def test_oversized_requests_are_explained_once_in_the_log(caplog):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, max_request_bytes=10, max_txn_operations=2)
    puts = [RequestOp(request_put=PutRequest(b"%d" % number)) for number in range(3)]
    for _ in range(2):
        assert client.ask("KV.Put", PutRequest(b"a", bytes(10))) == REQUEST_TOO_LARGE
        assert client.ask("KV.Txn", TxnRequest(success=puts)) == TOO_MANY_OPERATIONS
    write, transaction = [line for line in caplog.messages if line.startswith("refused")]
    assert re.search("11 bytes from .+ --max-request-bytes is 10", write)
    assert re.search("3 operations from .+ --max-txn-ops is 2", transaction)


def test_v2_api_reports_a_full_quota_with_the_etcd_message():
    client = direct.Client()
    client.server.propose = lambda command, done, *_: done(budget.OverBudget(budget.NO_SPACE))
    refused = client.put("/b")
    assert (refused.status, b"database space exceeded" in refused.body) == (500, True)


@pytest.mark.parametrize(
    ("method", "query", "is_refused"),
    [("POST", "", True), ("PUT", "&prevExist=false", True), ("PUT", "&prevExist=true", False)],
)
def test_v2_refresh_needs_space_only_if_it_creates_a_key(method, query, is_refused):
    command = direct.Client().command(method, f"/a?refresh=true&ttl=5{query}")
    cluster, results = SimulatedCluster(1), []
    set_quota(cluster.leader, 1)
    cluster.leader.server.propose(command, results.append, client=RecordedCall(PutRequest, {}))
    cluster.run(0.1)
    assert [isinstance(result, budget.OverBudget) for result in results] == [is_refused]


def test_status_shows_nothing_to_defragment():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for _ in range(3):
        client.ask("KV.Put", PutRequest(b"a", bytes(10_000)))
    status = client.ask("Maintenance.Status", StatusRequest())
    assert 10_000 < status.dbSize == status.dbSizeInUse < 20_000


@pytest.mark.slow
def test_large_v2_events_are_dropped_early(monkeypatch):
    monkeypatch.setattr(budget, "MIN_HISTORY_BYTES", 100_000)
    cluster = SimulatedCluster(1)
    set_quota(cluster.leader, 100_000)
    for _ in range(7):
        propose(cluster.leader, put("/a", LONG))
    cluster.run(2)
    store = cluster.leader.state.store
    assert 10_000 < store.events.size <= 50_000
    assert store.get("/a", 0).node.value == LONG


@pytest.mark.slow
def test_v2_events_are_still_dropped_after_a_failed_attempt(monkeypatch):
    monkeypatch.setattr(budget, "MIN_HISTORY_BYTES", 100_000)
    cluster = SimulatedCluster(1)
    member = cluster.leader
    for _ in range(7):
        propose(member, put("/a", LONG))
    cluster.run(0.1)
    set_quota(member, 100_000)
    member.process.driver.disk_filled(full=True)
    member.server.budget.update()
    cluster.run(0.1)
    assert member.server.pending.failed > 0
    member.process.driver.disk_filled(full=False)
    propose(member, put("/b"))
    cluster.run(1)
    assert member.state.store.events.size <= 50_000


def test_oversized_chunks_are_split_and_rejoined():
    chunks = [b"\x91small", b"\x92" + bytes(95), b"\x93" + bytes(9)]
    parts = list(split(chunks, limit=10))
    assert max(map(len, parts)) <= 10
    assert (parts[0], parts[-1]) == (chunks[0], chunks[-1])
    assert list(join(parts)) == chunks
    with pytest.raises(ValueError, match="truncated chunk"):
        list(join(parts[:5]))


def test_member_restarts_from_a_snapshot_with_split_chunks(monkeypatch):
    monkeypatch.setattr(apply, "split", partial(split, limit=100))
    cluster = SimulatedCluster(1, load=Load(snapshot_count=5))
    for lease in range(1, 30):
        propose(cluster.leader, v3.GrantLease(lease, 600))
    cluster.run(1)
    assert cluster.leader.server.node.core.snapshot_index > 20
    assert max(map(len, list(cluster.leader.applier.capture())[1:])) == 100
    cluster.kill(cluster.leader)
    cluster.restart()
    cluster.run(1)
    assert len(cluster.leader.v3_state.store.leases) == 29


@pytest.mark.slow
def test_many_leases_are_encoded_in_steps():
    state, copy = V3State(), V3State()
    for lease in range(1, 6001):
        state.execute(v3.GrantLease(lease, 1 + lease % 7), now=0)
    chunks = list(state.capture())
    assert chunks.count(b"") > 5
    finish(copy.restore_in_steps(iter(chunks)))()
    assert copy.store.leases.expirations() == state.store.leases.expirations()


@pytest.mark.parametrize("members", [1, 3])
def test_concurrent_writes_do_not_overshoot_the_quota(members):
    cluster = SimulatedCluster(members)
    clients = [Client(cluster, member, quota_bytes=90_000) for member in cluster.running()]
    calls = []
    for number, client in enumerate(clients):
        calls += flood(client, [b"%d/%d" % (number, position) for position in range(20)])
    cluster.run(1)
    assert {call.ended for call in calls} == {"OK", NO_SPACE}
    assert 80_000 < cluster.leader.server.budget.size < 90_000 + members * 11_000
    assert cluster.leader.v3_state.alarm_names() == ["NOSPACE"]


def test_concurrent_commands_reserve_the_space_that_they_declare(monkeypatch):
    """A small command can add much data, as one that copies a value does."""

    def fill(state, command, *_):
        return state.store.put(PutRequest(command.key, bytes(10_000)))

    row = DECLARED[PutRequest]._replace(apply=fill, space=lambda _: 10_300)
    for table in (DECLARED, v3_state._COMMANDS):
        monkeypatch.setitem(table, PutRequest, row)
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=90_000)
    for _ in range(2):
        calls = [client.begin("KV.Put", PutRequest(b"k%d" % number)) for number in range(50)]
        cluster.run(1)
        assert {call.ended for call in calls} == {"OK", NO_SPACE}
        assert 80_000 < cluster.leader.server.budget.size < 101_000
        client.ask("KV.DeleteRange", DeleteRangeRequest(b"k", b"l"))
        cluster.run(3 * CHECK_SECONDS)


@pytest.mark.parametrize("is_undo", [False, True])
def test_concurrent_reverts_share_the_free_quota(is_undo):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=100_000)
    requests = []
    for key in (b"a", b"b", b"c", b"d"):
        written = client.ask("KV.Put", PutRequest(key, bytes(40_000))).header.revision
        client.ask("KV.DeleteRange", DeleteRangeRequest(key))
        target = {"only": [written + 1]} if is_undo else {"revision": written}
        requests.append(RevertRequest(key, **target))
    calls = [client.begin("History.Revert", request) for request in requests]
    cluster.run(1)
    assert [call.ended for call in calls] == ["OK", "OK", NO_SPACE, NO_SPACE]
    assert client.member.server.budget.in_flight == 0


def many_empty_keys(number: int) -> TxnRequest:
    puts = [PutRequest(b"%d/%d" % (number, index)) for index in range(100)]
    return TxnRequest(success=[RequestOp(request_put=request) for request in puts])


def deeply_nested_key(number: int) -> v2.Set:
    return put(f"/{number}" + "/folder" * 50)


@pytest.mark.parametrize("make_command", [many_empty_keys, deeply_nested_key])
def test_commands_reserve_the_overhead_of_everything_that_they_create(make_command):
    cluster = SimulatedCluster(1)
    set_quota(cluster.leader, 100_000)
    server = cluster.leader.server
    for number in range(20):
        server.propose(make_command(number), lambda _: None, client=RecordedCall(PutRequest, {}))
    cluster.run(1)
    assert 60_000 < server.budget.size <= 100_000


def test_v2_path_that_is_too_deep_raises_no_alarm():
    cluster, results = SimulatedCluster(1), []
    set_quota(cluster.leader, 100_000)
    command = put("/a" * 1000)
    cluster.leader.server.propose(command, results.append, client=RecordedCall(PutRequest, {}))
    cluster.run(0.1)
    assert "at most 256 parts" in results[0].cause


def test_concurrent_writes_do_not_overshoot_the_history_budget():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=10_000_000)
    limits = client.member.server.budget
    client.store.history_size = limits.history_allowance - 15_000
    limits.update()
    flood(client, [b"a"] * 4)
    assert len(limits.waiting) == 2


def test_readers_are_cut_off_immediately_only_while_a_write_exceeds_the_slack():
    state = SimpleNamespace(size=0, history_size=0, pinned_size=0)
    limits = budget.StateBudget(1 << 30, [state], clock=lambda: 0.0)
    limits.waiting.append(limits.history_allowance + limits.slack + 1)
    assert limits.pressure_seconds() == -1, "the history is not what delays this write"
    state.history_size = limits.history_allowance + 1
    limits.update()
    for size, seconds in (limits.slack, math.inf), (limits.slack - 1, 0):
        limits.waiting.appendleft(size)
        assert limits.pressure_seconds() == seconds


def test_pacing_stops_when_the_excess_is_gone_and_restarts_with_the_next():
    now = 0.0
    state = SimpleNamespace(size=0, history_size=0, pinned_size=0)
    limits = budget.StateBudget(1 << 30, [state], clock=lambda: now)
    limits.waiting.append(1000)
    for _ in range(2):
        state.history_size = limits.history_allowance + 1
        limits.update()
        assert not limits.can_start(1000)
        now += 1
        assert (limits.can_start(1000), limits.pressure_seconds()) == (True, 1)
        limits.paced_bytes += limits.slack
        assert not limits.can_start(1000)
        state.history_size = limits.history_allowance
        limits.update()
        assert (limits.can_start(1000), limits.pressure_seconds()) == (True, -1)


def test_budget_is_measured_periodically_even_without_writes():
    cluster = SimulatedCluster(1)
    limits, calls = cluster.leader.server.budget, []
    limits.periodic.append(lambda: calls.append("check"))
    limits.listeners.append(lambda: calls.append("update"))
    cluster.run(2 * budget.CHECK_SECONDS)
    assert calls == ["check", "update"] * 2


def test_compaction_gives_readers_the_full_pacing_time_again():
    now = 0.0
    state = SimpleNamespace(size=0, history_size=0, pinned_size=0)
    limits = budget.StateBudget(1 << 30, [state], clock=lambda: now)
    state.history_size = limits.history_allowance + 1
    limits.waiting.append(1000)
    limits.update()
    now += 1
    limits.restart_pacing()
    assert limits.pressure_seconds() == 0


def test_paced_writes_in_flight_stay_within_the_quota_and_the_slack():
    now = 0.0
    state = SimpleNamespace(size=0, history_size=0, pinned_size=0)
    limits = budget.StateBudget(1 << 30, [state], clock=lambda: now)
    limits.voter_count = 3
    # The free quota and the free slack, each of which is shared by the three voters
    for quota, slack in (3000, 1_000_000), (1_000_000, 3001):
        state.size = limits.quota - quota
        limits.update()
        state.history_size = limits.history_allowance + limits.slack - slack
        limits.update()
        now += budget.PACING_SECONDS
        for limits.in_flight, can_start in (1000, True), (1001, False):
            assert limits.can_start(1) == can_start


def test_write_that_fills_the_quota_exactly_is_accepted():
    limits = budget.StateBudget(
        1000, [SimpleNamespace(size=400, history_size=0, pinned_size=0)], clock=float
    )
    call = RecordedCall(PutRequest, {})
    assert [limits.refusal(size, call) for size in (600, 601)] == ["", budget.NO_SPACE]


@pytest.mark.slow
def test_failed_writes_release_their_reserved_space():
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.followers[0], quota_bytes=40_000)
    cluster.isolate(client.member)
    calls = flood(client, [b"a"] * 10)
    cluster.run(8)
    assert all(call.ended for call in calls)
    limits = client.member.server.budget
    assert (limits.in_flight, len(limits.waiting)) == (0, 0)


def test_refusals_are_counted_by_cause():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=3000)
    for size in (5000, 1, 1):
        assert client.ask("KV.Put", PutRequest(b"a", bytes(size))) == NO_SPACE
    counts = client.member.server.budget.refused_writes
    assert {cause: count for cause, count in counts.items() if count} == {"quota": 1, "alarm": 2}


@pytest.mark.parametrize(("quota", "warnings"), [(3000, 1), (30_000, 0)])
def test_member_that_starts_above_its_quota_says_so(quota, warnings, caplog):
    cluster = SimulatedCluster(1)
    propose(cluster.leader, PutRequest(b"a", bytes(5000)))
    cluster.run(0.1)
    cluster.kill(cluster.leader)
    cluster.restart()
    (member,) = cluster.running()
    set_quota(member, quota)
    cluster.run(10)
    assert member.v3_state.store.key_count == 1
    text = "starts above its storage quota: the data has 5201 bytes, but --quota-backend-bytes"
    assert caplog.text.count(text) == warnings


@pytest.mark.parametrize(
    ("state_type", "add"),
    [
        (V2State, lambda name: v2.CreateUser(name, "hash", (), False)),
        (V2State, lambda name: v2.CreateRole(name, ((), ()), None, None)),
        (V3State, lambda name: v3.AddUser(name, None)),
        (V3State, v3.AddRole),
    ],
)
def test_many_users_or_roles_are_encoded_in_steps(monkeypatch, state_type, add):
    state, copy = state_type(), state_type()
    for number in range(50):
        state.execute(add(f"{number * 7 % 50}"), now=0)
    at_once, expected = list(state.capture()), captured(state.auth)
    assert msgpack.packb(expected) in at_once
    monkeypatch.setattr(tables, "_ROWS_AT_ONCE", 5)
    capture = state.capture()
    state.execute(add("later"), now=0)
    in_steps = list(capture)
    assert in_steps.count(b"") >= 10
    assert list(filter(None, in_steps)) == at_once
    finish(copy.restore_in_steps(iter(in_steps)))()
    assert captured(copy.auth) == expected


@pytest.mark.parametrize(
    ("quota", "capacity", "pinned", "extra"),
    [
        (64, 10_000, 10, 10),
        (64, 10_000, 100, 64),
        (2048, 10_000, 1000, 1000),
        (64, 100, 50, 36),
        (64, 64, 50, 0),
    ],
)
def test_pins_enlarge_the_history_allowance_up_to_a_limit(quota, capacity, pinned, extra):
    """All sizes are in MiB."""
    state = SimpleNamespace(size=0, history_size=0, pinned_size=0)
    limits = budget.StateBudget(quota << 20, [state], clock=float)
    limits.limit_to(capacity << 20, 16 << 20)
    usual = limits.history_allowance
    for size, expected in (pinned, extra), (0, 0):
        state.history_size = state.pinned_size = size << 20
        limits.update()
        assert limits.history_allowance == usual + (expected << 20)
