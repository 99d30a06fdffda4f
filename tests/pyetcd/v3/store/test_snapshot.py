"""Snapshots are encoded while the store changes, and damaged ones are refused."""

from itertools import pairwise

import msgpack
import pytest

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RangeRequest
from pyetcd.v3.store import CorruptSnapshot, Store
from tests.support.executed_lines import LineCounter, counts_lines


def store_with_history() -> Store:
    store = Store()
    store.grant_lease(7, 60, now=0)
    for number in range(3000):
        store.put(PutRequest(b"key/%04d" % number, b"old", lease=7 if number < 3 else 0))
    store.put(PutRequest(b"key/0000", b"new"))
    store.delete_range(DeleteRangeRequest(b"key/0001"))
    store.compact(store.revision - 1)
    store.discard(10_000)
    return store


def test_snapshot_has_the_state_at_the_time_it_started() -> None:
    """Writes and compactions between two chunks do not change it."""
    store = store_with_history()
    expected = list(store.capture())
    chunks = store.capture()
    drawn = [next(chunks)]
    store.revoke_lease(7)
    for chunk in chunks:
        drawn.append(chunk)
        store.delete_range(DeleteRangeRequest(b"key/0", b"key/2"))
        store.put(PutRequest(b"key/0001", b"newer"))
        store.put(PutRequest(b"key/00000", b"newer"))
        store.compact(store.revision)
        store.discard(10_000)
    assert [chunk for chunk in drawn if len(chunk) > 30] == [
        data for data in expected if len(data) > 30
    ]
    restored = finish(Store.restore_in_steps(iter(drawn)))
    restored.check()
    assert restored.range(RangeRequest(b"key/", b"key0")).count == 2999


def test_snapshot_is_complete_if_another_one_replaces_the_store() -> None:
    """A member can receive its leader's snapshot while a client reads a backup."""
    store = store_with_history()
    expected = list(store.capture())
    chunks = store.capture()
    drawn = [next(chunks)]
    store.install(Store())
    for number in range(300):
        store.put(PutRequest(b"key/0000", b"%d" % number))
    store.compact(store.revision)
    store.discard(10_000)
    assert [*drawn, *chunks] == expected


def large_snapshot() -> list[bytes]:
    store = Store()
    store.grant_lease(7, 60, now=0)
    count = 20_000
    for number in range(count):
        # In no order, and some keys twice
        store.put(PutRequest(b"%d" % (number * 7919 % (count - 500)), b"x", lease=number % 2 * 7))
    store.delete_range(DeleteRangeRequest(b"1", b"12"))
    return list(store.capture())


@pytest.mark.slow
@pytest.mark.every_build
def test_large_store_is_restored_unchanged() -> None:
    chunks = large_snapshot()
    restored = finish(Store.restore_in_steps(iter(chunks)))
    restored.check()
    assert list(restored.capture()) == chunks


@pytest.mark.slow
@counts_lines
def test_store_is_restored_in_short_steps() -> None:
    """Other requests are answered between two of them."""
    chunks = large_snapshot()
    with LineCounter() as counter:
        totals = [counter.lines for _ in Store.restore_in_steps(iter(chunks))]
    lines = [after - before for before, after in pairwise([0, *totals, counter.lines])]
    assert len(lines) > 60
    assert max(lines) < sum(lines) / 10


def test_abandoned_snapshot_does_not_keep_old_versions() -> None:
    store = store_with_history()
    next(store.capture())
    store.compact(store.revision)
    size = store.history_size
    store.discard(10_000)
    assert store.history_size < size


def damaged(position: int, record: object) -> list[bytes]:
    chunks = list(store_with_history().capture())
    chunks[position] = msgpack.packb(record)
    return chunks


COLUMNS = ([b"k"], [1], [1], [1], [b"v"], [0])


@pytest.mark.parametrize(
    ("chunks", "problem"),
    [
        ([], "invalid msgpack"),
        ([b"\xc1"], "invalid msgpack"),
        (damaged(0, ["v2"]), "has no valid header"),
        (damaged(0, ["v3", 3003, 1, [[7, 60]]]), "malformed lease"),
        ([msgpack.packb(["v3", 1, 1, [[7, 60, 1]] * 2])], "duplicate lease ID"),
        (damaged(0, ["v3", 3003, 1, []]), "unknown lease"),
        (damaged(0, ["v3", 9, 1, [[7, 60, 1]]]), "does not end at the store's revision"),
        (damaged(-1, ["other"]), "unexpected or malformed record"),
        (damaged(-1, ["history", COLUMNS]), "the history is not in order"),
        (damaged(1, ["keys", COLUMNS[:5]]), "6 columns, found 5"),
        (damaged(1, ["keys", [*COLUMNS[:5], 1]]), "a column is not an array"),
        (damaged(1, ["keys", [*COLUMNS[:5], [1, 2]]]), "differ in length"),
        (damaged(1, ["keys", [*COLUMNS[:5], ["1"]]]), "not of type int"),
        (list(store_with_history().capture())[:-1], "is truncated"),
    ],
)
def test_damaged_snapshot_is_refused(chunks: list[bytes], problem: str) -> None:
    if problem == "the history is not in order":
        chunks.append(msgpack.packb(["end"]))
    with pytest.raises(CorruptSnapshot, match=problem):
        finish(Store.restore_in_steps(iter(chunks)))
