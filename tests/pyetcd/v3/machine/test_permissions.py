"""The permissions that requests need."""

from itertools import combinations, product
from random import Random

import pytest

from pyetcd.protocol.messages.rpc import (
    PutRequest,
)
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.machine.permissions import ALL_KEYS, Access, KeyRange, KeyRanges, may_put
from pyetcd.v3.store.leases import Lease, Leases

BOUNDS = [b"a", b"a\0", b"b", b"c"]
# Each bound, and a key in each gap between them
KEYS = [b"0", b"a", b"a\0", b"aa", b"b", b"ba", b"c", b"ca"]
RANGES = [*combinations(BOUNDS, 2), *product(BOUNDS, (b"", b"\0"))]


def keys_in(*ranges: KeyRange) -> set[bytes]:
    return {
        key
        for start, end in ranges
        for key in KEYS
        if key == start or (start < key and (end == b"\0" or key < end))
    }


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("count", range(4))
def test_union_of_ranges_behaves_like_the_set_of_their_keys(count: int) -> None:
    for granted in combinations(RANGES, count):
        ranges, permitted = KeyRanges(granted), keys_in(*granted)
        for requested in RANGES:
            keys = keys_in(requested)
            assert ranges.contain(*requested) == (keys <= permitted)
            assert KeyRanges([requested]).contain_all(ranges) == (permitted <= keys)
            if requested[1]:
                assert keys_in(*ranges.within(*requested)) == keys & permitted
        for keys in map(set, combinations(KEYS, 3)):
            assert ranges.first_outside(keys) in (keys - permitted or {None})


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
        key = random.choice(keys)
        if random.random() < 0.45:
            leases.attach(key, 1)
            attached.add(key)
        else:
            leases.detach(key, 1)
            attached.discard(key)
        for writable, own in random.sample(users, 2):
            assert lease.is_within(writable) == (attached <= own)


def test_attaching_and_detaching_keys_reaches_every_lease_and_every_cached_user() -> None:
    leases, users = Leases(), [KeyRanges([(b"a", b"b")]) for _ in range(3)]
    for lease_id in (1, 2, 3):
        leases.add(Lease(lease_id, 60, 0))
        leases.attach(b"a%d" % lease_id, lease_id)
    assert all(map(leases.are_within, users))
    for lease in leases:
        lease.attach(b"x%d" % lease.id)
        assert not any(map(lease.is_within, users))
    for lease in leases:
        leases.detach(b"x%d" % lease.id, lease.id)
    assert all(map(leases.are_within, users))
