"""A large range is right whatever is compacted meanwhile, and keeps only what it has to send."""

import math
from itertools import islice
from random import Random

import pytest

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortTarget,
    TxnRequest,
)
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.store import Store, keys, large_range, reading
from pyetcd.v3.store.version import OVERHEAD_BYTES
from tests.support.executed_lines import counts_lines, lines_of

ALL = RangeRequest(b"k", b"l")
EVERY_KEY = RangeRequest(b"\0", b"\0")
VERSION_BYTES = OVERHEAD_BYTES + 4


def filled(count: int = 1000) -> Store:
    store = Store()
    rewrite(store, count)
    return store


def rewrite(store: Store, count: int = 1000) -> None:
    for number in range(count):
        store.put(PutRequest(b"k%03d" % number))
    store.put(PutRequest(b"other"))
    store.compact(store.revision)
    free(store)


def free(store: Store) -> None:
    while store.can_discard:
        store.discard(200)


def random_key(random: Random) -> bytes:
    return b"%02d" % random.randrange(24)


def random_write(random: Random) -> TxnRequest:
    key = random_key(random)
    put = RequestOp(None, PutRequest(key, random.randbytes(2)))
    deletion = RequestOp(request_delete_range=DeleteRangeRequest(key, b"%02d" % (int(key) + 3)))
    choices = [[put], [deletion], [deletion, put], [put, deletion], [deletion, put, deletion]]
    return TxnRequest(success=random.choices(choices, [12, 1, 1, 1, 1])[0])


def random_range(random: Random, store: Store) -> RangeRequest:
    options = [{}, {"limit": 5}, {"count_only": True}, {"sort_target": SortTarget.VALUE}]
    past = random.randint(max(store.compact_revision, 1), store.revision)
    return RangeRequest(
        random_key(random),
        random.choice([b"\0", b"20"]),
        revision=random.choice([0, past]),
        **random.choice(options),
    )


def read_twice(steps, expected):
    """Compare both passes with the expected response, and yield between their steps."""
    for is_last in (False, True):
        if is_last:
            steps.expect_last_pass()
        responses = []
        for response in steps.responses():
            responses += [response] if response else []
            yield True
        assert (responses[0].count, responses[0].more) == (expected.count, expected.more)
        assert [kv for response in responses for kv in response.kvs] == expected.kvs
    steps.pin.release()


@pytest.mark.slow
@pytest.mark.sources_only("shrinks constants, which compiled modules have inlined")
@pytest.mark.parametrize("seed", range(8))
def test_ranges_are_correct_during_writes_and_compactions(seed, monkeypatch):
    for module, name in [
        (keys, "PAGE_KEYS"),
        (keys, "PAGE_VERSIONS"),
        (reading, "PAGE_KEYS"),
        (large_range, "_COUNTED_CHANGES"),
    ]:
        monkeypatch.setattr(module, name, 3)
    random, store, without_readers = Random(seed), Store(), Store()
    readers, most_pinned = [], 0
    for _ in range(500):
        write = random_write(random)
        compacts, limit = random.random() < 0.2, random.randrange(12)
        for target in (store, without_readers):
            target.txn(write)
            if compacts and target.revision > target.compact_revision:
                target.compact(target.revision)
            target.discard(limit)
        request = random_range(random, store)
        if len(readers) < 8 and (steps := store.range_in_steps(request)):
            readers.append(read_twice(steps, store.range(request)))
        readers = [reader for reader in readers if random.random() < 0.7 or next(reader, False)]
        most_pinned = max(most_pinned, store.pinned_size)
        if random.random() < 0.05:
            store.check()
            assert b"".join(store.capture()) == b"".join(without_readers.capture())
    assert all(all(reader) for reader in readers)
    free(store)
    assert (store.pinned_size, store.reader_count) == (0, 0)
    assert most_pinned > 0


def test_versions_are_kept_once_and_until_their_last_reader_finishes():
    store = filled()
    readers = [store.range_in_steps(ALL) for _ in range(3)]
    for _ in range(2):
        rewrite(store)
    while readers:
        assert (store.pinned_size, store.is_discarding) == (1000 * VERSION_BYTES, False)
        readers.pop(0).pin.release()
        free(store)
    assert store.pinned_size == 0


def test_versions_are_dropped_when_their_reader_finishes():
    store = filled(10)
    pin = store.pin(b"k", b"l", store.revision)
    rewrite(store, 10)
    assert len([*pin.kept.names(b"k", b"l")]) == 10
    pin.release()
    free(store)
    assert [*pin.kept.names(b"k", b"l")] == []


def test_range_ignores_a_newer_key_that_is_kept_for_another_reader():
    store = filled(300)
    steps, expected = store.range_in_steps(ALL), store.range(ALL)
    store.put(PutRequest(b"k100-new"))
    store.pin(b"k", b"l", store.revision)
    store.put(PutRequest(b"k100-new"))
    rewrite(store, 300)
    assert all(read_twice(steps, expected))


def test_count_at_a_past_revision_ignores_keys_that_were_created_since():
    store = filled(300)
    past = RangeRequest(b"k", b"l", revision=store.revision)
    for key in b"k-new", b"outside":
        store.put(PutRequest(key))
    response = next(filter(None, store.range_in_steps(past).responses()))
    assert response.count == store.range(past).count == 300


@pytest.mark.parametrize(
    ("options", "collects"),
    [
        ({}, False),
        ({"sort_target": SortTarget.VALUE}, True),
        ({"sort_target": SortTarget.VALUE, "limit": 1}, False),
    ],
)
def test_only_a_range_that_collects_many_keys_reserves_memory(options, collects):
    steps = filled(300).range_in_steps(RangeRequest(b"k", b"l", **options))
    assert (steps.collected_bytes > 0) == collects


@pytest.mark.parametrize("chunks_read", [0, 1, 100])
def test_capture_releases_its_pin_whenever_it_is_abandoned(chunks_read):
    store = filled()
    chunks = store.capture()
    assert store.reader_count == 1
    list(islice(chunks, chunks_read))
    del chunks
    assert store.reader_count == 0


def test_transaction_that_reads_too_much_leaves_no_pin():
    store = filled(300)
    store.put(PutRequest(b"k000", bytes(10 << 20)))
    with pytest.raises(V3Error):
        list(store.check_ranges([ALL] * 10, at_once=False))
    assert store.reader_count == 0


@pytest.mark.parametrize("limit", [300, 2 * keys.PAGE_KEYS])
def test_keys_after_the_limit_are_not_kept(limit):
    store = filled()
    steps = store.range_in_steps(RangeRequest(b"k", b"l", limit=limit))
    assert [*steps.responses()]
    rewrite(store)
    assert store.pinned_size == limit * VERSION_BYTES


def test_keys_that_are_sent_are_freed():
    store = filled()
    steps = store.range_in_steps(ALL)
    rewrite(store)
    steps.expect_last_pass()
    sent = 0
    for response in steps.responses():
        free(store)
        assert 0 <= store.pinned_size // VERSION_BYTES - (1000 - sent) <= 1
        sent += len(response.kvs)
    assert sent == 1000


def test_readers_that_share_too_much_pinned_memory_are_interrupted_together():
    store, asked = filled(), {}
    pins = {name: store.pin(b"k", b"l", store.revision) for name in ("first", "second")}
    pins["unrelated"] = store.pin(b"x", b"y", store.revision)
    for name, pin in pins.items():
        pin.interrupt = lambda _, seconds, name=name: asked.update({name: seconds})
    rewrite(store)
    store.pins.interrupt_largest(store.pinned_size, 5.0)
    assert not asked
    store.pins.interrupt_largest(store.pinned_size - 1, 5.0)
    assert asked == {"first": 5.0, "second": 5.0}


def test_only_the_largest_readers_that_cover_the_excess_are_blamed_for_the_delay():
    store, asked = filled(6), {}
    ranges = {"small": (b"k000", b"k001"), "medium": (b"k001", b"k003"), "large": (b"k003", b"l")}
    for name, bounds in ranges.items():
        pin = store.pin(*bounds, store.revision)
        pin.interrupt = lambda _, seconds, name=name: asked.update({name: seconds})
    rewrite(store, 6)
    store.pins.interrupt_largest(VERSION_BYTES, 5.0)
    assert asked == {"large": 5.0, "medium": 5.0, "small": 0.0}


def test_pin_on_replaced_keys_is_interrupted():
    store, asked = filled(10), []
    pin = store.pin(b"k", b"l", store.revision)
    pin.interrupt = lambda _, seconds: asked.append(seconds)
    store.drop_keys()
    assert asked == [math.inf]


def test_range_is_correct_even_if_the_keys_of_a_snapshot_are_compacted():
    store = filled()
    steps, expected = store.range_in_steps(ALL), store.range(ALL)
    store.install(finish(Store.restore_in_steps(store.capture())))
    rewrite(store)
    assert all(read_twice(steps, expected))
    assert store.pinned_size == 0, "it has its own versions"


def test_transaction_pins_what_it_read_before_and_after_its_writes():
    store = filled(2)
    first, second = (RequestOp(None, PutRequest(key)) for key in (b"k000", b"k001"))
    response = store.txn(TxnRequest(success=[first, RequestOp(ALL), second]))
    pins = store.pin_result(response.responses[1].response_range.kvs, store.compact_revision)
    rewrite(store, 2)
    for kv in response.responses[1].response_range.kvs:
        assert pins[0].kept.get_at(kv.key, kv.mod_revision) is kv


@pytest.mark.slow
@counts_lines
def test_discarding_does_not_compare_each_version_with_each_reader():
    def lines(versions: int) -> int:
        store = filled(10)
        pins = [store.pin(b"k", b"l%d" % number, store.revision) for number in range(2000)]
        for _ in range(4000):
            store.put(PutRequest(b"k001"))
        store.compact(store.revision)
        result = lines_of(lambda: store.discard(versions))
        assert (store.is_discarding, store.reader_count) == (True, len(pins))
        return result

    assert lines(200) < 20 * lines(2)


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.sources_only("shrinks a constant, which compiled modules have inlined")
def test_download_is_charged_for_exactly_the_versions_that_only_it_keeps(seed, monkeypatch):
    monkeypatch.setattr(reading, "PAGE_KEYS", 3)
    random, store = Random(seed), Store()

    def churn(count: int) -> None:
        for _ in range(count):
            store.txn(random_write(random))
            if random.random() < 0.05 and store.revision - 20 > max(store.compact_revision, 1):
                store.compact(store.revision - 20)
            store.discard(random.randrange(4))

    def versions(frozen) -> dict[int, int]:
        found = [*(version for page in frozen.contents() for version in page), *frozen.history()]
        held.extend(found)
        frozen.pin.release()
        return {id(version): version.size for version in found}

    held = []
    for _ in range(2):
        churn(100)
        first, first_pin = versions(store.freeze()), store.pin_all()
        churn(10)
        second, second_pin = versions(store.freeze()), store.pin_all()
        ranged = read_twice(store.range_in_steps(EVERY_KEY), store.range(EVERY_KEY))
        churn(100)
        store.compact(store.revision)
        free(store)
        store.check()
        assert all(ranged)
        free(store)
        readable = versions(store.freeze())
        for pin, needed in (first_pin, first | second), (second_pin, second):
            assert (
                store.pinned_size
                == sum(needed[version_id] for version_id in needed.keys() - readable.keys())
                > 0
            )
            pin.release()
            free(store)
        assert (store.pinned_size, store.reader_count) == (0, 0)


@pytest.mark.parametrize("later_writes", [0, 1])
def test_only_a_download_keeps_the_tombstones_of_the_compacted_revision(later_writes):
    store = filled(10)
    store.delete_range(DeleteRangeRequest(b"k", b"l"))
    store.compact(store.revision)
    ranged = store.pin(b"k", b"l", store.revision)
    for _ in range(later_writes):
        store.put(PutRequest(b"z"))
    download = store.pin_all()
    store.put(PutRequest(b"k000"))
    store.put(PutRequest(b"y"))
    store.compact(store.revision)
    free(store)
    assert store.pinned_size == 10 * VERSION_BYTES
    download.release()
    free(store)
    assert (store.pinned_size, store.reader_count) == (0, 1)
    ranged.release()


def test_pin_that_advances_to_a_key_stays_charged_for_that_key():
    store = filled(10)
    pin = store.pin(b"k", b"l", store.revision)
    rewrite(store, 10)
    pin.begin_at(b"k005")
    assert pin.size == 5 * VERSION_BYTES
