"""Digests of a state depend on its values, and not on how they were serialized."""

import bz2
import gzip
import lzma
import pickle
import random
import zlib
from collections.abc import Callable
from typing import Any

import msgpack
import pytest

from tests.raft.server.digests import Account, as_json, digests

ENCODINGS: list[Callable[[Any], bytes]] = [
    as_json,
    msgpack.packb,
    pickle.dumps,
    lambda state: pickle.dumps(state, protocol=2),
    lambda state: gzip.compress(as_json(state), mtime=id(state) % 2**32),
    lambda state: zlib.compress(pickle.dumps(state)),
    lambda state: bz2.compress(as_json(state), 1),
    lambda state: lzma.compress(as_json(state), preset=0),
]


@pytest.mark.parametrize("encode", ENCODINGS)
def test_digest_depends_only_on_values_and_list_order(encode: Callable[[Any], bytes]) -> None:
    state = digests(encode({"a": [1, 2], "b": {"x": "abc", "y": None}}))
    assert digests(encode({"b": {"y": None, "x": "abc"}, "a": [1, 2]}))[:2] == state[:2]
    reordered = digests(encode({"a": [2, 1], "b": {"x": "abc", "y": None}}))
    assert reordered.content == state.content
    assert reordered.ordered != state.ordered
    for other in (
        {"a": [1, 2], "b": {"x": "cba", "y": None}},
        {"a": [1, 2], "b": {"y": "abc", "x": None}},
        {"a": [1, 2], "b": {"x": "abc", "y": False}},
        {"a": [1, 2], "b": {"x": "abc", "y": None}, "c": []},
    ):
        assert digests(encode(other)).content != state.content


def test_pickles_that_differ_in_set_order_or_sharing_have_equal_digests() -> None:
    shared, name = Account({0, 8}, 5), "n" * 100
    first = pickle.dumps([shared, shared, name, name, frozenset([0, 8])])
    copies = [Account({8} | {0}, 5), Account({0, 8}, 5), name, name.encode().decode()]
    second = pickle.dumps([*copies, frozenset([8, 0])])
    assert digests(first).byte_sum != digests(second).byte_sum
    assert digests(first)[:2] == digests(second)[:2]
    assert digests(first[:20], first[20:])[:2] == digests(second)[:2]
    shared.balance = 6
    assert digests(pickle.dumps(shared)).content != digests(pickle.dumps(copies[1])).content


def test_content_digest_does_not_depend_on_chunk_boundaries() -> None:
    assert digests(b'{"a":1,"b":2}', b'{"c":3}').content == (
        digests(b'{"c":3,"a":1}', b'{"b":2}').content
    )
    assert digests(b"ann", b"bob").content == digests(b"bob", b"ann").content
    assert digests(b"ann", b"bob").ordered != digests(b"bob", b"ann").ordered
    assert digests(b"ann", b"bob").content != digests(b"ann", b"bod").content


def test_data_after_a_compressed_stream_is_not_ignored() -> None:
    first = zlib.compress(b"[1]")
    assert digests(first + zlib.compress(b"[2]")).differs(digests(first + zlib.compress(b"[3]")))


def test_truncated_compressed_streams_are_compared_as_bytes() -> None:
    assert digests(zlib.compress(b"[1]", 1)[:2]).differs(digests(zlib.compress(b"[2]", 9)[:2]))


def test_msgpack_that_ends_like_a_pickle_is_decoded() -> None:
    first, second = msgpack.packb({"a": ".", "b": 1}), msgpack.packb({"b": 1, "a": "."})
    assert digests(first)[:2] == digests(second)[:2]


def test_digests_that_release_1_2_compares_are_unchanged() -> None:
    """The numbers were computed by that release."""
    chunks = b'{"a":[1,{"b":null}]}', b"\x80\x04\x8f(K\x01K\x02\x90.", b"\x92\x01\xa1a", b"12"
    assert digests(*chunks)[:3] == (172744743731049082, 148683302830811350, 296555373)


def test_content_digest_is_stable_across_releases() -> None:
    """Otherwise, a rolling upgrade would report a divergence. The chunks straddle each limit."""
    chunks = [
        *(as_json(["users", *range(count)]) for count in (7, 7, 8, 8)),
        *(as_json(dict.fromkeys(range(count), 1)) for count in (100, 100, 101, 101)),
        *(b" ".join(b"%c" % (97 + field) for field in range(count)) for count in (1, 8, 9)),
        *(as_json({"nested": [number]}) for number in (1, 2)),
        as_json({"a": {"b": {"c": {"d": {"e": [], "f": [1, 2]}}}}}),
        as_json(["long", "x" * 64, "x" * 65, 2**63, 2**64]),
    ]
    assert digests(*chunks).content == 452484335779549820


def test_hostile_chunks_run_no_code_and_do_not_hang_the_digest(
    capsys: pytest.CaptureFixture[str],
) -> None:
    cycle: list[object] = []
    cycle += [cycle, cycle]
    doubled: list[object] = []
    for _ in range(80):
        doubled = [doubled, doubled]
    chunks = [
        b"\x80\x02cbuiltins\nprint\nK\x01\x85R.",
        b"\x80\x04Nr\xff\xff\xff\x7f.",  # a memo index of two billion
        b"\x80\x04(N" + b"\x85" * 2_000 + b"\x91.",
        b"\xdd\x7f\xff\xff\xff",  # an array of two billion items
        b"\x80\x04NN\x81.",  # an object without a tuple of arguments
        b"[" * 100_000,
        pickle.dumps(cycle),
        pickle.dumps(doubled),
    ]
    assert len({digests(chunk).content for chunk in chunks}) == len(chunks)
    assert capsys.readouterr().out == ""


@pytest.mark.slow
@pytest.mark.every_build
def test_damaged_chunks_have_deterministic_digests() -> None:
    rng = random.Random(1)
    for encode in ENCODINGS:
        data = encode({"a": [1, 2.5, "text"], "b": {"c": None}})
        for _ in range(100):
            damaged = bytearray(data)
            damaged[rng.randrange(len(data))] = rng.randrange(256)
            assert digests(bytes(damaged)) == digests(bytes(damaged))
