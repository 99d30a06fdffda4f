"""Swapped values are reported, and the order of a set never stops a server."""

import gzip
import pickle
import random
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any, NamedTuple

import msgpack
import pytest

from raft.server.divergence.state_digest import StateDigests
from tests.raft.server.digests import Account, as_json, digests

EQUAL, REPORTED, STOPS = "equal", "reported", "stops"


class Transfer(NamedTuple):
    sender: Any
    recipient: Any


class Thing:
    def __init__(self, **attributes: Any) -> None:
        self.__dict__.update(attributes)


def verdict(first: list[bytes], second: list[bytes]) -> str:
    ours, theirs = digests(*first), digests(*second)
    if not ours.differs(theirs):
        return EQUAL
    return STOPS if ours.clearly_differs(theirs) else REPORTED


def generate(rng: random.Random, depth: int) -> Any:
    """Draw from few keys and values, so that many states are nearly equal."""
    if depth == 0:
        return rng.choice([1, 2, 12, 21, "a", "ab", "ba", None])
    items = [generate(rng, rng.choice([0, depth - 1, depth - 1])) for _ in range(rng.randint(1, 3))]
    return items if rng.random() < 0.5 else dict(zip(rng.sample("abc", 3), items, strict=False))


def rebuilt(value: Any, as_list: Callable[..., Any], as_dict: Callable[..., Any]) -> Any:
    if isinstance(value, dict):
        return as_dict([(key, rebuilt(item, as_list, as_dict)) for key, item in value.items()])
    if isinstance(value, list):
        return as_list([rebuilt(item, as_list, as_dict) for item in value])
    return value


def shuffled(rng: random.Random, value: Any) -> Any:
    return rebuilt(
        value,
        lambda items: rng.sample(items, len(items)),
        lambda pairs: dict(rng.sample(pairs, len(pairs))),
    )


def canonical(value: Any) -> Any:
    return rebuilt(value, lambda items: sorted(items, key=repr), lambda pairs: dict(sorted(pairs)))


def places(value: Any, path: str = "") -> Iterator[tuple[str, Any, Any]]:
    """Yield the path of each nested value, its collection, and its key there."""
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            yield f"{path}{key}", value, key
            yield from places(value[key], f"{path}{key}")


@pytest.mark.parametrize(
    "encode",
    [
        as_json,
        msgpack.packb,
        pickle.dumps,
        lambda state: gzip.compress(as_json(state)),
        lambda state: pickle.dumps(rebuilt(state, tuple, lambda pairs: Thing(**dict(pairs)))),
        lambda state: pickle.dumps(rebuilt(state, deque, OrderedDict), protocol=2),
    ],
)
def test_states_are_equal_if_and_only_if_they_differ_at_most_in_item_order(encode: Any) -> None:
    rng = random.Random(1)
    verdicts = []
    for _ in range(60):
        state = generate(rng, rng.randint(2, 5))
        other = shuffled(rng, state)
        (path, first, key), (other_path, second, other_key) = rng.choices([*places(other)], k=2)
        if not path.startswith(other_path) and not other_path.startswith(path):
            first[key], second[other_key] = second[other_key], first[key]
        verdicts.append(canonical(other) == canonical(state))
        assert (verdict([encode(state)], [encode(other)]) == EQUAL) == verdicts[-1], (state, other)
    assert min(verdicts.count(True), verdicts.count(False)) > 10


@pytest.mark.parametrize(
    "record",
    [
        lambda name, value: {"name": name, "balance": value},
        lambda name, value: {name: value},
        lambda name, value: (name, value),
        lambda name, value: ["counter", name, value],
        Account,
        Transfer,
        lambda name, value: (name, str(value)),
        lambda name, value: (name, [value]),
        lambda name, value: {"worker": name, "jobs": [value]},
    ],
)
def test_swapped_records_are_reported_within_a_chunk_and_between_chunks(record: Any) -> None:
    state = [record("ann", 100), record("bob", 900)]
    swapped = [record("ann", 900), record("bob", 100)]
    for encode in [pickle.dumps] if record is Account else [as_json, msgpack.packb, pickle.dumps]:
        assert verdict([encode(state)], [encode(swapped)]) == REPORTED
        chunks = [*map(encode, state)]
        assert verdict(chunks, [*map(encode, swapped)]) == REPORTED
        assert verdict(chunks, chunks[::-1]) == EQUAL


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (b'{"n":12,"log":[]}', b'{"n":21,"log":[]}', REPORTED),
        (b'{"a":{"b":1},"b":{"a":2}}', b'{"a":{"b":2},"b":{"a":1}}', REPORTED),
        (pickle.dumps(Transfer(1, 2)), pickle.dumps(Transfer(2, 1)), REPORTED),
        (b"12", b"13", STOPS),
        (b"12", b"21", REPORTED),
        (gzip.compress(b"12"), gzip.compress(b"21"), REPORTED),
        (b'["12"]', b'["21"]', REPORTED),
        (b"a=10,b=90", b"a=90,b=10", REPORTED),
        (b"a,10\nb,90", b"a,90\nb,10", REPORTED),
        (b"{'a': 10, 'b': 90}", b"{'a': 90, 'b': 10}", REPORTED),
        (b"[('a', 10), ('b', 90)]", b"[('a', 90), ('b', 10)]", REPORTED),
        (b"\0\1\0\2", b"\0\2\0\1", REPORTED),
    ],
    ids=range(12),
)
def test_verdict_on_reordered_bytes_depends_on_their_structure(
    first: bytes, second: bytes, expected: str
) -> None:
    assert verdict([first], [second]) == expected


def batches(items: Any, size: int) -> list[Any]:
    return [items[at : at + size] for at in range(0, len(items), size)]


def mixed(names: list[str]) -> list[Any]:
    return [int(name[1:]) if name < "n2" else name for name in names]


# Each one captures a set, in batches of the given size if it has any.
RECOGNIZED_SETS: list[Callable[[list[str], int], list[bytes]]] = [
    lambda names, _: [name.encode() for name in names],
    lambda names, _: [as_json({"name": name, "tags": names}) for name in names],
    lambda names, _: [",".join(names).encode(), " ".join(names).encode()],
    lambda names, _: [repr({"admins": names, "ages": dict.fromkeys(names, 1)}).encode()],
    lambda names, _: [pickle.dumps([tuple(names), [Account({1}, len(name)) for name in names]])],
    lambda names, size: ["\n".join(batch).encode() for batch in batches(names, size)],
    lambda names, size: batches(as_json(mixed(names)), size),
    lambda names, size: [as_json(batch) for batch in batches(names, size)],
    lambda names, size: [as_json(batch) for batch in batches([[name, 1] for name in names], size)],
    lambda names, size: [as_json(dict.fromkeys(batch, 1)) for batch in batches(names, size)],
    lambda names, size: [as_json({"users": {"admins": batch}}) for batch in batches(names, size)],
    lambda names, size: [
        as_json({"kind": "admins", "items": batch}) for batch in batches(names, size)
    ],
    lambda names, size: [msgpack.packb(["admins", batch]) for batch in batches(names, size)],
    lambda names, size: [pickle.dumps(Thing(names=set(batch))) for batch in batches(names, size)],
]
AMBIGUOUS_SETS: list[Callable[[list[str], int], list[bytes]]] = [
    lambda names, _: [as_json([{"row": row, "job": name} for row, name in enumerate(names)])],
    lambda names, _: [as_json({"row": row, "job": name}) for row, name in enumerate(names)],
    lambda names, _: [as_json(dict(enumerate(names)))],
    lambda names, size: [as_json({"pages": batches(names, size)})],
    lambda names, _: ["".join(name[1:].zfill(2) for name in names).encode()],
    lambda names, _: [as_json({"admins": ",".join(names)})],
    lambda names, _: [pickle.dumps([bytearray(",".join(names).encode())], protocol=5)],
    lambda names, _: [gzip.compress(b"\0".join(map(str.encode, names)))],
    # Some of these batches happen to be valid msgpack.
    lambda names, size: batches(
        bytes(int(name[1:]) % 2 * 0x8F + int(name[1:]) for name in names), size
    ),
    lambda names, size: batches(",".join(names).encode(), size),
    lambda names, size: [as_json([",".join(batch)]) for batch in batches(names, size)],
    lambda names, size: [as_json(batch) for batch in batches(mixed(names), size)],
    lambda names, size: [as_json(numbered) for numbered in enumerate(batches(names, size))],
    lambda names, size: [
        as_json({"part": at, "items": dict.fromkeys(batch, 1)})
        for at, batch in enumerate(batches(names, size))
    ],
    lambda names, size: [
        as_json(dict.fromkeys(batch, value)) for value in (1, 2) for batch in batches(names, size)
    ],
    lambda names, size: [pickle.dumps(set(batch), protocol=2) for batch in batches(names, size)],
    lambda names, size: [
        pickle.dumps(SimpleNamespace(names=batch)) for batch in batches(names, size)
    ],
]


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("capture", RECOGNIZED_SETS + AMBIGUOUS_SETS)
def test_order_of_a_set_stops_no_server(capture: Callable[[list[str], int], list[bytes]]) -> None:
    rng = random.Random(1)
    names = [f"n{number}" for number in range(22)]
    for size in (2, 3, 4, 5, 10, 21):
        chunks, others = capture(names, size), capture(shuffled(rng, names), size)
        assert verdict(chunks, others) != STOPS
        # Batches of two look like keys with their values.
        if capture in RECOGNIZED_SETS and size > 2:
            assert verdict(chunks, others) == EQUAL


@pytest.mark.slow
@pytest.mark.every_build
def test_order_within_a_chunk_is_not_a_divergence() -> None:
    """Each chunk is a set with values of several types."""
    chunks = [as_json(record) for record in ([1, "a"], [2, "b"], ["c", 3])]
    assert verdict(chunks, [chunks[0], as_json(["b", 2]), chunks[2]]) == EQUAL
    assert verdict(chunks, [as_json(["a", 1]), chunks[1], as_json([3, "c"])]) == EQUAL
    rng = random.Random(1)
    for _ in range(150):
        state = [generate(rng, rng.choice([1, 1, 2])) for _ in range(5)]
        assert verdict([*map(as_json, state)], [*map(as_json, shuffled(rng, state))]) == EQUAL


@pytest.mark.parametrize(
    "capture",
    [
        lambda names: [[1, *batch] for batch in batches(names, 101)],
        lambda names: [
            dict.fromkeys(batch, value) for value in (1, 2) for batch in batches(names, 101)
        ],
        lambda names: [[[name] for name in batch] for batch in (names[:2], names[2:4], names[4:])],
    ],
)
def test_large_batches_and_pairs_of_lists_are_not_mistaken_for_records(capture: Any) -> None:
    names = [f"n{number}" for number in range(303)]
    swapped = [names[150], *names[1:150], names[0], *names[151:]]
    ours, theirs = ([*map(as_json, capture(order))] for order in (names, swapped))
    assert verdict(ours, theirs) == EQUAL


def test_digests_of_release_1_2_are_compared_without_the_newer_ones() -> None:
    old = StateDigests(*digests(b"[1,2]")[:3])
    assert not old.differs(digests(b"[2,1]"))
    assert old.differs(digests(b"[1,3]"))
    assert old.clearly_differs(digests(b"[1,3]"))


def test_shared_objects_are_digested_once() -> None:
    value: Any = 1
    for _ in range(25):
        value = Transfer(value, {"a": value, "b": value})
    assert verdict([pickle.dumps(value)], [pickle.dumps(value.sender)]) == STOPS
