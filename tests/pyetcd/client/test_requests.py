"""Each call of a v3 client sends exactly the request that it stands for, and a write only once."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from unittest.mock import call

import pytest

from pyetcd.client import (
    Client,
    ClientError,
    Compare,
    Delete,
    Get,
    Put,
    Refused,
    Txn,
    Unavailable,
    etcd3,
)
from pyetcd.client.connections import Connections
from pyetcd.client.errors import Attempt
from pyetcd.client.request import Answer
from pyetcd.client.transport import NoAnswer
from pyetcd.protocol import v3_errors
from pyetcd.protocol.messages import auth, cluster, history, lease, maintenance, rpc
from pyetcd.protocol.messages import auth_service as users
from pyetcd.protocol.messages.maintenance import AlarmAction, AlarmRequest, AlarmType

URL, PEERS = "http://127.0.0.1:1", ["http://a:1", "http://b:1"]
KEY, PREFIX, RANGE = (b"k", b""), (b"k", b"l"), (b"k", b"z")
SELECTIONS = [({}, KEY), ({"prefix": True}, PREFIX), ({"end": "z"}, RANGE)]
CONSISTENCIES = [{}, {"revision": 3}, {"serializable": True}]
PUT = rpc.RequestOp(request_put=rpc.PutRequest(b"k", b"v", 7))


def equals(target: str, keys=KEY, **operand) -> rpc.Compare:
    return rpc.Compare(0, rpc.CompareTarget[target], keys[0], range_end=keys[1], **operand)


def deletion(keys) -> rpc.RequestOp:
    return rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(*keys))


def v3_writes():
    yield call.put("k", "v"), rpc.PutRequest(b"k", b"v")
    yield call.put("k", "v", lease=7), PUT.request_put
    yield call.delete("k"), rpc.DeleteRangeRequest(*KEY)
    yield call.delete(""), rpc.DeleteRangeRequest()
    yield call.delete_prefix("k"), rpc.DeleteRangeRequest(*PREFIX)
    yield call.revert("k", 3), history.RevertRequest(*KEY, 3)
    yield call.revert_prefix("k", 3), history.RevertRequest(*PREFIX, 3)
    yield call.compact(3), rpc.CompactionRequest(3)
    yield call.lease_revoke(7), lease.LeaseRevokeRequest(7)
    for options, keys in SELECTIONS:
        conditions = [Compare("k", "lease", "==", 7, **options), Compare("k", "value", "==", "")]
        compare = [equals("LEASE", keys, lease=7), equals("VALUE", value=b"")]
        parts = conditions, [Put("k", "v", 7), Get("k", **options)], [Delete("k", **options)]
        read = rpc.RequestOp(request_range=rpc.RangeRequest(*keys))
        request = rpc.TxnRequest(compare, [PUT, read], [deletion(keys)])
        yield call.txn(*parts), request
        yield call.txn([], [Txn(*parts)]), rpc.TxnRequest([], [rpc.RequestOp(request_txn=request)])
        request = rpc.TxnRequest(compare, [deletion(KEY)])
        yield call.stm(lambda stm: stm.delete("k"), conditions=conditions), request
    yield call.txn([], [Delete("k", end="")]), rpc.TxnRequest([], [deletion(KEY)])
    yield call.txn([], [Delete("", end="z")]), rpc.TxnRequest([], [deletion((b"\0", b"z"))])


def v3_administration():
    yield call.member_add(PEERS), cluster.MemberAddRequest(PEERS)
    yield call.member_add(PEERS, is_learner=True), cluster.MemberAddRequest(PEERS, True)
    yield call.member_update(17, PEERS), cluster.MemberUpdateRequest(17, PEERS)
    yield call.member_promote(17), cluster.MemberPromoteRequest(17)
    yield call.member_remove(17), cluster.MemberRemoveRequest(17)
    yield call.auth_enable(), users.AuthEnableRequest()
    yield call.auth_disable(), users.AuthDisableRequest()
    for password in ("", " Secret "):
        yield call.user_add("u", password), users.AuthUserAddRequest("u", password)
        yield call.user_passwd("u", password), users.AuthUserChangePasswordRequest("u", password)
    yield call.user_add("u", None), users.AuthUserAddRequest("u", "", auth.UserAddOptions(True))
    yield call.user_delete("u"), users.AuthUserDeleteRequest("u")
    yield call.user_grant_role("u", "r"), users.AuthUserGrantRoleRequest("u", "r")
    yield call.user_revoke_role("u", "r"), users.AuthUserRevokeRoleRequest("u", "r")
    yield call.role_add("r"), users.AuthRoleAddRequest("r")
    yield call.role_delete("r"), users.AuthRoleDeleteRequest("r")
    for options, keys in SELECTIONS[:2]:
        request = users.AuthRoleRevokePermissionRequest("r", *keys)
        yield call.role_revoke_permission("r", "k", **options), request
        for access in auth.Type:
            request = users.AuthRoleGrantPermissionRequest("r", auth.Permission(access, *keys))
            yield call.role_grant_permission("r", access.name.lower(), "k", **options), request


def shared_reads():
    for options in CONSISTENCIES:
        yield call.get("k", **options), rpc.RangeRequest(*KEY, **options)
        yield call.get_prefix("k", **options), rpc.RangeRequest(*PREFIX, **options)
        yield call.get_range("k", "z", **options), rpc.RangeRequest(*RANGE, **options)


def v3_reads():
    for options in CONSISTENCIES:
        yield call.get_value("k", **options), rpc.RangeRequest(*KEY, **options)
        count = rpc.RangeRequest(*PREFIX, count_only=True, **options)
        yield call.count_prefix("k", **options), count
    for options in CONSISTENCIES[:2]:
        yield call.scan_prefix("k", **options), rpc.RangeRequest(*PREFIX, 1000, **options)
        yield call.scan_range("k", "z", **options), rpc.RangeRequest(*RANGE, 1000, **options)
    watch = rpc.WatchCreateRequest(*PREFIX, progress_notify=True, watch_id=1)
    yield call.mapping("k"), rpc.WatchRequest(watch)
    oldest = {"sort_order": rpc.SortOrder.ASCEND, "sort_target": rpc.SortTarget.CREATE}
    yield call.leader("k"), rpc.RangeRequest(b"k/", b"k0", 1, **oldest)
    yield call.lease_grant(9), lease.LeaseGrantRequest(9, 7)
    yield call.put("k", "v", ttl_seconds=9), lease.LeaseGrantRequest(9, 7)
    yield call.lease_renew(7), rpc.LeaseKeepAliveRequest(7)


def etcd3_writes():
    yield call.put("k", "v", 7), PUT.request_put
    yield call.put("k", "v"), rpc.PutRequest(b"k", b"v")
    request = rpc.TxnRequest([equals("CREATE", create_revision=0)], [PUT])
    yield call.put_if_not_exists("k", "v", 7), request
    put = rpc.RequestOp(request_put=rpc.PutRequest(b"k", b"v"))
    yield call.replace("k", "old", "v"), rpc.TxnRequest([equals("VALUE", value=b"old")], [put])
    yield call.delete("k"), rpc.DeleteRangeRequest(*KEY)
    yield call.delete_prefix("k"), rpc.DeleteRangeRequest(*PREFIX)
    request = rpc.TxnRequest([], [], [deletion(RANGE)])
    yield call.transaction([], [], [etcd3.Transactions.delete("k", "z")]), request
    yield call.lease(9, 7), lease.LeaseGrantRequest(9, 7)
    yield call.revoke_lease(7), lease.LeaseRevokeRequest(7)
    yield call.compact(3, physical=True), rpc.CompactionRequest(3, True)
    yield call.add_member(PEERS), cluster.MemberAddRequest(PEERS)
    yield call.update_member(17, PEERS), cluster.MemberUpdateRequest(17, PEERS)
    yield call.remove_member(17), cluster.MemberRemoveRequest(17)
    yield call.create_alarm(17), AlarmRequest(AlarmAction.ACTIVATE, 17, AlarmType.NOSPACE)
    yield call.disarm_alarm(17), AlarmRequest(AlarmAction.DEACTIVATE, 17, AlarmType.NOSPACE)


def etcd3_reads():
    yield call.get_response("k"), rpc.RangeRequest(*KEY)
    yield call.get_all(), rpc.RangeRequest(b"\0", b"\0")
    yield call.lease(9), lease.LeaseGrantRequest(9)
    yield call.refresh_lease(7), rpc.LeaseKeepAliveRequest(7)


class Network:
    """Records the requests, and loses the response to each once `responses` is empty."""

    def __init__(self) -> None:
        self.requests, self.responses = [], []
        # If set, what comes instead of a lost response
        self.rejection = None

    async def exchange(self, endpoint, _url, request, *_):
        self.requests.append(request)
        if self.responses:
            return Answer(200, self.responses.pop(0).encode(), code=0), ""
        if self.rejection:
            return self.rejection, ""
        raise NoAnswer(Attempt(endpoint, "reset"))

    def send(self, client, made):
        """Make a call, and return the request whose response was lost. No other may follow it."""
        name, arguments, options = made
        count = len(self.requests) + len(self.responses) + 1
        with pytest.raises((Unavailable, etcd3.exceptions.ConnectionFailedError)) as raised:
            list(getattr(client, name)(*arguments, **options))  # Some methods are generators.
        assert len(self.requests) == count, made
        if raised.type is Unavailable:
            assert raised.value.maybe_done != self.requests[-1].repeatable, made
        return self.requests[-1]


@pytest.fixture
def network(monkeypatch) -> Network:
    monkeypatch.setattr(Connections, "exchange", (created := Network()).exchange)
    monkeypatch.setattr("secrets.randbits", lambda _: 6)  # A new lease gets the ID 7.
    return created


@pytest.mark.parametrize(
    ("connect", "calls", "is_repeatable"),
    [
        *product([Client], [v3_writes, v3_administration], [False]),
        *product([Client], [v3_reads, shared_reads], [True]),
        (etcd3.client, etcd3_writes, False),
        *product([etcd3.client], [etcd3_reads, shared_reads], [True]),
    ],
)
def test_call_sends_its_request_once(network, connect, calls, is_repeatable):
    with connect(URL) as client:
        for made, expected in calls():
            request = network.send(client, made)
            assert (request.message, request.repeatable) == (expected, is_repeatable), made
            assert request.secret == (made[0] in ("user_add", "user_passwd")), made


@pytest.mark.slow
@pytest.mark.parametrize(
    ("connect", "tables"),
    [
        (Client, [v3_writes, v3_administration, v3_reads]),
        (etcd3.client, [etcd3_writes, etcd3_reads]),
    ],
)
def test_no_call_ignores_or_repeats_a_rejection(network, connect, tables):
    calls = {made[0]: made for table in (*tables, shared_reads) for made, _ in reversed([*table()])}
    errors = [row for row in vars(v3_errors).values() if isinstance(row, tuple)]
    handled = set()
    with connect(URL) as client:
        for (code, reason), (name, arguments, options) in product(errors, calls.values()):
            network.rejection = Answer(v3_errors.http_status(code), b"", code=code, reason=reason)
            network.requests.clear()
            with suppress(ClientError, etcd3.exceptions.Etcd3Exception, etcd3.exceptions.RpcError):
                if isinstance(result := getattr(client, name)(*arguments, **options), Iterator):
                    next(result, None)
                handled.add((name, reason.removeprefix("etcdserver: ")))
            assert len({request.target for request in network.requests}) == len(network.requests)
    expected = {
        ("lease_revoke", "requested lease not found"),
        ("lease_grant", "lease already exists"),
    }
    assert handled == (expected if connect is Client else set())


def test_deadline_leaves_exactly_the_writes_in_doubt(monkeypatch):
    monkeypatch.setattr(Connections, "exchange", lambda *_: asyncio.Event().wait())
    with Client(URL) as client:
        view = client.with_deadline(1e-9)
        for table in (v3_writes, v3_administration, v3_reads):
            for (name, arguments, options), _ in table():
                with pytest.raises(Unavailable) as raised:
                    list(getattr(view, name)(*arguments, **options))
                assert raised.value.maybe_done == (table is not v3_reads), name


@pytest.mark.slow
def test_recipes_never_decide_on_a_stale_read(etcd, monkeypatch):
    def record(transport, endpoint, url, request, *arguments):
        sent.append(request.as_json().body)
        return exchange(transport, endpoint, url, request, *arguments)

    def copy(stm):
        stm.put("b", repr((found := stm.get("a"), stm.get("b"))))
        if found is None:
            client.put("a", "a conflict")

    sent, exchange, client = [], Connections.exchange, etcd.client
    monkeypatch.setattr(Connections, "exchange", record)
    with client.semaphore("s", 2, wait_seconds=60, ttl_seconds=600) as slot, client.observe("s"):
        client.stm(copy, conditions=[slot.condition])
    assert len([*client.scan_prefix("", page_size=1)]) == 2
    with etcd3.client(etcd.url) as other, other.lock("l") as lock:
        assert (lock.is_acquired(), other.lock("l").acquire(0)) == (True, False)
    assert {b"serializable" in body for body in sent} == {False}


@pytest.mark.parametrize("number", [2**64 + 7, True, 7.5])
def test_number_that_a_message_cannot_carry_is_not_sent_as_another(network, number):
    with Client(URL) as client:
        for made in (
            *(call.lease_revoke(number), call.put("k", "", lease=number)),
            *(call.compact(number), call.member_remove(number)),
            *([call.revert("k", number), call.lease_grant(number)] if number is not True else []),
        ):
            with pytest.raises((Refused, TypeError, ValueError)):
                network.send(client, made)
        with pytest.raises((Refused, TypeError)):
            client.txn([Compare("k", "version", "==", number)], [])
    assert network.requests == []


@pytest.mark.parametrize("container", [list, iter])
def test_long_transaction_keeps_every_part_in_order(network, container):
    """It is for the server to reject a transaction that is too long."""
    numbers, build = range(150, -2, -1), etcd3.Transactions
    compare = [equals("VERSION", version=number) for number in numbers]
    deletions = [deletion(KEY)] * len(numbers)
    conditions = [Compare("k", "version", "==", number) for number in numbers]
    with Client(URL) as client, etcd3.client(URL) as other:
        for target, method, tests, delete in (
            (client, call.txn, conditions, Delete("k")),
            (
                other,
                call.transaction,
                [build.version("k") == number for number in numbers],
                build.delete("k"),
            ),
        ):
            branch = [delete] * len(numbers)
            sent = network.send(target, method(*map(container, (tests, branch, branch))))
            assert sent.message == rpc.TxnRequest(compare, deletions, deletions)

        keys = [b"%d" % number for number in numbers]
        missing = rpc.ResponseOp(response_range=rpc.RangeResponse())
        network.responses = [
            rpc.TxnResponse(rpc.ResponseHeader(revision=3), True, [missing])
        ] * len(keys)
        made = call.stm(
            lambda stm: [stm.get(key) or stm.delete(key) for key in keys],
            conditions=container(conditions),
        )
        commit = network.send(client, made).message
        assert commit.compare == compare + [
            equals("MOD", (key, b""), mod_revision=0) for key in keys
        ]
        assert commit.success == [deletion((key, b"")) for key in keys]


def test_keys_and_prefixes_are_never_normalized(network):
    with Client(URL) as client, etcd3.client(URL) as other:
        for text in ("/A//b/", " a\n", "../*", "\0a", "e\u0301%41"):
            key = text.encode()
            for target, prefix in ((client, b""), (other, b""), (client.namespace(text), key)):
                for made in (call.delete(text), call.delete_prefix(text), call.put(text, "")):
                    assert network.send(target, made).message.key == prefix + key
                read = network.send(target, call.get_range(text, text)).message
                assert read == rpc.RangeRequest(prefix + key, prefix + key)
            grant = network.send(client, call.role_grant_permission(text, "read", text)).message
            assert (grant.name, grant.perm) == (text, auth.Permission(auth.Type.READ, key))


def test_failed_first_request_of_a_recipe_is_raised(network):
    with Client(URL) as client:
        for network.rejection in (None, Answer(403, b"", code=7, reason="permission denied")):
            with pytest.raises((Unavailable, Refused)):
                client.stm(lambda stm: stm.get("k"), wait_seconds=0)
            with pytest.raises((etcd3.exceptions.ConnectionFailedError, etcd3.exceptions.RpcError)):
                etcd3.client(URL, user="ann", password="secret")


def test_member_object_changes_only_its_own_member(network):
    network.responses = [cluster.MemberListResponse(members=[*map(cluster.Member, (5, 6, 7))])]
    with etcd3.client(URL) as client:
        _, member, _ = client.members
        sent = [network.send(member, made).message for made in (call.update(PEERS), call.remove())]
    assert sent == [cluster.MemberUpdateRequest(6, PEERS), cluster.MemberRemoveRequest(6)]


def test_view_sends_a_write_once_and_only_for_its_own_keys(network):
    with Client(URL) as client:
        view = client.namespace("a/").with_deadline(60).namespace("b/")
        for made, plain in (*v3_writes(), *v3_administration()):
            if made != call.delete(""):
                request = network.send(view, made)
                assert not request.repeatable, made
                assert request.message.encode().count(b"a/b/k") == plain.encode().count(b"\1k"), (
                    made
                )


def test_write_that_follows_another_request_is_sent_once(network):
    alarms = [maintenance.AlarmMember(1, AlarmType.NOSPACE), maintenance.AlarmMember(2, 2)]
    with Client(URL) as client:
        network.responses = [lease.LeaseGrantResponse()]
        put = network.send(client, call.put("k", "v", ttl_seconds=9))
        assert put.message == PUT.request_put
        network.responses = [maintenance.AlarmResponse(alarms=alarms)] * 2
        disarm = network.send(client, call.alarm_disarm())
        assert disarm.message == AlarmRequest(AlarmAction.DEACTIVATE, 2, AlarmType.CORRUPT)
    assert (put.repeatable, disarm.repeatable) == (False, False)


@pytest.mark.parametrize("connect", [Client, etcd3.client])
def test_prefix_selects_exactly_the_keys_that_start_with_it(network, connect):
    keys = [bytes(key) for size in (1, 2, 3) for key in product(b"\0/0\xfe\xff", repeat=size)]
    with connect(URL) as client:
        for prefix in ([b""] if connect is Client else []) + [key for key in keys if len(key) < 3]:
            request = network.send(client, call.delete_prefix(prefix)).message
            first, end = request.key, request.range_end
            selected = [key for key in keys if b"" < first <= key and (key < end or end == b"\0")]
            assert selected == [key for key in keys if key.startswith(prefix)], prefix


@pytest.mark.parametrize(
    ("connect", "made", "reason"),
    [
        (Client, call.txn([], [Delete("k", prefix=True, end="z")]), "both prefix and end"),
        (Client, call.put("k", "v", lease=7, ttl_seconds=9), "not both"),
        (Client, call.put("k", "v", ttl_seconds=0), "at least 1"),
        (Client, call.put("k", "v", lease="7"), "a Lease or its ID"),
        (Client, call.revert_prefix("k", 0), "at least 1"),
        (Client, call.role_grant_permission("r", "rw", "k"), "unknown access 'rw'; use read, "),
        *product([Client, etcd3.client], map(call.delete_prefix, (None, 0)), ["str or bytes"]),
        (etcd3.client, call.delete_prefix(""), "the prefix is empty"),
    ],
)
def test_ambiguous_write_is_not_sent(network, connect, made, reason):
    with connect(URL) as client, pytest.raises((TypeError, ValueError), match=reason):
        network.send(client, made)
    assert network.requests == []
