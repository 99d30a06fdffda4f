"""What holds up other clients is encoded in parts, wherever a response has it."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages import Parts
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.parts import PIECE_BYTES, Outer, binary_pieces, json_pieces, measure
from pyetcd.protocol.messages.rpc import (
    DeleteRangeResponse,
    PutResponse,
    RangeResponse,
    ResponseOp,
    TxnResponse,
)
from pyetcd.v3.services.pagination import divided
from pyetcd.v3.store.ranges import PAGE_BYTES, sort_in_steps
from pyetcd.v3.store.version import Version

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
def test_many_small_results_with_large_values_are_split(result: ResponseOp) -> None:
    whole = TxnResponse(responses=[result] * COUNT)
    encoded = whole.encode()
    large = divided(whole, PAGE_BYTES)
    assert isinstance(large, Parts)
    parts = [*filter(None, large.draw())]
    assert b"".join([part.encode() for part in parts]) == encoded
    assert max(len(part.encode()) for part in parts) < 2 * LARGE


def test_single_large_value_has_a_step_of_its_own() -> None:
    """Many clients can read it at once."""
    small = RangeResponse(kvs=[VALUE], count=1)
    assert divided(small, PAGE_BYTES) is small
    kv = KeyValue(b"k", value=bytes(PAGE_BYTES))
    large = divided(RangeResponse(kvs=[kv], count=1), PAGE_BYTES)
    assert isinstance(large, Parts)
    assert large.whole() == RangeResponse(kvs=[kv], count=1)


def test_long_keys_are_split_like_large_values() -> None:
    kvs = [KeyValue(b"%05d" % number + bytes(LARGE)) for number in range(COUNT)]
    whole = RangeResponse(kvs=kvs, count=COUNT)
    encoded = whole.encode()
    large = divided(whole, PAGE_BYTES)
    assert isinstance(large, Parts)
    sizes = [len(part.encode()) for part in large.draw() if part]
    assert sum(sizes) == len(encoded)
    assert max(sizes) < 2 * LARGE


def test_message_with_many_short_fields_is_sent_in_bounded_pieces() -> None:
    response = RangeResponse(kvs=[KeyValue(b"k", value=bytes(PIECE_BYTES // 10))] * COUNT)
    pieces = [*binary_pieces(response)]
    assert b"".join(pieces) == response.encode()
    assert PIECE_BYTES // 2 < max(map(len, pieces)) <= PIECE_BYTES


NUMBERS = st.builds(lambda bits, less: (1 << bits) - less, st.integers(1, 62), st.integers(0, 1))
SIZES = st.sampled_from([0, 1, 100, 127, 128, 16_370, 16_383, 16_384, 40_000, 1 << 21])
VERSIONS = st.builds(
    Version,
    SIZES.map(lambda size: b"k" + bytes(min(size, 20_000))),
    NUMBERS,
    NUMBERS,
    NUMBERS,
    SIZES.map(bytes),
    st.just(0) | NUMBERS | NUMBERS.map(int.__neg__),
)


@pytest.mark.slow
@pytest.mark.every_build
@settings(derandomize=True, max_examples=60, deadline=None)
@given(st.lists(VERSIONS, max_size=4), st.booleans())
def test_pieces_add_up_to_the_measured_message(versions, is_nested) -> None:
    response = RangeResponse(kvs=versions, count=7)
    if is_nested:
        response = TxnResponse(responses=[ResponseOp(response_range=response)])
        response = TxnResponse(succeeded=True, responses=[ResponseOp(response_txn=response)])
    whole, text = response.decode(response.encode()), response.to_json()
    large = divided(response, 0)
    size = finish(measure(large, [], 0))
    pieces = [*binary_pieces(large)]
    for limit in (size // 2, size - 1, size):
        kept: list[bytes] = []
        assert finish(measure(large, kept, limit)) == size
        assert b"".join(kept) == (b"".join(pieces) if limit == size else b"")
    assert size == sum(map(len, pieces))
    assert response.decode(b"".join(pieces)) == whole
    assert max(map(len, pieces)) <= 2 * PIECE_BYTES
    assert json.loads(b"".join(json_pieces(large))) == json.loads(text)


def test_nested_messages_share_the_limit_on_encoded_pieces() -> None:
    page = RangeResponse(kvs=[VALUE])
    nested = Outer((("responses", 3), ("response_range", 2)), Parts("kvs", lambda: [page, None]))
    pieces: list[bytes] = []
    steps = measure(Parts("responses", lambda: [nested] * 3), pieces, 3 * LARGE // 2)
    assert [sum(map(len, pieces)) // LARGE for _ in steps][:2] == [1, 1]
    assert pieces == []


def test_large_items_are_sorted_in_short_runs() -> None:
    """Equal beginnings take long to compare."""
    items = [bytes(LARGE) + b"%05d" % (7 * number % COUNT) for number in range(COUNT)]
    pages = [page for page in sort_in_steps(items, key=lambda item: item, size_of=len) if page]
    assert [item for page in pages for item in page] == sorted(items)
    assert max(map(len, pages)) <= PAGE_BYTES // LARGE


def test_items_are_read_while_they_are_sorted() -> None:
    """Hundreds of thousands of leases need no list of their own before the first step."""
    items = iter(range(100_000))
    steps = sort_in_steps(items, key=lambda item: item, size_of=lambda _: 0)
    assert next(steps) is None
    assert next(items) < 2_000
