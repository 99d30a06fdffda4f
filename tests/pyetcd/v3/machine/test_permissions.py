"""The permissions that requests need."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth_service import (
    AuthRoleGetRequest,
    AuthUserGetRequest,
    AuthUserListRequest,
)
from pyetcd.protocol.messages.cluster import MemberAddRequest, MemberListRequest
from pyetcd.protocol.messages.lease import (
    LeaseGrantRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from pyetcd.protocol.messages.maintenance import (
    AlarmAction,
    AlarmRequest,
    DefragmentRequest,
    SnapshotRequest,
    StatusRequest,
)
from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    LeaseKeepAliveRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
)
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.machine.permissions import ALL_KEYS, Access, KeyRange, KeyRanges, may_put
from pyetcd.v3.methods import BY_REQUEST
from pyetcd.v3.store.leases import Lease, Leases

KEYS = [bytes((first, *rest)) for first in b"\0ab" for rest in ((), b"\0", b"a", b"b")]


def keys_in(key: bytes, range_end: bytes) -> set[bytes]:
    """Return those of `KEYS` that a request with this range selects."""
    if not range_end:
        return {key}
    return {
        candidate
        for candidate in KEYS
        if key <= candidate and (range_end == b"\0" or candidate < range_end)
    }


_keys = st.sampled_from(KEYS)
_ranges = st.tuples(_keys, st.sampled_from([b"", *KEYS])).filter(
    lambda bounds: bounds[1] in (b"", b"\0") or bounds[0] < bounds[1]
)


@pytest.mark.slow
@pytest.mark.every_build
@given(st.lists(_ranges, max_size=5), _ranges)
def test_set_contains_a_range_if_it_contains_all_its_keys(
    granted: list[KeyRange], requested: KeyRange
) -> None:
    is_contained = KeyRanges(granted).contain(*requested)
    permitted = set().union(*(keys_in(*bounds) for bounds in granted))
    if is_contained:
        assert keys_in(*requested) <= permitted
    elif not requested[1]:
        assert requested[0] not in permitted


def test_adjacent_ranges_are_merged() -> None:
    ranges = KeyRanges([(b"c", b"e"), (b"a", b"c"), (b"e", b""), (b"x", b"")])
    assert ranges.contain(b"a", b"e\0")
    assert not ranges.contain(b"a", b"f")
    assert not ranges.contain(b"a", b"\0")
    assert not ranges.contain(b"x", b"y")
    assert KeyRanges([(b"m", b"\0"), (b"n", b"o")]).contain(b"n", b"\0")


# ---------------------------------------------------------------------------------- requests

LEASES = Leases()
for lease_id, key in ((1, b"w"), (2, b"secret")):
    LEASES.add(Lease(lease_id, 60, 0))
    LEASES.attach(key, lease_id)


def is_permitted(request: Message, *, is_root: bool = False) -> bool:
    """Tell whether a user may send a request who can read `r` and `rw`, and write `w` and `rw`."""
    readable = KeyRanges([(b"r", b""), (b"rw", b"")])
    writable = KeyRanges([(b"w", b""), (b"rw", b"")])
    access = Access("alice", ("own",), is_root=is_root, readable=readable, writable=writable)
    try:
        access.check(BY_REQUEST[type(request)].permission, request, LEASES)
    except V3Error:
        return False
    return True


def txn(success: RequestOp | None = None, compare: Compare | None = None) -> TxnRequest:
    """Return a transaction that contains another one."""
    inner = TxnRequest(
        [] if compare is None else [compare], failure=[] if success is None else [success]
    )
    return TxnRequest(success=[RequestOp(request_txn=inner)])


@pytest.mark.parametrize(
    "request_",
    [
        RangeRequest(b"r"),
        WatchCreateRequest(b"r"),
        PutRequest(b"w"),
        PutRequest(b"rw", prev_kv=True),
        PutRequest(b"w", lease=1),
        PutRequest(b"w", lease=3),
        DeleteRangeRequest(b"w"),
        DeleteRangeRequest(b"rw", prev_kv=True),
        txn(RequestOp(request_put=PutRequest(b"w")), Compare(key=b"r")),
        txn(RequestOp(request_range=RangeRequest(b"r"))),
        txn(RequestOp(request_delete_range=DeleteRangeRequest(b"w"))),
        LeaseGrantRequest(60),
        LeaseRevokeRequest(1),
        LeaseRevokeRequest(3),
        LeaseKeepAliveRequest(1),
        LeaseTimeToLiveRequest(2),
        MemberListRequest(),
        StatusRequest(),
        AlarmRequest(),
        AuthUserGetRequest("alice"),
        AuthRoleGetRequest("own"),
    ],
    ids=repr,
)
def test_user_may_send_request(request_: Message) -> None:
    assert is_permitted(request_)


@pytest.mark.parametrize(
    "request_",
    [
        RangeRequest(b"w"),
        RangeRequest(b"r", b"s"),
        WatchCreateRequest(b"w"),
        WatchCreateRequest(b"r", b"\0"),
        WatchCreateRequest(),
        PutRequest(b"r"),
        PutRequest(b"w", prev_kv=True),
        PutRequest(b"w", lease=2),
        DeleteRangeRequest(b"r"),
        DeleteRangeRequest(b"w", b"\0"),
        DeleteRangeRequest(b"w", prev_kv=True),
        txn(RequestOp(request_put=PutRequest(b"r"))),
        txn(RequestOp(request_put=PutRequest(b"w", prev_kv=True))),
        txn(RequestOp(request_put=PutRequest(b"w", lease=2))),
        txn(RequestOp(request_range=RangeRequest(b"w"))),
        txn(RequestOp(request_delete_range=DeleteRangeRequest(b"r"))),
        txn(RequestOp(request_delete_range=DeleteRangeRequest(b"w", prev_kv=True))),
        txn(compare=Compare(key=b"w")),
        LeaseRevokeRequest(2),
        LeaseKeepAliveRequest(2),
        LeaseTimeToLiveRequest(1, keys=True),
        LeaseLeasesRequest(),
        CompactionRequest(1),
        MemberAddRequest(),
        AlarmRequest(AlarmAction.ACTIVATE),
        DefragmentRequest(),
        SnapshotRequest(),
        AuthUserListRequest(),
        AuthUserGetRequest("root"),
        AuthRoleGetRequest("other"),
    ],
    ids=repr,
)
def test_only_root_may_send_request(request_: Message) -> None:
    assert not is_permitted(request_)
    assert is_permitted(request_, is_root=True)


def test_keys_of_a_lease_are_examined_once_for_each_user():
    """Otherwise, each write with a lease of many keys would delay all other requests."""

    class Counted(KeyRanges):
        examined = 0

        def contain(self, key, range_end=b""):
            self.examined += 1
            return super().contain(key, range_end)

    leases = Leases()
    leases.add(Lease(1, 60, 0))
    for number in range(1000):
        leases.attach(b"w%d" % number, 1)
    first, second = Counted([(b"w", b"x")]), Counted([(b"w", b"x")])
    for number in range(100):
        for writable in (first, second):
            user = Access("u", [], is_root=False, readable=ALL_KEYS, writable=writable)
            user.check(may_put, PutRequest(b"w%d" % number, lease=1), leases)
            leases.attach(b"w-%d" % number, 1)
    assert first.examined + second.examined < 3000
    leases.attach(b"secret", 1)
    with pytest.raises(V3Error):
        user.check(may_put, PutRequest(b"w", lease=1), leases)


def test_lease_caches_the_permissions_of_sixteen_users() -> None:
    lease = Lease(1, 60, 0)
    lease.attach(b"k")
    users = [KeyRanges([(b"k", b"l")]) for _ in range(17)]
    assert all(lease.is_within(keys) for keys in users)
    assert [keys for keys, _ in lease._checked] == users[1:]


def test_permission_for_the_keys_of_a_lease_is_cached() -> None:
    """Also a missing one, because a client can repeat its request as often as it likes."""
    lease = Lease(1, 60, 0)
    names = {b"k%d" % number for number in range(1000)}
    for name in names:
        lease.attach(name)

    class Counted(KeyRanges):
        count = 0

        def contain(self, key: bytes, range_end: bytes = b"") -> bool:
            Counted.count += 1
            return super().contain(key, range_end)

    all_keys, others = Counted([(b"k", b"l")]), Counted([(b"a", b"k5"), (b"k6", b"l")])
    for _ in range(1000):
        assert lease.is_within(all_keys)
        assert not lease.is_within(others)
    assert Counted.count < 2000


@pytest.mark.parametrize("seed", range(4))
def test_cached_permission_for_a_lease_always_matches_its_current_keys(seed: int) -> None:
    random, leases, attached = Random(seed), Leases(), set()
    leases.add(lease := Lease(1, 60, 0))
    keys = [b"a", b"b", b"c", b"d"]
    # Either all users fit into the cache, or they displace each other.
    allowed = [random.sample(keys, random.randint(1, 4)) for _ in range(20 if seed % 2 else 3)]
    users = [(KeyRanges([(key, b"") for key in own]), {*own}) for own in allowed]
    for _ in range(300):
        key, choice = random.choice(keys), random.random()
        if choice < 0.45:
            leases.attach(key, 1)
            attached.add(key)
        elif choice < 0.8:
            leases.detach(key, 1)
            attached.discard(key)
        else:
            leases.detach_all(detached := random.sample(keys, random.randint(1, 3)))
            attached.difference_update(detached)
        for writable, own in random.sample(users, 2):
            assert lease.is_within(writable) == (attached <= own)
