"""Sends every shape of a small request, and compares the denials with a key-by-key model."""

from collections.abc import Iterator
from itertools import permutations, product
from typing import Any

import pytest

from pyetcd.protocol.messages import DecodeError, browse, election, history, lease, maintenance, rpc
from pyetcd.protocol.messages import auth_service as auth
from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from pyetcd.protocol.v3_errors import AUTH_FAILED, INVALID_TOKEN, PERMISSION_REFUSED
from pyetcd.v3.methods import METHODS
from tests.pyetcd.v3.filled import filled
from tests.pyetcd.v3.services.clients import Client, RecordedCall
from tests.pyetcd.v3.services.secured import Secured, authenticate, secured
from tests.pyetcd.v3.shapes import every, operation, placements, request_in
from tests.support.awkward_names import near_misses

# Each letter stands for all keys that start with it. Either permission can end within a range.
KEYS = [b"b", b"c", b"d", b"e", b"f"]
READABLE, WRITABLE = {b"b", b"c", b"d"}, {b"b", b"d", b"e"}
RANGES = [(key, end) for key in KEYS[:4] for end in (b"", b"\0", *KEYS[KEYS.index(key) + 1 :])]
LEASES = dict(enumerate([(), (b"d",), (b"c", b"d"), (b"d", b"e"), (b"d", b"f")], start=1))
LEASES[-1] = (b"c",)  # Clients may choose negative IDs.
LEASE_IDS = [0, *LEASES, 99]
READ = rpc.RangeRequest(b"d")
# The methods that have no key, and that a user without permissions may call
OPEN = {
    *("Auth.Authenticate", "Auth.AuthStatus", "Cluster.MemberList", "Maintenance.Status"),
    *("Health.Check", "Health.Watch", "History.Moment", "Candidates.List", "KeyFile.Parse"),
    *(f"Browse.{name}" for name in ("Caller", "Children", "Outline", "Usage", "Search")),
}


@pytest.fixture
def world() -> Secured:
    world = secured()
    for role, kind, keys in (("q", Type.READ, READABLE), ("s", Type.WRITE, WRITABLE)):
        world.as_root(auth.AuthRoleAddRequest(role))
        for key in sorted(keys):
            permission = Permission(kind, key, KEYS[KEYS.index(key) + 1])
            world.as_root(auth.AuthRoleGrantPermissionRequest(role, permission))
        world.as_root(auth.AuthUserGrantRoleRequest("alice", role))
    for lease_id, keys in LEASES.items():
        world.as_root(lease.LeaseGrantRequest(1000, lease_id))
        for key in keys:
            world.as_root(rpc.PutRequest(b"%s%d" % (key, lease_id), lease=lease_id))
    return world


def selected(request: Any) -> set[bytes]:
    end = {b"": request.key + b"\0", b"\0": b"z"}.get(request.range_end, request.range_end)
    return {key for key in KEYS if request.key <= key < end}


def is_allowed(request: Any) -> bool:
    reads, writes = set(), set()
    match request:
        case rpc.TxnRequest():
            parts = map(request_in, request.success + request.failure)
            return all(map(is_allowed, [*request.compare, *parts]))
        case rpc.WatchRequest():
            reads = selected(request.create_request)
        case rpc.PutRequest():
            writes = {request.key, *LEASES.get(request.lease, ())}
            reads = {request.key} if request.prev_kv else set()
        case rpc.DeleteRangeRequest():
            writes = selected(request)
            reads = writes if request.prev_kv else set()
        case history.RevertRequest():
            reads = selected(request)
            writes = set() if request.dry_run else reads
        case lease.LeaseRevokeRequest() | rpc.LeaseKeepAliveRequest():
            writes = {*LEASES.get(request.ID, ())}
        case lease.LeaseTimeToLiveRequest():
            reads = {*LEASES.get(request.ID, ())} if request.keys else set()
        case _:
            reads = selected(request)
    return reads <= READABLE and writes <= WRITABLE


def shapes_of(kind: type, **choices: Any) -> Iterator[Any]:
    if kind is rpc.WatchRequest:
        yield from map(kind, shapes_of(rpc.WatchCreateRequest))
    elif kind is rpc.PutRequest:
        puts = every(kind, key=KEYS[:4], lease=LEASE_IDS)
        yield from (put for put in puts if not (put.lease and put.ignore_lease))
    elif hasattr(kind(), "range_end") and not hasattr(kind(), "role"):
        for key, end in RANGES:
            yield from every(kind, key=[key], range_end=[end], **choices)
            for name, declared in kind().fields().items():
                if isinstance(declared, range) or name == "only":
                    yield kind(key=key, range_end=end, **{name: [2] if name == "only" else 1})
    elif kind.__name__.startswith("Lease") and kind is not lease.LeaseGrantRequest:
        yield from every(kind, ID=LEASE_IDS) if hasattr(kind(), "ID") else ()


def denials(world: Secured, name: str, requests: list[Any]) -> list[bool]:
    calls = []
    for request in requests:
        if METHODS[name].method.client_streams:
            call, stream = world.client.open(name, token=world.alice)
            stream.on_message(request)
        else:
            call = world.client.begin(name, request, token=world.alice)
        calls.append(call)
    for _ in range(100):
        if all(call.ended or call.messages for call in calls):
            # A watch reports its denial in a message.
            return [PERMISSION_REFUSED[1] in f"{call.ended} {call.messages}" for call in calls]
        world.cluster.run(0.05)
    raise AssertionError(f"no response to {name}")


def check(world: Secured, name: str, requests: list[Any]) -> None:
    for request, is_denied in zip(requests, denials(world, name, requests), strict=True):
        assert is_denied != is_allowed(request), request


@pytest.mark.sampled
@pytest.mark.parametrize(
    "name", [name for name, row in METHODS.items() if any(shapes_of(row.method.request))]
)
@pytest.mark.parametrize("is_patient", [False, True], ids=["grpc", "gateway"])
def test_request_needs_permission_for_each_key_that_it_reads_or_writes(
    world, name, is_patient, monkeypatch
):
    monkeypatch.setattr(RecordedCall, "is_patient", is_patient)
    check(world, name, [*shapes_of(METHODS[name].method.request)])


@pytest.mark.sampled
@pytest.mark.parametrize("kind", [rpc.RangeRequest, rpc.PutRequest, rpc.DeleteRangeRequest])
def test_transaction_needs_permission_for_each_operation_wherever_it_is(world, kind):
    parts = [*shapes_of(kind)]
    check(world, "KV.Txn", [next(placements(part, READ)) for part in parts])
    for part in {is_allowed(part): part for part in parts}.values():
        check(world, "KV.Txn", [*placements(part, READ)])


@pytest.mark.sampled
def test_transaction_needs_permission_for_each_comparison_wherever_it_is(world):
    compares = [*shapes_of(rpc.Compare, target=rpc.CompareTarget)]
    check(world, "KV.Txn", [rpc.TxnRequest([compare]) for compare in compares])
    for pair in product([rpc.Compare(key=b"c"), rpc.Compare(key=b"e")], repeat=2):
        txn = rpc.TxnRequest([*pair])
        check(world, "KV.Txn", [txn, *placements(txn, READ, depth=1)])


@pytest.mark.sampled
def test_listing_leases_needs_permission_for_the_keys_of_all_of_them(world):
    for lease_id in sorted(LEASES, reverse=True):
        keys = {key for other in LEASES if other <= lease_id for key in LEASES[other]}
        (is_denied,) = denials(world, "Lease.LeaseLeases", [lease.LeaseLeasesRequest()])
        assert is_denied != (keys <= READABLE)
        world.as_root(lease.LeaseRevokeRequest(lease_id))


@pytest.mark.sampled
def test_user_sees_only_their_own_account_and_roles_and_cannot_change_alarms(world):
    for name, allowed, denied in (
        ("Auth.UserGet", ["alice"], ["root", "ali", "alice2", "r", ""]),
        ("Auth.RoleGet", ["q", "r", "s"], ["root", "alice", "rr", ""]),
        ("Maintenance.Alarm", [maintenance.AlarmAction.GET], [*maintenance.AlarmAction][1:]),
    ):
        kind = METHODS[name].method.request
        assert not any(denials(world, name, [*map(kind, allowed)]))
        assert all(denials(world, name, [*map(kind, denied)]))


@pytest.mark.sampled
def test_all_other_methods_are_denied_unless_they_are_listed_as_open(world):
    for name, row in METHODS.items():
        if not name.startswith("Lease."):
            request = filled(row.method.request, flags=True)
            assert denials(world, name, [request]) == [name not in OPEN], name


@pytest.mark.slow
def test_watch_without_a_key_needs_permission_for_the_smallest_key(world):
    watch = rpc.WatchRequest(rpc.WatchCreateRequest())
    assert denials(world, "Watch.Watch", [watch]) == [True]
    world.as_root(auth.AuthRoleGrantPermissionRequest("r", Permission(Type.READ, b"\0")))
    wider = [rpc.WatchRequest(rpc.WatchCreateRequest(b"", end)) for end in (b"\0", b"c")]
    assert denials(world, "Watch.Watch", [watch, *wider]) == [False, True, True]


@pytest.mark.slow
def test_empty_operation_is_invalid_rather_than_denied(world):
    assert denials(world, "KV.Txn", [rpc.TxnRequest(success=[rpc.RequestOp()])]) == [False]


@pytest.mark.sampled
def test_operation_cannot_hide_a_second_request_behind_the_one_that_is_checked():
    requests = READ, rpc.PutRequest(b"f"), rpc.DeleteRangeRequest(b"f"), rpc.TxnRequest()
    for first, last in permutations(map(operation, requests), 2):
        assert rpc.RequestOp.decode(first.encode() + last.encode()) == last
        with pytest.raises(DecodeError, match="only one of"):
            rpc.RequestOp.from_json(first.to_dict() | last.to_dict())


@pytest.mark.slow
def test_each_renewal_of_a_batch_is_checked_again_if_permissions_change_before_it(world):
    revocation = auth.AuthRoleRevokePermissionRequest("s", b"e", b"f")
    world.client.begin("Auth.RoleRevokePermission", revocation, token=world.root)
    renewals = [rpc.LeaseKeepAliveRequest(lease_id) for lease_id in (2, 4, 2, 4)]
    assert denials(world, "Lease.LeaseKeepAlive", renewals) == [False, True, False, True]


@pytest.mark.slow
def test_role_shows_every_range_that_it_grants(world):
    shown = world.as_root(auth.AuthRoleGetRequest("s")).perm
    assert shown == [Permission(Type.WRITE, key, bytes([key[0] + 1])) for key in sorted(WRITABLE)]


@pytest.mark.slow
@pytest.mark.parametrize("login", ["token", "certificate", "before auth"])
def test_lagging_member_honors_an_earlier_revocation_in_reads_and_writes_of_keys_and_users(login):
    world = secured(3)
    world.as_root(auth.AuthUserGrantRoleRequest("alice", "root"))
    if login == "before auth":
        world.as_root(auth.AuthDisableRequest())
    world.cluster.run(0.5)
    follower = Client(world.cluster, world.cluster.followers[0])
    world.cluster.block(world.client.member, follower.member)
    for role in ("root", "r"):
        world.as_root(auth.AuthUserRevokeRoleRequest("alice", role))
    world.as_root(auth.AuthEnableRequest())
    requests = [
        (name, filled(row.method.request, flags=False))
        for name, row in METHODS.items()
        if name.startswith(("KV.", "Auth.", "Lock.", "Election.", "History."))
        and name not in {*OPEN, "KV.Txn"}
    ]
    for part in (READ, rpc.PutRequest(b"a"), rpc.DeleteRangeRequest(b"a")):
        requests += [("KV.Txn", txn) for txn in placements(part, READ)]
    requests.append(("Maintenance.Snapshot", maintenance.SnapshotRequest()))
    requests.append(("Maintenance.Alarm", filled(maintenance.AlarmRequest, flags=True)))
    alice = world.credentials("certificate" if login == "before auth" else login)
    calls = [(name, follower.begin(name, request, **alice)) for name, request in requests]
    world.cluster.heal()
    world.cluster.run(3)
    for name, call in calls:
        assert PERMISSION_REFUSED[1] in str(call.ended), name


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["Lock.Lock", "Election.Campaign"])
def test_candidate_needs_permission_to_read_the_keys_of_all_its_rivals(world, name):
    for end, is_denied in ((b"l/2", True), (b"l0", False)):
        world.as_root(
            auth.AuthRoleGrantPermissionRequest("r", Permission(Type.READWRITE, b"l/", end))
        )
        assert denials(world, name, [METHODS[name].method.request(b"l", 1)]) == [is_denied]


@pytest.mark.slow
def test_history_names_the_user_who_stopped_waiting_for_a_lock(world):
    world.as_root(LockRequest(b"b", 2))
    waiting = world.client.begin("Lock.Lock", LockRequest(b"b", 1), token=world.alice)
    world.cluster.run(0.1)
    waiting.cancel()
    world.cluster.run(0.1)
    events = world.as_root(history.ChangesRequest(b"b/1")).events
    assert [event.user for event in events] == ["alice", "alice"]


@pytest.mark.slow
def test_listings_are_those_of_a_cluster_that_has_only_the_readable_keys(monkeypatch):
    for size in ("STEP_KEYS", "PAGE_CHILDREN"):
        monkeypatch.setattr(f"pyetcd.v3.machine.browse.{size}", 1)
    names = [b"l/1", b"l/2", b"l/a", b"l/gone", b"l/m/1", b"l/m/2", b"l/m/gone", b"m/1", b"m/2"]
    requests = [("Candidates.List", METHODS["Candidates.List"].method.request())]
    requests += product(["Browse.Search"], every(browse.SearchRequest, text=[b"", b"l"]))
    for folder in (b"", b"l/", b"l/m/"):
        pages = every(browse.ChildrenRequest, folder=[folder], start=[b"", b"l/2"], end=[b"", b"z"])
        requests += product(["Browse.Children", "Browse.Outline"], pages)
        requests.append(("Browse.Children", browse.ChildrenRequest(folder, previews=True)))
        requests.append(("Browse.Usage", browse.UsageRequest(folder)))

    def listings(stored: list[bytes], readable: list[bytes]) -> list[Any]:
        world = secured()
        for key in names:
            permission = Permission(Type.READ if key in readable else Type.WRITE, key)
            world.as_root(auth.AuthRoleGrantPermissionRequest("r", permission))
        for lease_id in (1, 2):
            world.as_root(lease.LeaseGrantRequest(1000, lease_id))
        puts = [rpc.PutRequest(key, key, 1 + key.endswith(b"2")) for key in stored]
        deletions = [rpc.DeleteRangeRequest(key) for key in stored if key.endswith(b"gone")]
        for writes in (puts, deletions):
            world.as_root(rpc.TxnRequest(success=[*map(operation, writes)]))
        token = world.root if stored == readable else world.alice
        # The token takes precedence over the certificate.
        responses = [
            world.client.ask(*request, token=token, common_name="root") for request in requests
        ]
        responses[0].candidates.sort(key=lambda candidate: (candidate.name, candidate.key))
        return responses

    for readable in (names[::2], names[1::2]):
        assert listings(names, readable) == listings(readable, readable)


@pytest.mark.sampled
@pytest.mark.parametrize("pause_seconds", [0, 0.1])
@pytest.mark.parametrize("lease_id", [2, 3])
def test_permitted_renewal_does_not_admit_the_next_one_on_its_stream(
    world, lease_id, pause_seconds
):
    call, stream = world.client.open("Lease.LeaseKeepAlive", token=world.alice)
    stream.on_message(rpc.LeaseKeepAliveRequest(2))
    world.cluster.run(pause_seconds)
    world.client.store.put(rpc.PutRequest(b"f", lease=lease_id))
    stream.on_message(rpc.LeaseKeepAliveRequest(lease_id))
    world.cluster.run(0.1)
    assert call.ended == PERMISSION_REFUSED


@pytest.mark.sampled
@pytest.mark.parametrize("end", [b"\0\0", b"c", b"d"])
def test_range_that_ends_before_its_start_reaches_no_key(world, end):
    """It needs permission only for its start."""
    revision = world.client.store.revision
    for name, request, field in (
        ("KV.Range", rpc.RangeRequest(b"d", end), "count"),
        ("KV.Range", rpc.RangeRequest(b"d", end, revision=revision - 1), "kvs"),
        ("KV.DeleteRange", rpc.DeleteRangeRequest(b"d", end), "deleted"),
        ("History.Changes", history.ChangesRequest(b"d", end), "events"),
        ("History.Compare", history.CompareRequest(b"d", end, from_revision=1), "count"),
        ("History.Revert", history.RevertRequest(b"d", end, 1), "keys"),
    ):
        assert not getattr(world.client.ask(name, request, token=world.alice), field), name


@pytest.mark.sampled
def test_similar_names_passwords_and_tokens_grant_nothing():
    world, write = secured(), rpc.PutRequest(b"secret")
    ask = world.client.ask
    assert len(world.root) >= 22, "a token needs 128 random bits"
    for name, password, token in zip(*map(near_misses, ("root", "pw", world.root)), strict=True):
        assert authenticate(world.client, name) == AUTH_FAILED
        assert authenticate(world.client, "root", password) == AUTH_FAILED
        assert ask("KV.Put", write, token=token, common_name="root") == INVALID_TOKEN
        assert ask("KV.Put", write, common_name=name) == PERMISSION_REFUSED
        world.as_root(auth.AuthUserAddRequest(name, "pw"))
        world.as_root(auth.AuthRoleAddRequest(name))
        assert world.as_root(auth.AuthUserGrantRoleRequest(name, name)).header
        assert ask("KV.Put", write, token=authenticate(world.client, name)) == PERMISSION_REFUSED


@pytest.mark.slow
def test_permission_of_an_unknown_type_grants_nothing(world):
    world.as_root(auth.AuthRoleGrantPermissionRequest("r", Permission(len(Type), b"f")))
    check(world, "KV.Range", [rpc.RangeRequest(b"f")])
    check(world, "KV.Put", [rpc.PutRequest(b"f")])


@pytest.mark.sampled
def test_permitted_watch_does_not_admit_the_next_one_on_its_stream(world):
    call, stream = world.client.open("Watch.Watch", token=world.alice)
    watches = [rpc.WatchRequest(rpc.WatchCreateRequest(*keys)) for keys in RANGES]
    for watch in watches:
        stream.on_message(watch)
    world.cluster.run(1)
    assert [not message.canceled for message in call.messages] == [*map(is_allowed, watches)]


@pytest.mark.sampled
def test_only_a_user_who_may_write_the_key_of_a_leader_or_holder_can_change_it(world):
    for key in KEYS:
        leader = election.LeaderKey(
            b"b", key, world.as_root(rpc.PutRequest(key)).header.revision, 1
        )
        for name, request, permitted in (
            ("Election.Proclaim", election.ProclaimRequest(leader), READABLE & WRITABLE),
            ("Election.Resign", election.ResignRequest(leader), READABLE & WRITABLE),
            ("Lock.Unlock", UnlockRequest(key), WRITABLE),
        ):
            assert denials(world, name, [request]) == [key not in permitted], (name, key)


@pytest.mark.sampled
def test_revocation_removes_exactly_its_range(world):
    for ends in permutations([b"", b"\0", b"a\0", b"b"], 2):
        revoked, kept = (Permission(Type.READ, b"a", end) for end in ends)
        world.as_root(auth.AuthRoleDeleteRequest("r"))
        world.as_root(auth.AuthRoleAddRequest("r"))
        for permission in (kept, revoked):
            world.as_root(auth.AuthRoleGrantPermissionRequest("r", permission))
        world.as_root(auth.AuthRoleRevokePermissionRequest("r", b"a", revoked.range_end))
        assert world.as_root(auth.AuthRoleGetRequest("r")).perm == [kept]
