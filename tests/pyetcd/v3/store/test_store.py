"""Rules of the store that random requests seldom reach; see `test_model.py`."""

from typing import Any
from unittest.mock import MagicMock

import pytest

from pyetcd.protocol.messages.rpc import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.store import Store
from pyetcd.v3.store.keys import PAGE_VERSIONS
from tests.support.executed_lines import LineCounter, counts_lines, lines_of


def test_nested_comparisons_see_the_state_before_the_transaction() -> None:
    store = Store()
    nested = TxnRequest(
        [Compare(key=b"a", version=0)],
        [RequestOp(request_put=PutRequest(b"new"))],
        [RequestOp(request_put=PutRequest(b"old"))],
    )
    put = RequestOp(request_put=PutRequest(b"a"))
    store.txn(TxnRequest(success=[put, RequestOp(request_txn=nested)]))
    assert [kv.key for kv in store.range(RangeRequest(b"a", b"\0")).kvs] == [b"a", b"new"]


@pytest.mark.parametrize("target", CompareTarget)
def test_comparison_without_an_operand_uses_zero_or_the_empty_value(target: CompareTarget) -> None:
    store = Store()
    store.grant_lease(7, 60, now=0)
    store.put(PutRequest(b"a", b"value", lease=7))
    assert store.txn(TxnRequest([Compare(CompareResult.GREATER, target, b"a")])).succeeded


@pytest.mark.parametrize(
    ("target", "field", "actual"),
    [(CompareTarget.VERSION, "version", 1), (CompareTarget.LEASE, "lease", 7)],
)
def test_numeric_comparison_uses_its_operand(target, field: str, actual: int) -> None:
    store = Store()
    store.grant_lease(7, 60, now=0)
    store.put(PutRequest(b"a", lease=7))
    for operand in (0, actual, actual + 1):
        compare = Compare(target=target, key=b"a")
        setattr(compare, field, operand)
        assert store.txn(TxnRequest([compare])).succeeded == (operand == actual)


def test_value_comparison_uses_its_operand() -> None:
    store = Store()
    store.put(PutRequest(b"a", b"1"))
    for value in b"", b"1", b"2":
        compare = Compare(target=CompareTarget.VALUE, key=b"a", value=value)
        assert store.txn(TxnRequest([compare])).succeeded == (value == b"1")


def test_key_that_is_deleted_and_put_in_one_transaction_is_new() -> None:
    store = Store()
    store.put(PutRequest(b"a", b"1"))
    delete = RequestOp(request_delete_range=DeleteRangeRequest(b"a", b"\0"))
    store.txn(TxnRequest(success=[delete, RequestOp(request_put=PutRequest(b"a", b"2"))]))
    (kv,) = store.range(RangeRequest(b"a")).kvs
    assert (kv.create_revision, kv.mod_revision, kv.version) == (3, 3, 1)
    (kv,) = store.range(RangeRequest(b"a", revision=2)).kvs
    assert (kv.mod_revision, kv.value) == (2, b"1")
    store.compact(3)
    store.discard(100)
    store.check()


def test_expiration_deletes_roughly_the_allowed_number_of_keys() -> None:
    """A lease is never split, because its keys are deleted in one revision."""
    store = Store()
    for lease in (1, 2, 3):
        store.grant_lease(lease, 1, now=0)
        for number in range(5):
            store.put(PutRequest(b"%d/%d" % (lease, number), lease=lease))
    revision = store.revision
    store.expire(now=10**10, limit=7)
    assert [lease.id for lease in store.leases] == [3]
    assert store.revision == revision + 2


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("revision", [0, 1500])
@pytest.mark.parametrize("target", SortTarget)
@pytest.mark.parametrize(
    "options",
    [
        {"sort_order": SortOrder.DESCEND},
        {"sort_order": SortOrder.ASCEND, "limit": 300},
        {"sort_order": SortOrder.DESCEND, "min_mod_revision": 700, "keys_only": True},
        {"max_create_revision": 600, "limit": 7},
        {},
        {"limit": 700},
        {"keys_only": True},
    ],
)
def test_large_range_shows_one_revision_despite_concurrent_changes(
    revision: int, target: SortTarget, options: dict[str, Any]
) -> None:
    store = Store()
    for number in range(2000):
        store.put(PutRequest(b"%03d" % (number * 7 % 1000), b"%d" % (number % 13)))
    store.delete_range(DeleteRangeRequest(b"5", b"7"))
    request = RangeRequest(b"1", b"9", revision=revision, sort_target=target, **options)
    expected = store.range(request)
    steps = store.range_in_steps(request)
    assert steps is not None
    store.delete_range(DeleteRangeRequest(b"2", b"8"))
    store.put(PutRequest(b"650", b"new"))
    store.compact(store.revision)
    store.discard(10_000)
    responses = [step for step in steps.responses() if step is not None]
    assert [step for step in steps.responses() if step is not None] == responses
    steps.pin.release()
    response, *others = responses
    assert response.kvs == []
    response.header = expected.header
    response.kvs = [kv for other in others for kv in other.kvs]
    assert response == expected
    store.discard(10_000)
    assert not store.is_discarding


def test_snapshot_does_not_change_ranges_that_are_being_read() -> None:
    store = Store()
    for number in range(1000):
        store.put(PutRequest(b"%d" % number))
    everything = RangeRequest(b"0", b"\0")
    by_value = RangeRequest(b"0", b"\0", sort_target=SortTarget.VALUE)
    both = [store.range_in_steps(request) for request in (everything, by_value)]
    expected = store.range(everything).kvs
    store.install(Store())
    for steps in both:
        assert [kv for step in steps.responses() if step for kv in step.kvs] == expected


def test_abandoned_read_frees_old_versions() -> None:
    store = Store()
    for number in range(1000):
        store.put(PutRequest(b"%d" % number))
    steps = store.range_in_steps(RangeRequest(b"0", b"\0"))
    for _ in range(2):
        store.put(PutRequest(b"0"))
    store.compact(store.revision)
    store.discard(10_000)
    assert store.pinned_size > 0
    steps.pin.release()
    store.discard(10_000)
    assert store.pinned_size == 0


@pytest.mark.parametrize(
    "request_",
    [
        RangeRequest(b"0"),
        RangeRequest(b"0", b"\0", count_only=True),
        RangeRequest(b"0", b"\0", limit=250),
        RangeRequest(b"0", b"\0", revision=300, limit=240),
        RangeRequest(b"0", b"1", sort_order=SortOrder.DESCEND),
    ],
)
def test_small_range_is_read_at_once(request_: RangeRequest) -> None:
    store = Store()
    for number in range(300):
        store.put(PutRequest(b"%d" % number))
    assert store.range_in_steps(request_) is None


def test_range_before_a_large_deletion_is_read_in_steps() -> None:
    """However few keys are left, each deleted one is examined."""
    store = Store()
    for number in range(300):
        store.put(PutRequest(b"%d" % number))
    store.delete_range(DeleteRangeRequest(b"0", b"9"))
    revision = store.revision
    store.put(PutRequest(b"a"))
    assert store.range_in_steps(RangeRequest(b"0", b"\0", limit=1)) is None
    assert store.range_in_steps(RangeRequest(b"0", b"\0", limit=1, revision=revision))


def test_range_at_an_old_revision_is_read_in_steps():
    store = Store()
    for number in range(300):
        store.put(PutRequest(b"k%03d" % number))
    revision = store.revision
    store.delete_range(DeleteRangeRequest(b"k1", b"k2"))
    for number in range(10_000):
        store.put(PutRequest(b"k9" if number % 2 else b"k%d" % number))
    for options in ({}, {"limit": 7}, {"keys_only": True}, {"count_only": True}):
        request = RangeRequest(b"k0", b"k25", revision=revision, **options)
        expected = store.range(request)
        steps = store.range_in_steps(request).responses()
        assert [next(steps) for _ in range(6)] == [None] * 6
        found = next(steps)
        assert found is not None
        assert (found.count, found.more) == (expected.count, expected.more)
        assert [kv for step in steps for kv in step.kvs] == expected.kvs


@pytest.mark.parametrize(
    ("target", "order"),
    [
        (SortTarget.KEY, SortOrder.DESCEND),
        (SortTarget.VALUE, SortOrder.ASCEND),
        (SortTarget.VALUE, SortOrder.DESCEND),
        (SortTarget.CREATE, SortOrder.ASCEND),
    ],
)
def test_first_keys_of_a_large_range_need_no_full_sort(target, order):
    store = Store()
    for number in range(2000):
        store.put(PutRequest(b"k%04d" % (number * 7 % 2000), b"%d" % (number % 9)))
    options = {"sort_target": target, "sort_order": order}
    whole = store.range(RangeRequest(b"k", b"l", **options)).kvs
    request = RangeRequest(b"k", b"l", limit=5, **options)
    assert store.range(request).kvs == whole[:5]
    first, *rest = [step for step in store.range_in_steps(request).responses() if step is not None]
    assert (first.count, first.more) == (2000, True)
    assert [kv for step in rest for kv in step.kvs] == whole[:5]


@counts_lines
def test_ranges_after_the_limit_are_not_read():
    store = Store()
    for number in range(2000):
        store.put(PutRequest(b"k%04d" % number, bytes(10_000)))

    def lines(ranges: int) -> int:
        with LineCounter() as counter, pytest.raises(V3Error, match="too large"):
            list(store.check_ranges([RangeRequest(b"k", b"l")] * ranges, at_once=False))
        return counter.lines

    assert lines(100) < 2 * lines(10)


def test_range_that_is_compacted_during_the_check_is_not_read():
    store = Store()
    for number in range(300):
        store.put(PutRequest(b"k%04d" % number))
    past = RangeRequest(b"k", b"l", revision=store.revision)
    large = bytes(1 << 20)
    for value in [large] * 20 + [b""] * 6000:
        store.put(PutRequest(b"other", value))
    steps = store.check_ranges([RangeRequest(b"k", b"l"), past, past], at_once=False)
    next(steps)
    store.compact(store.revision)
    for _ in steps:
        store.discard(10_000 if store.reader_count and store.can_discard else 0)
    with pytest.raises(V3Error, match="compacted"):
        store.range(past)


@pytest.mark.sources_only("replaces Store._range")
def test_single_keys_of_a_transaction_are_not_read_to_measure_them(monkeypatch):
    store = Store()
    requests = [RangeRequest(b"k%d" % number) for number in range(120)]
    for request in requests:
        store.put(PutRequest(request.key, bytes(100)))
    monkeypatch.setattr(Store, "_range", read := MagicMock())
    assert list(store.check_ranges(requests, at_once=True)) == []
    read.assert_not_called()


@pytest.mark.parametrize("keys_only", [False, True])
def test_transaction_may_not_read_a_large_value_many_times(keys_only):
    store = Store()
    store.put(PutRequest(b"k", bytes(1_000_000)))
    steps = store.check_ranges([RangeRequest(b"k", keys_only=keys_only)] * 60, at_once=False)
    if keys_only:
        assert [*steps] == []
    else:
        with pytest.raises(V3Error, match="too large"):
            next(steps)


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("range_end", [b"", b"l"])
def test_old_version_of_a_hot_key_is_found_in_steps(range_end):
    store = Store()
    store.put(PutRequest(b"k", b"old"))
    revision = store.revision
    for _ in range(3 * PAGE_VERSIONS):
        store.put(PutRequest(b"k"))
    for options in ({}, {"keys_only": True}, {"count_only": True}):
        request = RangeRequest(b"k", range_end, revision=revision, **options)
        expected = store.range(request)
        steps = [*store.range_in_steps(request).responses()]
        assert steps.count(None) >= 3
        assert [kv for step in steps if step for kv in step.kvs] == expected.kvs
        assert next(step.count for step in steps if step) == 1


@pytest.mark.slow
@counts_lines
def test_large_deletions_do_not_scan_every_lease():
    """A transaction can have more than a hundred of them."""

    def lines(store: Store) -> int:
        for number in range(2000):
            store.put(PutRequest(b"k%04d" % number))
        deletions = [
            DeleteRangeRequest(b"k%04d" % at, b"k%04d" % (at + 20)) for at in range(0, 2000, 20)
        ]
        request = TxnRequest(
            success=[RequestOp(request_delete_range=deletion) for deletion in deletions]
        )
        return lines_of(lambda: store.txn(request))

    store = Store()
    alone = lines(store)
    for lease in range(1, 20_001):
        store.grant_lease(lease, 60, now=0)
        store.put(PutRequest(b"lease/%d" % lease, lease=lease))
    assert lines(store) < 10 * alone


@pytest.mark.sources_only("replaces the keys of leases")
def test_deletion_does_not_scan_all_leased_keys():
    """Leases can have a million keys."""
    store, leased_keys = Store(), MagicMock()
    for number in range(1, 501):
        store.put(PutRequest(b"k%03d" % number))
        store.grant_lease(number, 60, now=0)
        store.leases.get(number).keys = leased_keys
    assert store.delete_range(DeleteRangeRequest(b"k", b"l")).deleted == 500
    assert leased_keys.mock_calls == []


def test_large_deletion_does_not_copy_the_keys_of_a_larger_lease():
    store = Store()
    store.grant_lease(1, 60, now=0)
    for number in range(1000):
        store.put(PutRequest(b"k%03d" % number, lease=1))
    keys = store.leases.get(1).keys
    store.delete_range(DeleteRangeRequest(b"k", b"k300"))
    assert store.leases.get(1).keys is keys
    assert len(keys) == 700
