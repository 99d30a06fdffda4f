"""Compares the store with the model, on random requests and on all short sequences."""

from itertools import permutations, product
from math import ceil
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import (
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
)
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.machine.requests import check_put, check_txn
from pyetcd.v3.store import RangeWatcher, Store
from tests.pyetcd.v3 import shapes
from tests.pyetcd.v3.store.model import Event, Model

SECOND = 1_000_000_000

keys = st.sampled_from([b"a", b"ab", b"b", b"c"])
range_ends = st.sampled_from([b"", b"", b"ab", b"c", b"d", b"\0"])
values = st.sampled_from([b"", b"1", b"2"])
revisions = st.integers(-1, 9)
lease_ids = st.integers(-1, 2)
booleans = st.booleans()


def is_valid_put(request: PutRequest) -> bool:
    try:
        check_put(request)
    except V3Error:
        return False
    return True


def is_valid(operation: RequestOp) -> bool:
    try:
        check_txn(TxnRequest(success=[operation]), 100)
    except V3Error:
        return False
    return True


ranges = st.builds(
    RangeRequest,
    keys,
    range_ends,
    limit=st.integers(-1, 3),
    revision=st.just(0) | revisions,
    sort_order=st.integers(0, 2),
    sort_target=st.integers(0, 4),
    keys_only=booleans,
    count_only=booleans,
    min_mod_revision=st.just(0) | revisions,
    max_mod_revision=st.just(0) | revisions,
    min_create_revision=st.just(0) | revisions,
    max_create_revision=st.just(0) | revisions,
)
plain_ranges = st.builds(RangeRequest, keys, range_ends, limit=st.integers(0, 3))
puts = st.builds(PutRequest, keys, values, st.just(0) | lease_ids, booleans, booleans, booleans)
puts = (st.builds(PutRequest, keys, values, lease_ids) | puts).filter(is_valid_put)
simple_puts = st.builds(RequestOp, request_put=st.builds(PutRequest, keys, lease=lease_ids))
deletions = st.builds(DeleteRangeRequest, keys, range_ends, booleans)
compares = st.one_of(
    st.builds(Compare, st.integers(0, 3), st.just(target), keys, range_end=range_ends, **operand)
    for target, operand in enumerate(
        (
            {"version": st.integers(0, 2)},
            {"create_revision": revisions},
            {"mod_revision": revisions},
            {"value": values},
            {"lease": lease_ids},
        )
    )
)
operations = st.one_of(
    st.builds(RequestOp, request_range=plain_ranges),
    st.builds(RequestOp, request_range=ranges),
    st.builds(RequestOp, request_put=puts),
    st.builds(RequestOp, request_delete_range=deletions),
)


def transactions(nested: st.SearchStrategy[RequestOp]) -> st.SearchStrategy[RequestOp]:
    branches = st.lists(nested, max_size=3)
    requests = st.builds(TxnRequest, st.lists(compares, max_size=2), branches, branches)
    return st.builds(RequestOp, request_txn=requests)


requests = st.recursive(operations, transactions, max_leaves=6).filter(is_valid)
steps = st.one_of(
    requests,
    requests,
    simple_puts,
    st.tuples(st.just("compact"), revisions),
    st.tuples(st.just("discard"), st.integers(1, 4)),
    st.tuples(st.just("grant"), st.sampled_from([-1, 1, 2]), st.integers(1, 5)),
    st.tuples(st.just("revoke"), lease_ids),
    st.tuples(st.just("renew"), st.lists(lease_ids)),
    st.tuples(st.just("wait"), st.integers(1, 4)),
    st.tuples(st.just("watch"), keys, range_ends, revisions, st.integers(1, 3)),
    st.tuples(st.just("restore")),
)


def plain(kv: KeyValue) -> KeyValue:
    """Return a copy that has no previous version, and equals the model's."""
    return KeyValue.decode(kv.encode())


class Watch:
    """A watch, and the events that it received."""

    def __init__(self, store: Store, key: bytes, range_end: bytes, start_revision: int) -> None:
        self.start_revision = start_revision
        self.events: list[Event] = []
        self.prev_kvs: list[KeyValue | None] = []
        self.responses: list[int] = []
        self.watcher = RangeWatcher(key, range_end, start_revision, self.receive, self.resume)
        self.store = store
        self.resume()

    def resume(self) -> None:
        while not self.store.watch(self.watcher, 2):
            pass

    def receive(self, revision, changes) -> None:
        assert not self.responses or self.responses[-1] < revision, "a revision came in two parts"
        self.responses.append(revision)
        for change in changes:
            event = change.event(with_prev_kv=True)
            assert event.kv is not None
            kv = None if event.type else plain(event.kv)
            self.events.append(Event(event.kv.mod_revision, event.kv.key, kv))
            self.prev_kvs.append(event.prev_kv and plain(event.prev_kv))

    def verify(self, model: Model) -> None:
        expected = [
            event
            for event in model.events
            if event.revision >= self.start_revision and self.watcher.matches(event.key)
        ]
        assert self.events == expected
        for event, prev_kv in zip(self.events, self.prev_kvs, strict=True):
            if prev_kv is not None:
                assert prev_kv == model.states[event.revision - 1][event.key]
            elif event.revision > model.compact_revision:
                assert event.key not in model.states[event.revision - 1]


def result_of(function, *arguments):
    try:
        return function(*arguments)
    except V3Error as error:
        return error.code, error.message


def execute(store: Store, operation: RequestOp):
    """Execute an operation by the method for requests of its kind."""
    if operation.request_range is not None:
        return store.range(operation.request_range)
    if operation.request_put is not None:
        return store.put(operation.request_put)
    if operation.request_delete_range is not None:
        return store.delete_range(operation.request_delete_range)
    return store.txn(operation.request_txn)


def execute_on_model(model: Model, operation: RequestOp):
    response = model.execute(operation)
    return (
        response.response_range
        or response.response_put
        or response.response_delete_range
        or response.response_txn
    )


def compare_with_model(steps):
    store, model = Store(), Model()
    watches: list[Watch] = []
    now = 0
    for id in (1, -1):
        store.grant_lease(id, 5, now)
        model.grant_lease(id, 5, now)
    for step in steps:
        match step:
            case RequestOp():
                expected = result_of(execute_on_model, model, step)
                assert result_of(execute, store, step) == expected
            case ("compact", revision):
                expected = result_of(model.compact, revision)
                assert result_of(store.compact, revision) == expected
            case ("discard", limit):
                store.discard(limit)
            case ("grant", id, ttl):
                expected = result_of(model.grant_lease, id, ttl, now)
                assert result_of(store.grant_lease, id, ttl, now) == expected
            case ("revoke", id):
                expected = result_of(model.revoke_lease, id)
                assert result_of(store.revoke_lease, id) == expected
            case ("renew", ids):
                assert store.renew_leases(ids, now) == model.renew_leases(ids, now)
            case ("wait", seconds):
                now += seconds * SECOND
                for time in (now - 1, now):
                    model.expire(time)
                    for _ in range(3):  # once for each lease, however many keys it has
                        store.expire(time, 1)
                    assert len(store.leases) == len(model.leases)
            case ("watch", key, range_end, start_revision, _):
                if start_revision >= max(1, model.compact_revision):
                    watches.append(Watch(store, key, range_end, start_revision))
            case ("restore",):
                store.discard(10_000)
                chunks = list(store.capture())
                restored = finish(Store.restore_in_steps(iter(chunks)))
                assert list(restored.capture()) == chunks
                store.install(restored)
        store.check()
        assert store.revision == model.revision
        attached = {(key, lease.id) for lease in store.leases for key in lease.keys}
        assert attached == {(key, kv.lease) for key, kv in model.present.items() if kv.lease}
        assert store.next_expiration() == min(model.leases.values(), default=[None])[0]
    for watch in watches:
        watch.verify(model)
    for revision in range(max(1, model.compact_revision), model.revision + 1):
        contents = [kv for _, kv in sorted(model.states[revision].items())]
        response = store.range(RangeRequest(b"a", b"\0", revision=revision))
        assert response == RangeResponse(store.header(), contents, count=len(contents))
    assert {lease.id: (lease.expiration, lease.ttl) for lease in store.leases} == model.leases


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(st.lists(steps, min_size=15, max_size=40))
def test_store_equals_model_after_random_requests(steps):
    compare_with_model(steps)


# What can happen to the key `a` and its lease -1. Clients may choose negative IDs.
LEASE_EVENTS = [
    *(shapes.operation(PutRequest(b"a", b"1", lease)) for lease in (0, -1, 1)),
    shapes.operation(PutRequest(b"a", b"2", ignore_lease=True)),
    shapes.operation(PutRequest(b"a", lease=1, ignore_value=True)),
    *(shapes.operation(DeleteRangeRequest(b"a", end)) for end in (b"", b"c")),
    ("grant", -1, 7),
    ("revoke", -1),
    ("renew", [3, -1]),
    ("wait", 3),
    ("compact", 4),
    ("restore",),
]


@pytest.mark.sampled
@pytest.mark.parametrize("first", LEASE_EVENTS)
def test_key_is_deleted_only_with_its_current_lease_after_any_three_events(first):
    leases = {b"a": -1, b"b": -1, b"c": 1}
    puts = [shapes.operation(PutRequest(key, b"1", lease)) for key, lease in leases.items()]
    for events in product(LEASE_EVENTS, repeat=2):
        compare_with_model([*puts, first, *events, ("wait", 2), ("revoke", -1)])


@pytest.mark.sampled
@pytest.mark.parametrize("leases", [[-1], [0, -1, 1]])
@pytest.mark.parametrize(
    "removal", [shapes.operation(DeleteRangeRequest(b"a1", b"b")), ("revoke", -1), ("wait", 5)]
)
def test_removal_covers_more_keys_than_fit_into_a_page_or_a_chunk(leases, removal):
    puts = [PutRequest(b"a%d" % n, lease=leases[n % len(leases)]) for n in range(1100)]
    fill = shapes.operation(TxnRequest(success=[*map(shapes.operation, puts)]))
    compare_with_model([fill, LEASE_EVENTS[0], ("compact", 3), ("restore",), removal, ("wait", 5)])


def steps_around_large_deletions(random: Random):
    """Yield steps that write, delete, compact and reload dozens of keys at a time."""

    def some_range() -> tuple[bytes, bytes]:
        start = random.randrange(30)
        return b"a%02d" % start, b"a%02d" % (start + random.randrange(1, 40))

    def some_puts() -> list[PutRequest]:
        numbers = random.sample(range(50), random.choice([1, 50]))
        return [PutRequest(b"a%02d" % n, random.randbytes(1), random.randrange(2)) for n in numbers]

    def txn(*requests) -> RequestOp:
        return shapes.operation(TxnRequest(success=[*map(shapes.operation, requests)]))

    for revision in range(1, 12):
        first, second = (DeleteRangeRequest(*some_range(), prev_kv=True) for _ in range(2))
        read = RangeRequest(*some_range(), revision=revision)
        yield txn(*some_puts())
        yield random.choice([txn(first), txn(first, *some_puts(), second, read), ("revoke", 1)])
        yield ("grant", 1, 5)
        yield ("watch", *some_range(), 2 * revision - random.randrange(4), 1)
        yield random.choice([("compact", 2 * revision), txn(read), ("restore",)])
        yield ("discard", random.randrange(1, 200))


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(15))
def test_store_equals_model_around_large_deletions(seed):
    compare_with_model(steps_around_large_deletions(Random(seed)))


def test_watchers_of_overlapping_ranges_receive_only_their_own_keys():
    fill = TxnRequest(success=[shapes.operation(PutRequest(key)) for key in (b"a", b"b", b"c")])
    writes = [*map(shapes.operation, [PutRequest(b"b"), fill, DeleteRangeRequest(b"a", b"d")])]
    watches = [("watch", key, end, 1, 1) for key, end in ((b"a", b"c"), (b"b", b"d"), (b"b", b""))]
    for order in permutations(fill.success):
        fill.success = [*order]
        compare_with_model([*watches, *writes, *watches])


@pytest.mark.parametrize("key_count", [0, 2])
def test_expiry_stops_once_its_leases_and_their_keys_reach_the_limit(key_count):
    """Members of all releases must stop at the same lease."""
    for limit in range(5):
        store = Store()
        for lease in range(1, 6):
            store.grant_lease(lease, 1, 0)
            for number in range(key_count):
                store.put(PutRequest(b"%d/%d" % (lease, number), lease=lease))
        store.expire(SECOND, limit)
        assert store.expired_leases == 5 - len(store.leases) == ceil(limit / (1 + key_count))


@pytest.mark.slow
def test_compaction_of_a_deletion_never_discards_or_revives_a_later_version():
    put, deletion = map(shapes.operation, [PutRequest(b"a"), DeleteRangeRequest(b"a")])
    other = shapes.operation(PutRequest(b"b"))
    for revision, *events in product(
        [3, 4, 5], *[[put, deletion, ("discard", 9), ("restore",)]] * 3
    ):
        compare_with_model([put, deletion, other, events[0], ("compact", revision), *events[1:]])
