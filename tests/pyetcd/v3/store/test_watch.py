"""Rules of watchers that random requests do not reach; see `test_model.py`."""

import sys
from functools import partial

import pytest

from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.store import KeyChange, RangeWatcher, Store
from pyetcd.v3.store.watchers import AT_ONCE_BYTES, LISTED_BYTES, Watchers
from tests.support.executed_lines import counts_lines, lines_of


class Client:
    """Collects the revisions and keys that a watcher receives."""

    def __init__(self, store: Store, start_revision: int, range_end: bytes = b"\0") -> None:
        self.received: list[tuple[int, list[bytes]]] = []
        self.store = store
        self.watcher = RangeWatcher(b"a", range_end, start_revision, self.receive, lambda: None)
        assert store.watch(self.watcher, 100)

    def receive(self, revision: int, changes: list[KeyChange]) -> None:
        self.received.append((revision, [change.kv.key for change in changes]))


def put(store: Store, *keys: bytes) -> None:
    store.txn(TxnRequest(success=[RequestOp(request_put=PutRequest(key, b"v")) for key in keys]))


def test_watcher_with_a_future_start_revision_receives_nothing_earlier() -> None:
    store = Store()
    client = Client(store, 4)
    put(store, b"a")
    put(store, b"a", b"b")
    assert client.received == []
    put(store, b"c", b"b")
    assert client.received == [(4, [b"c", b"b"])]


def test_watch_from_compacted_revision_is_refused() -> None:
    store = Store()
    put(store, b"a")
    put(store, b"a")
    store.compact(3)
    assert Client(store, 3).received == [(3, [b"a"])]
    with pytest.raises(V3Error, match="has been compacted"):
        Client(store, 2)


def test_removed_watcher_resumes_where_it_stopped() -> None:
    """Slow clients are removed, and read the history later."""
    store = Store()
    client = Client(store, 2)
    put(store, b"a")
    store.unwatch(client.watcher)
    store.unwatch(client.watcher)
    put(store, b"b")
    assert client.received == [(2, [b"a"])]
    assert store.watch(client.watcher, 100)
    assert client.received == [(2, [b"a"]), (3, [b"b"])]


def test_watcher_that_is_removed_while_overdue_resumes_with_what_it_missed() -> None:
    store = Store()
    late, other = Client(store, 2), Client(store, 2)
    late.watcher.is_ready = lambda: False
    other.watcher.on_changes = lambda revision, changes: store.unwatch(late.watcher)
    put(store, b"a")
    assert store.watch(late.watcher, 100)
    assert late.received == [(2, [b"a"])]


def test_watcher_removed_by_another_one_receives_nothing() -> None:
    store = Store()
    first, second = Client(store, 2), Client(store, 2)
    first.watcher.on_changes = lambda revision, changes: store.unwatch(second.watcher)
    put(store, b"a")
    put(store, b"a", b"b")
    assert second.received == []
    store.check()


def past_changes(store: Store) -> list[list[KeyChange]]:
    """Return what a watcher receives in each call."""
    received: list[list[KeyChange]] = []
    watcher = RangeWatcher(
        b"a", b"\0", 2, lambda _, changes: received.append(changes), lambda: None
    )
    while not store.watch(watcher, 100):
        pass
    return received


def test_past_changes_are_batched_below_the_grpc_message_limit() -> None:
    """Clients of gRPC refuse more than 4 MiB, and would ask for the same changes for ever."""
    store = Store()
    for number in range(40):
        store.put(PutRequest(b"a", bytes(8_000 if number % 9 else 1_900_000)))
    received = past_changes(store)
    revisions = [change.kv.mod_revision for changes in received for change in changes]
    assert revisions == [*range(2, 42)]
    sizes = [sum(change.size for change in changes) for changes in received]
    assert max(size for size, changes in zip(sizes, received, strict=True) if changes[1:]) < 1 << 16
    assert len(received) < 30


def test_watcher_receives_a_large_revision_in_a_batch_of_its_own() -> None:
    store = Store()
    put(store, b"a")
    puts = [
        RequestOp(request_put=PutRequest(b"b%d" % number, bytes(900_000))) for number in range(7)
    ]
    store.txn(TxnRequest(success=puts))
    put(store, b"a")
    assert [len(changes) for changes in past_changes(store)] == [1, 7, 1]


def test_change_finds_the_watchers_of_its_prefixes() -> None:
    store = Store()
    ranges = {
        b"\0": b"\0",
        b"a": b"b",
        b"a\xff": b"b",
        b"a/": b"a0",
        b"a/b": b"a/c",
        b"a/b/c": b"a/b/d",
        b"a/a": b"a/z",
    }
    watchers = []
    found: list[bytes] = []
    for key, end in ranges.items():
        watcher = RangeWatcher(key, end, 2, lambda *_, key=key: found.append(key), lambda: None)
        watchers.append(watcher)
        assert store.watch(watcher, 1)
    put(store, b"a/b")
    assert sorted(found) == [b"\0", b"a", b"a/", b"a/a", b"a/b"]
    store.check()
    for watcher in watchers:
        store.unwatch(watcher)
    put(store, b"a/b")
    assert len(found) == 5
    store.check()


@pytest.mark.slow
@counts_lines
def test_change_does_not_visit_the_range_watchers_of_other_keys() -> None:
    def lines(store: Store) -> int:
        return lines_of(lambda: [store.put(PutRequest(b"w05000", b"")) for _ in range(100)])

    store = Store()
    watchers = [
        RangeWatcher(b"w%05d" % number, b"w%05d" % (number + 3), 0, lambda *_: None, lambda: None)
        for number in range(10_000)
    ]
    store.watch(watchers[0], 1)
    alone = lines(store)
    for watcher in watchers[1:]:
        watcher.next_revision = store.revision + 1
        store.watch(watcher, 1)
    watched = lines(store)
    for watcher in watchers[1:]:
        store.unwatch(watcher)
    assert watched < 20 * alone
    assert lines(store) < 2 * alone
    store.check()


def test_ended_watchers_leave_no_empty_slots_for_each_change_to_scan() -> None:
    index = Watchers()
    watchers = [RangeWatcher(b"a", b"b", 0, lambda *_: None, lambda: None) for _ in range(1000)]
    for watcher in watchers:
        index.add(watcher)
    for watcher in watchers[1:]:
        index.remove(watcher, 1)
    (group,) = index._groups()
    assert sys.getsizeof(group) < 1000


@pytest.mark.parametrize("many", [10, 1000])
def test_watchers_receive_their_part_of_a_large_deletion(many: int) -> None:
    store = Store()
    keys = [b"k%04d" % number for number in range(many)]
    put(store, *keys)
    ranges = [(b"k", b"l"), (b"k0003", b""), (b"k0002", b"k0005"), (b"k0007", b"\0"), (b"x", b"y")]
    received: dict[bytes, list[bytes]] = {}
    for key, end in ranges:

        def receive(revision: int, changes: list[KeyChange], key: bytes = key) -> None:
            assert revision == store.revision
            assert all(change.is_deletion and change.prev_kv is not None for change in changes)
            received[key] = [change.kv.key for change in changes]

        assert store.watch(RangeWatcher(key, end, 3, receive, lambda: None), 1)
    deleted = store.delete_range(DeleteRangeRequest(b"k", b"l", prev_kv=True))
    assert deleted.deleted == many
    assert [kv.key for kv in deleted.prev_kvs] == keys
    assert received == {b"k": keys, b"k0003": keys[3:4], b"k0002": keys[2:5], b"k0007": keys[7:]}
    store.check()


def test_watchers_share_encoded_events() -> None:
    store = Store()
    encoded = []
    for _ in range(2):
        client = Client(store, 2)
        client.watcher.on_changes = lambda revision, changes: encoded.append(
            changes[0].encode(with_prev_kv=True)
        )
    put(store, b"a")
    put(store, b"a")
    assert encoded[0] is encoded[1]
    assert encoded[2] is encoded[3]


def test_thousands_of_changes_reach_thousands_of_watchers_in_few_steps() -> None:
    """Watchers of the same changes share a list, and there are not too many lists."""
    store = Store()
    lists: list[list[KeyChange]] = []
    late: list[int] = []
    ends = [b"l"] * 2000 + [b"k%04d" % number for number in range(2000)]
    for number, end in enumerate(ends):
        watcher = RangeWatcher(
            b"k",
            end,
            0,
            lambda _, changes: lists.append(changes),
            lambda number=number: late.append(number),
        )
        store.watch(watcher, 1)
    keys = [b"k%04d" % (number * 7 % 2000) for number in range(2000)]
    put(store, *keys)
    assert [change.kv.key for change in lists[0]] == keys
    assert len(lists) + len(late) == len(ends) - 1
    assert sum(map(len, {id(changes): changes for changes in lists}.values())) < 100_000
    assert store.watcher_count == len(ends) - len(late)


@pytest.mark.slow
@pytest.mark.every_build
def test_watchers_of_a_very_large_revision_catch_up() -> None:
    """Others need not wait until each watcher has its list of changes."""
    store = Store()
    keys = [b"k%05d" % number for number in range(AT_ONCE_BYTES // LISTED_BYTES + 1)]
    put(store, *keys)
    received: dict[str, list[bytes]] = {"all": [], "one": []}
    outdated: list[RangeWatcher] = []
    for name, end in (("all", b"l"), ("one", b"")):

        def receive(_: int, changes: list[KeyChange], name: str = name) -> None:
            received[name] += [change.kv.key for change in changes]

        watcher = RangeWatcher(keys[0], end, store.revision + 1, receive, lambda: None)
        watcher.on_outdated = partial(outdated.append, watcher)
        assert store.watch(watcher, 1)
    store.delete_range(DeleteRangeRequest(b"k", b"l"))
    assert received == {"all": [], "one": keys[:1]}
    [late] = outdated
    while not store.watch(late, 1000):
        assert received["all"] == []
    assert received["all"] == keys
    store.check()
