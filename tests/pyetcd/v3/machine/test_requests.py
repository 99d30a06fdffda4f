"""Requests that are refused whatever the store contains."""

import tracemalloc
from contextlib import nullcontext
from itertools import count, product

import pytest

from pyetcd.ctl.v3.transactions import nested
from pyetcd.protocol.messages import DecodeError
from pyetcd.protocol.messages.rpc import (
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from pyetcd.protocol.messages.wire import MAX_DEPTH
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.machine.requests import (
    check_fields,
    check_range,
    check_txn,
    count_operations,
    max_fields,
    ranges_read,
    txn_bytes,
)
from tests.pyetcd.v3.shapes import placements, request_in
from tests.support.executed_lines import counts_lines, lines_of


def put(key: bytes, **options: object) -> RequestOp:
    return RequestOp(request_put=PutRequest(key, **options))


def get(key: bytes, **options: object) -> RequestOp:
    return RequestOp(request_range=RangeRequest(key, **options))


def delete(key: bytes, range_end: bytes = b"") -> RequestOp:
    return RequestOp(request_delete_range=DeleteRangeRequest(key, range_end))


def txn(*success: RequestOp, failure: tuple[RequestOp, ...] = ()) -> RequestOp:
    return RequestOp(request_txn=TxnRequest(success=[*success], failure=[*failure]))


A, B = put(b"a"), put(b"b")


@pytest.mark.parametrize(
    ("operations", "message"),
    [
        ([get(b"")], "key is not provided"),
        ([put(b"")], "key is not provided"),
        ([delete(b"")], "key is not provided"),
        ([RequestOp()], "key not found"),
        ([put(b"a", value=b"1", ignore_value=True)], "value is provided"),
        ([put(b"a", lease=1, ignore_lease=True)], "lease is provided"),
        ([A, B, A, B, A], "too many operations"),
        ([txn(A, B, A, B)], "too many operations"),
    ],
)
def test_invalid_transaction_is_refused(operations: list[RequestOp], message: str) -> None:
    """Also if the invalid operation is in the branch that does not run."""
    for request in (TxnRequest(success=operations), TxnRequest(failure=operations)):
        with pytest.raises(V3Error, match=message):
            check_txn(request, max_operations=4)


def test_nested_transactions_can_write_more_than_they_can_read() -> None:
    puts = [
        txn(*(put(b"%d" % (number + offset)) for offset in range(100)))
        for number in range(0, 900, 100)
    ]
    check_txn(TxnRequest(success=puts), max_operations=128)
    reads = [txn(*[get(b"a")] * 100)] * 9
    with pytest.raises(V3Error, match="too many operations"):
        check_txn(TxnRequest(success=reads), max_operations=128)


@pytest.mark.parametrize("size", [2, 7, 8, 128, 1000])
def test_each_part_of_a_transaction_can_have_the_maximum_number_of_operations(size: int) -> None:
    """Also if nothing is as costly as a range."""
    reads = [get(b"a")] * size
    request = TxnRequest([Compare(key=b"a")] * size, reads, reads)
    check_txn(request, max_operations=size)
    check_fields(TxnRequest, request.encode(), max_fields(size))


@pytest.mark.parametrize("size", [3, 8, 128])
def test_nested_transactions_can_write_as_much_as_one_level_allows(size: int) -> None:
    """`pyetcdctl mirror` needs that for large revisions."""
    count = (size - 1) // 2
    operations = nested([put(b"%d" % number) for number in range(count * (size - 1 - count))], size)
    assert operations is not None
    request = TxnRequest(success=[*operations, A])
    check_txn(request, max_operations=size)
    check_fields(TxnRequest, request.encode(), max_fields(size))


@pytest.mark.slow
@pytest.mark.every_build
def test_nested_transactions_share_one_limit() -> None:
    """Two megabytes of short keys delay all members by seconds."""
    keys = map(b"%d".__mod__, count())
    level = [txn(*(put(next(keys)) for _ in range(40))) for _ in range(40 * 40)]
    operations = [txn(*level[start : start + 40]) for start in range(0, 40 * 40, 40)]
    with pytest.raises(V3Error, match="too many operations"):
        check_txn(TxnRequest(success=operations), max_operations=128)


@pytest.mark.slow
@counts_lines
def test_nested_changes_are_not_checked_again_at_every_level() -> None:
    def lines(depth: int) -> int:
        names = [b"%04d" % (number * 7 % 3000) for number in range(3000)]
        request = txn(*map(delete, names), *[put(b"a" + name) for name in names])
        for _ in range(depth):
            request = txn(request)
        return lines_of(lambda: check_txn(TxnRequest(success=[request]), max_operations=10_000))

    assert lines(90) < 2 * lines(1)


def test_values_are_not_copied_for_each_level_of_a_transaction() -> None:
    request = txn(put(b"a", value=bytes(2_000_000)))
    for _ in range(45):
        request = txn(request)
    data = TxnRequest(success=[request]).encode()
    tracemalloc.start()
    check_fields(TxnRequest, data, limit=1000)
    assert TxnRequest.decode(data).encode() == data
    _, most = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert most < 10_000_000


@counts_lines
def test_check_does_not_compare_each_key_with_each_deletion() -> None:
    """That would block the event loop for minutes."""

    def lines(count: int) -> int:
        names = [b"%d" % number for number in range(count)]
        operations = [put(b"a" + name) for name in names] + [delete(b"b" + name) for name in names]
        return lines_of(lambda: check_txn(TxnRequest(success=operations), max_operations=100_000))

    assert lines(1000) < 20 * lines(100)


def parts_of(request: object, kind: type) -> list:
    """Return the messages of a class in a transaction, at any depth."""
    found = [request] if isinstance(request, kind) else []
    if isinstance(request, TxnRequest):
        for part in (*request.compare, *map(request_in, request.success + request.failure)):
            found += parts_of(part, kind)
    return found


PARTS = [
    PutRequest(b"put", b"value"),
    DeleteRangeRequest(b"a"),
    RangeRequest(b"a"),
    RangeRequest(b"a", b"b"),
    TxnRequest([Compare(key=b"a")] * 3),
    *(
        TxnRequest([Compare(key=b"a"), Compare(target=target, key=b"a", range_end=b"b")])
        for target in (CompareTarget.MOD, CompareTarget.VALUE)
    ),
]


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("part", PARTS, ids=repr)
def test_summaries_of_a_transaction_include_each_part_wherever_it_is(part) -> None:
    for request in placements(part, RangeRequest(b"other")):
        kinds = PutRequest, DeleteRangeRequest, RangeRequest, Compare, TxnRequest
        puts, deletions, reads, compares, txns = (parts_of(request, kind) for kind in kinds)
        operations = len(puts + deletions + reads + txns) - 1
        content = check_txn(request, max_operations=16)
        assert content.can_write == bool(puts or deletions)
        assert content.has_ranges == any(read.range_end for read in reads + compares)
        assert content.reads == len(reads)
        assert content.cost == operations + len(compares) + 2 * len(reads)
        assert txn_bytes(request, 100) == 108 * len(puts)
        lists = [(inner.compare, inner.success, inner.failure) for inner in txns]
        longest = sum(max(map(len, three)) for three in lists)
        assert count_operations(request) == longest
        check_txn(request, longest)
        with pytest.raises(V3Error, match="too many operations"):
            check_txn(request, longest - 1)
        reads += [
            RangeRequest(b"a", b"b", keys_only=compare.target != CompareTarget.VALUE)
            for compare in compares
            if compare.range_end
        ]
        found = ranges_read(request, request.success + request.failure)
        assert sorted(map(repr, found)) == sorted(map(repr, reads))
        fields = 2 * operations + len(compares)
        assert check_fields(TxnRequest, request.encode(), fields) == fields
        with pytest.raises(V3Error, match="too many operations"):
            check_fields(TxnRequest, request.encode() + b"\xff", fields - 1)


def test_comparison_without_key_is_refused_wherever_it_is() -> None:
    for request in placements(TxnRequest([Compare(key=b"a"), Compare()]), RangeRequest(b"a")):
        with pytest.raises(V3Error, match="key is not provided"):
            check_txn(request, max_operations=9)


def test_range_accepts_exactly_the_sort_options_of_the_protocol() -> None:
    for order, target in product(range(-1, 7), repeat=2):
        request = RangeRequest(b"a", revision=-1, sort_order=order, sort_target=target)
        is_valid = order in [*SortOrder] and target in [*SortTarget]
        with nullcontext() if is_valid else pytest.raises(V3Error, match="invalid sort option"):
            check_range(request)
            assert request.revision == 0


def test_counting_fields_has_limits_that_leave_room_for_valid_requests() -> None:
    assert 1000 < max_fields(1) < max_fields(1000)
    assert check_fields(PutRequest, b"\x22\x01\xff" * 2000, 9000) == 2000
    request = txn()
    for _ in range(MAX_DEPTH):
        request = txn(request)
    check_fields(TxnRequest, request.request_txn.encode(), 2 * MAX_DEPTH)
    with pytest.raises(DecodeError, match="nested"):
        check_fields(TxnRequest, TxnRequest(success=[request]).encode(), 2 * MAX_DEPTH + 2)
