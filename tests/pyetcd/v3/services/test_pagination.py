"""What holds up other clients is encoded in parts, wherever a response has it."""

import pytest

from pyetcd.v3.messages import Parts
from pyetcd.v3.messages.kv import KeyValue
from pyetcd.v3.messages.rpc import (
    DeleteRangeResponse,
    PutResponse,
    RangeResponse,
    ResponseOp,
    TxnResponse,
)
from pyetcd.v3.services.pagination import divided_range, divided_txn
from pyetcd.v3.store.ranges import PAGE_BYTES, sort_in_steps

LARGE = PAGE_BYTES // 10
VALUE = KeyValue(b"k", value=bytes(LARGE))
COUNT = 50


@pytest.mark.parametrize(
    "result",
    [
        ResponseOp(response_range=RangeResponse(kvs=[VALUE])),
        ResponseOp(response_put=PutResponse(prev_kv=VALUE)),
        ResponseOp(response_delete_range=DeleteRangeResponse(prev_kvs=[VALUE])),
        ResponseOp(
            response_txn=TxnResponse(
                responses=[ResponseOp(response_range=RangeResponse(kvs=[VALUE]))]
            )
        ),
    ],
    ids=["range", "put", "deletion", "nested"],
)
def test_many_small_results_with_large_values_are_divided(result: ResponseOp) -> None:
    whole = TxnResponse(responses=[result] * COUNT)
    encoded = whole.encode()
    divided = divided_txn(whole)
    assert isinstance(divided, Parts)
    parts = [*divided.parts]
    assert b"".join([part.encode() for part in parts]) == encoded
    assert max(len(part.encode()) for part in parts) < 2 * LARGE


def test_single_large_value_has_a_step_of_its_own() -> None:
    """Many clients can read it at once."""
    small = RangeResponse(kvs=[VALUE], count=1)
    assert divided_range(small) is small
    large = KeyValue(b"k", value=bytes(PAGE_BYTES))
    divided = divided_range(RangeResponse(kvs=[large], count=1))
    assert isinstance(divided, Parts)
    assert divided.whole() == RangeResponse(kvs=[large], count=1)


def test_long_names_are_divided_like_large_values() -> None:
    kvs = [KeyValue(b"%05d" % number + bytes(LARGE)) for number in range(COUNT)]
    whole = RangeResponse(kvs=kvs, count=COUNT)
    encoded = whole.encode()
    divided = divided_range(whole)
    assert isinstance(divided, Parts)
    sizes = [len(part.encode()) for part in divided.parts]
    assert sum(sizes) == len(encoded)
    assert max(sizes) < PAGE_BYTES + 2 * LARGE


def test_large_items_are_sorted_in_short_runs() -> None:
    """Equal beginnings take long to compare."""
    items = [bytes(LARGE) + b"%05d" % (7 * number % COUNT) for number in range(COUNT)]
    pages = [page for page in sort_in_steps(items, key=lambda it: it, size_of=len) if page]
    assert [item for page in pages for item in page] == sorted(items)
    assert max(map(len, pages)) <= PAGE_BYTES // LARGE


def test_items_are_read_while_they_are_sorted() -> None:
    """Hundreds of thousands of leases need no list of their own before the first step."""
    items = iter(range(100_000))
    steps = sort_in_steps(items, key=lambda it: it, size_of=lambda _: 0)
    assert next(steps) is None
    assert next(items) < 2_000
