"""The outcomes that the audit log records for v3 calls, in virtual time."""

import json
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from pyetcd.audit.classes import Audit
from pyetcd.audit.log import AuditLog, Sender
from pyetcd.config import parse
from pyetcd.protocol import v3_errors as errors
from pyetcd.protocol.messages import auth_service as auth
from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.messages.browse import ChildrenRequest, ChildrenResponse
from pyetcd.protocol.messages.election import LeaderRequest
from pyetcd.protocol.messages.lease import (
    LeaseGrantRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from pyetcd.protocol.messages.rpc import Compare, PutRequest, RangeRequest, RequestOp, TxnRequest
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.machine.commands import RevokePermission
from pyetcd.v3.methods import METHODS
from pyetcd.v3.services.audit import V3Audit
from tests.pyetcd.server.applied import change_auth
from tests.pyetcd.v3.services.clients import RecordedCall
from tests.pyetcd.v3.services.json_calls import JsonCall
from tests.pyetcd.v3.services.secured import Secured, secured
from tests.pyetcd.v3.services.watches import create

pytestmark = pytest.mark.sources_only("replaces the queues of the audit log")


class Records:
    """An audit log for the prefix `a`, which keeps its records in memory."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr("pyetcd.audit.log.Queues", lambda *_: self)
        self.log = AuditLog(parse(["--audit-log", "--audit-key-prefixes=a"], {}).audit)
        self.delays_changes = False
        self.delayed: list[Callable[[], object]] = []
        self._records: list[Any] = []

    def add(self, _: Audit, lines: list[str], then: Callable[[], object] | None = None) -> bool:
        self._records += map(json.loads, lines)
        if then is None or not self.delays_changes:
            return False
        self.delayed.append(then)
        return True

    def take(self, *fields: str) -> list[Any]:
        """Return the outcome, followed by any other `fields`, of each new record."""
        records, self._records = self._records, []
        if not fields:
            return [record["outcome"] for record in records]
        return [tuple(record[name] for name in ("outcome", *fields)) for record in records]


@pytest.fixture
def records(monkeypatch: pytest.MonkeyPatch) -> Records:
    return Records(monkeypatch)


@pytest.fixture
def world(records: Records) -> Secured:
    world = secured(audit=records.log)
    records.take()
    return world


def put(key: bytes) -> RequestOp:
    return RequestOp(request_put=PutRequest(key))


def test_only_a_permitted_change_of_an_audited_key_has_a_start_record(world, records) -> None:
    for user, name, request, outcomes in (
        ("alice", "Lease.LeaseGrant", LeaseGrantRequest(60, 7), []),
        ("alice", "KV.Put", PutRequest(b"a", lease=7), ["started", "ok"]),
        ("alice", "KV.Put", PutRequest(b"a", lease=8), ["started", "failed"]),
        ("alice", "KV.Put", PutRequest(b"a", b"v", ignore_value=True), ["started", "failed"]),
        ("alice", "KV.Range", RangeRequest(b"a"), ["ok"]),
        ("root", "KV.Range", RangeRequest(b"0", b"\0"), ["ok"]),
        ("root", "KV.Range", RangeRequest(b"0"), []),
        ("root", "KV.Txn", TxnRequest([Compare(key=b"a")], [put(b"b")]), ["ok"]),
        ("", "KV.Txn", TxnRequest(), ["denied"]),
        ("alice", "Lease.LeaseTimeToLive", LeaseTimeToLiveRequest(7), []),
        ("alice", "Lease.LeaseTimeToLive", LeaseTimeToLiveRequest(7, keys=True), ["ok"]),
        # A denied lock has a record for each operation of its transaction.
        ("alice", "Lock.Lock", LockRequest(b"a", 7), ["denied"] * 5),
        ("root", "Lock.Lock", LockRequest(b"a", 7), ["started", "ok"]),
        ("root", "Lock.Unlock", UnlockRequest(b"a/7"), ["started", "ok"]),
        ("alice", "Lease.LeaseRevoke", LeaseRevokeRequest(7), ["started", "ok"]),
        ("alice", "Lease.LeaseRevoke", LeaseRevokeRequest(7), []),
    ):
        world.client.ask(name, request, common_name=user)
        assert records.take("user") == [(outcome, user) for outcome in outcomes], request


def test_records_name_the_keys_of_streams_and_the_outer_branch(world, records) -> None:
    nested = RequestOp(request_txn=TxnRequest(success=[put(b"a/1")]))
    world.client.ask("KV.Txn", TxnRequest(failure=[nested]), token=world.root)
    assert {target["branch"] for _, target in records.take("target")} == {"failure"}
    world.client.ask("KV.Put", PutRequest(b"a/1"), token=world.root)
    records.take()
    create(world.client.open("Watch.Watch", token=world.alice)[1])
    world.client.begin("Election.Observe", LeaderRequest(b"a"), token=world.root)
    world.cluster.run(0.1)
    assert records.take("user", "target") == [
        ("ok", "alice", {"key": "a"}),
        ("ok", "root", {"key": "a/", "range_end": "a0"}),
    ]


def test_records_name_the_user_of_a_stream_that_has_outlived_its_token(world, records) -> None:
    _, requests = world.client.open("Watch.Watch", token=world.alice)
    create(requests)
    same = auth.AuthUserChangePasswordRequest("alice", "pw")
    world.client.ask("Auth.UserChangePassword", same, token=world.root)
    records.take()
    for key in (b"a", b"b"):
        create(requests, key)
    world.cluster.run(0.1)
    assert records.take("user") == [("ok", "alice"), ("denied", "alice")]


def test_record_of_a_transaction_shows_which_branch_ran(world, records) -> None:
    for version in (0, 1):
        txn = TxnRequest([Compare(key=b"a", version=version)])
        world.client.ask("KV.Txn", txn, token=world.root)
    assert records.take("succeeded") == [("ok", True), ("ok", False)]


def test_cancelled_waiter_leaves_the_queue_with_an_unknown_outcome(world, records) -> None:
    held = world.client.ask("Lock.Lock", LockRequest(b"a"), token=world.root)
    records.take()
    waiting = world.client.begin("Lock.Lock", LockRequest(b"a"), token=world.root)
    world.cluster.run(0.1)
    waiting.cancel()
    assert records.take() == ["started", "unknown"]
    world.cluster.run(0.1)
    assert [kv.key for kv in world.client.store.range(RangeRequest(b"a/", b"a0")).kvs] == [held.key]


def test_denial_names_a_client_that_has_disconnected_meanwhile(world, records) -> None:
    call = world.client.begin("KV.Put", PutRequest(b"b"), common_name="alice")
    call.common_name = ""
    assert records.take() == []
    world.cluster.run(0.1)
    assert records.take("user") == [("denied", "alice")]


def test_command_that_is_refused_only_when_it_is_applied_is_recorded_as_denied(world, records):
    world.client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 7), token=world.alice)
    server = world.client.member.server
    propose = server.propose

    def attach_key_first(command: Any, *arguments: Any) -> None:
        propose(PutRequest(b"secret", lease=7), lambda _: None)
        propose(command, *arguments)

    server.propose = attach_key_first
    world.client.ask("Lease.LeaseRevoke", LeaseRevokeRequest(7), token=world.alice)
    assert records.take("user", "method") == [("denied", "alice", "Lease.LeaseRevoke")]


def test_waiter_that_loses_its_permission_is_recorded_as_denied(world, records) -> None:
    grant = auth.AuthRoleGrantPermissionRequest("r", Permission(Type.READWRITE, b"l/", b"l0"))
    world.client.ask("Auth.RoleGrantPermission", grant, token=world.root)
    held = world.client.ask("Lock.Lock", LockRequest(b"l"), token=world.root)
    world.client.begin("Lock.Lock", LockRequest(b"l"), token=world.alice)
    world.client.begin("Election.Observe", LeaderRequest(b"l"), token=world.alice)
    world.cluster.run(0.1)
    world.client.ask("Auth.UserDelete", auth.AuthUserDeleteRequest("alice"), token=world.root)
    records.take()
    world.client.ask("Lock.Unlock", UnlockRequest(held.key), token=world.root)
    world.cluster.run(0.1)
    assert set(records.take("user", "method")) == {
        ("denied", "alice", method) for method in ("Lock.Lock", "Election.Observe")
    }


def test_listing_that_loses_its_permission_is_recorded_as_denied(world, records) -> None:
    call = JsonCall(ChildrenResponse, {"token": world.alice})
    world.client.methods["Browse.Outline"](ChildrenRequest(), call)
    change_auth(world.client.member.v3_state.auth, RevokePermission("r", b"a", b""), 0)
    world.cluster.run(0.1)
    assert records.take("user") == [("denied", "alice")]


def begin(records: Records, name: str, method: Callable[..., object], call: RecordedCall) -> None:
    """Call `method` in place of `KV.Put` or `KV.Range`, without a cluster."""
    guard: Any = SimpleNamespace(
        sender_of=lambda _: "", admit=lambda request, call, method, _: method(request, call)
    )
    row = METHODS[name]
    V3Audit(records.log, guard).audited(row, method)(row.method.request(b"a"), call)


@pytest.mark.parametrize(
    ("name", "error", "outcome"),
    [
        ("KV.Put", (errors.UNAVAILABLE, "etcdserver: leader changed"), "unknown"),
        ("KV.Put", (errors.UNKNOWN, errors.TIMED_OUT[1]), "unknown"),
        ("KV.Put", errors.NOT_SENT, "failed"),
        ("KV.Range", errors.TIMED_OUT, "failed"),
    ],
)
def test_outcome_is_unknown_only_if_a_change_may_still_take_effect(records, name, error, outcome):
    call = RecordedCall(PutRequest, {})
    begin(records, name, lambda _, call: call.fail(V3Error(*error)), call)
    assert (records.take()[-1], call.ended) == (outcome, error)


@pytest.mark.parametrize(("has_left", "outcome"), [(False, "ok"), (True, "unknown")])
def test_stream_is_a_success_only_if_its_client_stays_until_the_end(records, has_left, outcome):
    call = RecordedCall(PutRequest, {})
    call.has_left = has_left
    begin(records, "KV.Put", lambda _, call: call.end(), call)
    assert records.take() == ["started", outcome]


def test_bug_in_a_change_that_waited_for_its_record_fails_the_call(records) -> None:
    records.delays_changes = True
    call = RecordedCall(PutRequest, {})
    begin(records, "KV.Put", lambda *_: 1 / 0, call)
    with pytest.raises(ZeroDivisionError):
        records.delayed[0]()
    assert (records.take(), call.is_closed) == (["started", "unknown"], True)


def test_only_a_success_is_recorded_after_an_unknown_outcome(records) -> None:
    event = records.log.event(Audit.ADMIN, "Test.Change", Sender(), [{}])
    for outcome in ("unknown", "failed", "ok", "ok"):
        event.finish(outcome)
    assert records.take() == ["unknown", "ok"]
