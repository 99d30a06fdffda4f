"""A watcher that catches up receives all of its changes, and does not pay for those of others."""

import sys
from random import Random

import pytest

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from pyetcd.v3.store import KeyChange, RangeWatcher, Store, history_index
from tests.pyetcd.v3 import shapes
from tests.pyetcd.v3.store.model import Model
from tests.support.executed_lines import counts_lines, lines_of

LIMIT = 250


class Watch:
    """Collects the revision, key and previous value of each event."""

    def __init__(self, store: Store, key: bytes, range_end: bytes, start: int) -> None:
        self.store = store
        self.start = start
        self.events: list[tuple[int, bytes, bytes | None]] = []
        self.watcher = RangeWatcher(key, range_end, start, self._receive, lambda: None)
        self._revision = start - 1

    def _receive(self, revision: int, changes: list[KeyChange]) -> None:
        for change in changes:
            assert self._revision < change.kv.mod_revision <= revision, "a revision came in parts"
            previous = None if change.prev_kv is None else change.prev_kv.value
            self.events.append((change.kv.mod_revision, change.kv.key, previous))
        self._revision = revision

    def catch_up(self, limit: int = LIMIT) -> int:
        """Return the number of steps that it takes."""
        steps = 1
        while not self.store.watch(self.watcher, limit):
            steps += 1
        self.store.unwatch(self.watcher)
        return steps


def put(store: Store, keys: list[bytes]) -> int:
    store.txn(TxnRequest(success=[RequestOp(request_put=PutRequest(key)) for key in keys]))
    return store.revision


def busy_store(rounds: int) -> Store:
    """From revision 3, each of ten parts changes "rare/0", and `rounds` times 100 other keys."""
    store = Store()
    folders = (b"rare", b"quiet")
    put(store, [b"%b/%d" % (folder, number) for folder in folders for number in range(1000)])
    for _ in range(10):
        for _ in range(rounds):
            put(store, [b"other/%d" % number for number in range(100)])
        put(store, [b"rare/0"])
    return store


@pytest.mark.slow
@counts_lines
@pytest.mark.parametrize("watched", [(b"quiet/1", b""), (b"quiet/1", b"quiet/2"), (b"x", b"\0")])
def test_cost_of_a_few_quiet_keys_does_not_depend_on_the_history(watched) -> None:
    short, long = (Watch(busy_store(rounds), *watched, 3) for rounds in (1, 20))
    assert lines_of(long.catch_up) == lines_of(short.catch_up)


@pytest.mark.slow
@counts_lines
@pytest.mark.parametrize(
    ("key", "range_end", "count"),
    [(b"quiet/", b"quiet0", 0), (b"rare/", b"rare0", 10), (b"rare/0", b"", 10)],
)
def test_watchers_of_any_ranges_share_one_pass_over_the_history(key, range_end, count) -> None:
    store = busy_store(30)
    Watch(store, b"rare/", b"rare/1", 3).catch_up()
    watch = Watch(store, key, range_end, 3)
    # A scan takes 150,000 lines for these 30,000 changes.
    assert lines_of(watch.catch_up) < 5000
    assert len(watch.events) == count


@pytest.mark.slow
@pytest.mark.every_build
def test_step_sorts_at_most_one_block_and_later_watchers_need_one_step() -> None:
    store = busy_store(30)
    assert [Watch(store, b"rare/", b"rare0", 3).catch_up() for _ in range(2)] == [8, 1]


@pytest.mark.sources_only("changes constants")
def test_step_searches_a_limited_number_of_blocks(monkeypatch) -> None:
    monkeypatch.setattr(history_index, "_BLOCK_CHANGES", 16)
    store = busy_store(3)
    # Sort all blocks. Each step then passes the whole revisions within 250 + 32 * 16 changes,
    # which is about 700 of 3,010.
    Watch(store, b"rare/0", b"", 3).catch_up(limit=3)
    assert Watch(store, b"rare/0", b"", 3).catch_up() == 5


def test_step_sends_a_limited_number_of_changes() -> None:
    store = Store()
    for number in range(700):
        put(store, [b"other" if number < 300 else b"watched"])
    watch = Watch(store, b"watched", b"", 2)
    assert not store.watch(watch.watcher, 100)
    assert len(watch.events) == 100


def test_watcher_catches_up_although_each_step_is_followed_by_many_writes() -> None:
    store = busy_store(1)
    watch = Watch(store, b"rare/", b"rare0", 3)
    for _ in range(3):
        put(store, [b"other/%d" % number for number in range(400)])
        is_complete = store.watch(watch.watcher, LIMIT)
    assert is_complete


@pytest.mark.slow
@counts_lines
def test_proof_for_compacted_revisions_takes_few_lines_for_each_unchanged_key() -> None:
    store = busy_store(1)
    store.compact(store.revision, is_automatic=True)
    store.discard(sys.maxsize)
    assert lines_of(Watch(store, b"quiet/", b"quiet0", 3).catch_up) < 4 * 1000


@pytest.mark.parametrize("is_automatic", [False, True])
def test_watch_that_a_compaction_overtakes_keeps_its_previous_values(is_automatic) -> None:
    store = Store()
    for value in (b"1", b"2", b"3"):
        store.put(PutRequest(b"a", value))
    store.delete_range(DeleteRangeRequest(b"a"))
    watch = Watch(store, b"a", b"", 2)
    assert not store.watch(watch.watcher, 1)
    store.compact(store.revision, is_automatic=is_automatic)
    watch.catch_up()
    assert [previous for *_, previous in watch.events] == [None, b"1", b"2", b"3"]


@pytest.mark.parametrize("is_automatic", [False, True])
def test_watch_from_the_compacted_revision_lacks_the_value_before_it_as_in_etcd(is_automatic):
    """After an automatic compaction, that is only so once a snapshot has omitted the value."""
    store = Store()
    for value in (b"1", b"2"):
        store.put(PutRequest(b"a", value))
    store.compact(3, is_automatic=is_automatic)
    assert store.last_replaced_value() == b""
    store.put(PutRequest(b"a", b"3"))
    store.discard(sys.maxsize)
    restored = finish(Store.restore_in_steps(store.capture()))
    for member, previous in ((store, b"1" if is_automatic else None), (restored, None)):
        watch = Watch(member, b"a", b"", 3)
        watch.catch_up()
        assert watch.events == [(3, b"a", previous), (4, b"a", b"2")]


@pytest.mark.sources_only("changes constants")
@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(30))
def test_watchers_receive_the_events_of_a_model_that_never_compacts(seed, monkeypatch) -> None:
    """The watchers share the index, and writes and discards happen between their steps."""
    random, store, model = Random(seed), Store(), Model()
    monkeypatch.setattr(history_index, "_BLOCK_CHANGES", random.choice((1, 3, 8, 32)))
    monkeypatch.setattr(history_index, "_SEARCHED_BLOCKS", random.choice((1, 2, 8)))
    monkeypatch.setattr(history_index, "_SCANNED_PART", random.choice((2, 4, 16)))
    keys = [bytes([first]) + rest for first in b"acegi" for rest in (b"", b"\0", b"1", b"12")]
    late: list[Watch] = []

    def write() -> None:
        requests = [
            PutRequest(key, b"%d" % store.revision)
            if random.random() < 0.7
            else DeleteRangeRequest(key, random.choice((b"", b"", key + b"2")))
            for key in random.sample(keys, random.choice((1, 1, 1, 2, 9)))
        ]
        txn = TxnRequest(success=[*map(shapes.operation, requests)])
        store.txn(txn)
        model.execute(shapes.operation(txn))

    def verify(watch: Watch) -> None:
        expected = []
        for revision, key, _ in model.events:
            if revision >= watch.start and watch.watcher.matches(key):
                previous = model.states[revision - 1].get(key)
                expected.append((revision, key, None if previous is None else previous.value))
        assert watch.events == expected

    verified = 0
    for _ in range(200):
        write()
        key, end = sorted(random.sample(keys, 2))
        start = random.randint(max(2, store.compact_revision + 1), store.revision + 1)
        if len(late) < 5:
            late.append(Watch(store, key, random.choice((b"", key + b"2", end, b"\0")), start))
        for watch in random.choices(late, k=6):
            if watch in late and store.watch(watch.watcher, random.randint(1, 6)):
                store.unwatch(watch.watcher)
                late.remove(watch)
                verify(watch)
                verified += 1
        oldest = min([store.revision - 30, *(watch.watcher.next_revision for watch in late)])
        if random.random() < 0.1 and oldest > store.compact_revision:
            store.compact(oldest)
        store.discard(random.choice((0, 1, 10)))
        store.check()
    assert verified > 20
