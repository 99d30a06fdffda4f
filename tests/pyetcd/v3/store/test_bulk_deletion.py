"""Each reader of the history sees a bulk deletion as the tombstones that it stands for."""

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from pyetcd.v3.machine.loading import NO_HISTORY, Trimmer
from pyetcd.v3.store import RangeWatcher, Store
from pyetcd.v3.store.bulk_deletion import BULK_KEYS
from tests.pyetcd.v3 import shapes

KEYS = [b"k%03d" % number for number in range(3 * BULK_KEYS)]


def transaction(*requests: PutRequest | DeleteRangeRequest | RangeRequest) -> TxnRequest:
    return TxnRequest(success=[*map(shapes.operation, requests)])


def filled(keys: list[bytes] = KEYS) -> Store:
    """Return a store at revision 2, in which each key is its own value."""
    store = Store()
    store.txn(transaction(*(PutRequest(key, key) for key in keys)))
    return store


def emptied(keys: list[bytes] = KEYS) -> Store:
    """Return a store whose keys were deleted in revision 3."""
    store = filled(keys)
    store.delete_range(DeleteRangeRequest(b"k", b"l"))
    return store


def test_digest_covers_the_value_of_the_last_deleted_key():
    assert emptied().last_replaced_value() == KEYS[-1]


def test_transaction_counts_the_keys_from_before_its_own_deletion():
    read = RangeRequest(b"k", b"l", revision=2, count_only=True)
    response = filled().txn(transaction(DeleteRangeRequest(b"k", b"l"), read))
    assert response.responses[1].response_range.count == len(KEYS)


def test_compacted_deletion_names_its_keys_until_it_is_discarded():
    store = emptied()
    store.put(PutRequest(b"a"))
    store.compact(4, is_automatic=True)
    changes = [change for page in store.history.pages_before(4) for change in page]
    assert [change.key for change in changes if change.is_deletion] == KEYS


def test_deletion_that_is_compacted_while_it_loads_leaves_only_recreated_keys():
    store = emptied()
    store.put(PutRequest(KEYS[-2]))
    store.put(PutRequest(b"a"))
    loaded = finish(Store.restore_in_steps(store.capture(), Trimmer(NO_HISTORY).trim))
    loaded.check()
    assert loaded.keys.first_names(b"k", b"l", len(KEYS)) == [KEYS[-2]]


def test_ranges_that_were_deleted_in_descending_order_load_with_their_own_values():
    store, middle = filled(), KEYS[BULK_KEYS]
    store.txn(transaction(DeleteRangeRequest(middle, b"l"), DeleteRangeRequest(b"k", middle)))
    loaded = finish(Store.restore_in_steps(store.capture()))
    assert [loaded.keys.get_at(key, 2).value for key in KEYS] == KEYS


def test_watcher_finds_its_few_keys_in_a_deletion_of_many():
    store, events = emptied([b"k%03d" % number for number in range(300)]), []
    watcher = RangeWatcher(b"k200", b"k202", 3, lambda _, found: events.extend(found), bool)
    while not store.watch(watcher, 10):
        pass
    assert [(event.kv.key, event.is_deletion) for event in events] == [
        (b"k200", True),
        (b"k201", True),
    ]
