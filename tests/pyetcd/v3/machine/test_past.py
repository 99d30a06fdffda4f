"""Lists of changes, comparisons and reverts agree with a copy of the keys at each revision."""

from collections.abc import Iterator
from itertools import product
from random import Random

import pytest

from pyetcd.protocol.messages.history import ChangesRequest, CompareRequest, Outcome
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, TxnRequest
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.machine import past
from pyetcd.v3.machine.commands import Revert, Undo
from pyetcd.v3.machine.past import Changes, Comparison, Reversion, count_examined
from pyetcd.v3.machine.permissions import ALL_KEYS
from pyetcd.v3.machine.revision_times import RevisionTimes
from pyetcd.v3.store import Store
from tests.pyetcd.v3.shapes import operation

# Ranges, and the keys in them
RANGES = {(b"b", b""): [b"b"], (b"b", b"e"): [b"b", b"c", b"d"]}
ALL = (b"\0", b"\0")


class History:
    """A store after random writes, with the value and lease of each key at each revision."""

    def __init__(self, seed: int) -> None:
        random, self.store = Random(seed), Store()
        self.store.grant_lease(7, 60, 0)
        self.contents: dict[int, dict[bytes, tuple[bytes, int]]] = {1: {}}
        # Revision, key, and the value or None for a deletion
        self.changes: list[tuple[int, bytes, bytes | None]] = []
        while self.store.revision < 12:
            key, value = bytes([random.choice(b"abbcde")]), random.choice([b"x", b"yy"])
            if random.random() < 0.3:
                self.store.delete_range(DeleteRangeRequest(key))
                value = None
            else:
                self.store.put(PutRequest(key, value, random.choice([0, 0, 7])))
            if self.store.revision not in self.contents:
                self.contents[self.store.revision] = content_of(self.store)
                self.changes.append((self.store.revision, key, value))


def content_of(store: Store) -> dict[bytes, tuple[bytes, int]]:
    return {version.key: (version.value, version.lease) for version in store.keys.select(*ALL)}


def store_of(*writes: tuple[bytes, bytes, int]) -> Store:
    """Return a store whose first write has the revision 2. The leases 7 and 8 exist."""
    store = Store()
    for lease in (7, 8):
        store.grant_lease(lease, 60, 0)
    for write in writes:
        store.put(PutRequest(*write))
    return store


def complete(work: Changes | Comparison | Reversion):
    for _ in work.steps():
        pass
    return work


def changes(store: Store, *key_range: bytes, **options: int) -> Changes:
    return complete(Changes(store, RevisionTimes(), ChangesRequest(*key_range, **options)))


def compare(store: Store, *key_range: bytes, **options: int) -> Comparison:
    return complete(Comparison(store, RevisionTimes(), CompareRequest(*key_range, **options)))


@pytest.fixture(params=[(0, 1), (1, 2), (2, 3), (3, past.STEP)], ids=str)
def history(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[History]:
    seed, step = request.param
    monkeypatch.setattr(past, "STEP", step)
    history = History(seed)
    yield history
    history.store.check()


def test_changes_are_those_between_the_revisions(history: History) -> None:
    for key_range, first, last in product(RANGES, range(13), (0, 2, 7, 8, 99)):
        found = changes(history.store, *key_range, min_revision=first, max_revision=last)
        assert found.more is False
        assert [
            (event.kv.mod_revision, event.kv.key, None if event.type else event.kv.value)
            for event in found.found
        ] == [
            change
            for change in reversed(history.changes)
            if change[1] in RANGES[key_range] and first <= change[0] <= (last or 99)
        ]


def test_large_revision_is_searched_in_several_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(past, "STEP", 2)
    store = Store()
    for number in range(10):
        store.put(PutRequest(b"k%d" % number))
    store.delete_range(DeleteRangeRequest(b"k", b"l"))
    request = ChangesRequest(b"a", b"b", min_revision=store.revision)
    assert len([*Changes(store, RevisionTimes(), request).steps()]) == 5


def test_changes_end_at_the_compacted_revision_before_it_is_freed(history: History) -> None:
    """A single key also has the version that was current at that revision."""
    for oldest in range(2, 13):
        history.store.compact(oldest)
        kept = [
            change
            for change in history.changes
            if change[0] > oldest or (change[0] == oldest and change[2])
        ]
        expected = [revision for revision, _, _ in reversed(kept)]
        assert [event.kv.mod_revision for event in changes(history.store, *ALL).found] == expected
        own = [change for change in reversed(history.changes) if change[1] == b"b"]
        current = [change for change in own if change[0] <= oldest][:1]
        expected = [
            change[0] for change in own if change[0] > oldest or (change in current and change[2])
        ]
        assert [event.kv.mod_revision for event in changes(history.store, b"b").found] == expected


def test_comparison_has_each_key_whose_value_or_lease_differs(history: History) -> None:
    for key_range, one, other in product(RANGES, history.contents, (1, 5, 11, 12)):
        before, after = history.contents[one], history.contents[other]
        found = compare(history.store, *key_range, from_revision=one, to_revision=other)
        keys = [key for key in RANGES[key_range] if before.get(key) != after.get(key)]
        last = {
            key: revision for revision, key, _ in history.changes if revision <= max(one, other)
        }
        assert found.count == len(keys)
        assert [
            (
                difference.change.kv.key,
                difference.change.kv.mod_revision,
                difference.change.kv.value,
            )
            for difference in found.found
        ] == [(key, last[key], b"") for key in keys]


def test_comparison_detects_a_change_of_only_the_lease() -> None:
    store = store_of((b"a", b"same", 7), (b"a", b"same", 8))
    (difference,) = compare(store, b"a", from_revision=2).found
    assert (difference.before.lease, difference.after.lease) == (7, 8)


@pytest.mark.parametrize("revision", [1, 4, 8])
def test_revert_restores_all_keys_that_are_not_in_use(history: History, revision: int) -> None:
    store, old, now = history.store, history.contents[revision], history.contents[12]
    in_use = {
        key: content
        for key, content in now.items()
        if content[1] and old.get(key, (0, 0))[1] != content[1]
    }
    size = sum(version.size for version in store.keys.select(*ALL))
    reversion = complete(Reversion(store, Revert(*ALL, revision, False), ALL_KEYS))
    reversion.apply()
    assert content_of(store) == old | in_use
    assert size + reversion.growth == sum(version.size for version in store.keys.select(*ALL))
    changed = [key for key in sorted({*old, *now} - {*in_use}) if old.get(key) != now.get(key)]
    assert [reverted.key for reverted in reversion.response().keys] == [*sorted(in_use), *changed]
    assert reversion.size == len(changed)


def test_undo_takes_back_only_the_listed_changes_that_no_other_change_follows(monkeypatch) -> None:
    monkeypatch.setattr(past, "MAX_ITEMS", 1)  # This limits only the response.
    keys, subsets = (b"a", b"b"), [(2,), (3,), (4,), (2, 3), (2, 4), (4, 3), (2, 3, 4)]
    histories = [[b"2", b"3", b"4"], [b"2", None, b"4"], [b"2", b"3", None], [b"2", b"3", b"3"]]
    for values, undone in product(histories, subsets):
        store = Store()
        for value in values:
            writes = [PutRequest(key, value) if value else DeleteRangeRequest(key) for key in keys]
            store.txn(TxnRequest(success=[*map(operation, writes)]))
        complete(Reversion(store, Undo(*ALL, undone, False), ALL_KEYS)).apply()
        value = [None, None, *values][max({1, 2, 3, 4} - {*undone})]
        assert content_of(store) == {key: (value, 0) for key in keys if value}, (values, undone)


@pytest.mark.parametrize("is_deleted", [False, True])
def test_lock_key_is_never_written(is_deleted: bool) -> None:
    store = store_of((b"lock/7", b"old", 7), (b"lock/7", b"new", 7))
    if is_deleted:
        store.delete_range(DeleteRangeRequest(b"lock/7"))
    reversion = complete(Reversion(store, Revert(*ALL, 2, True), ALL_KEYS))
    (key,) = reversion.response().keys
    assert (reversion.size, key.outcome) == (0, Outcome.LOCK if is_deleted else Outcome.IN_USE)


def test_key_whose_lease_has_expired_is_restored_without_one() -> None:
    store = store_of((b"a", b"old", 7))
    store.revoke_lease(7)
    complete(Reversion(store, Revert(*ALL, 2, True), ALL_KEYS)).apply()
    assert content_of(store) == {b"a": (b"old", 0)}


@pytest.mark.parametrize("revisions", [(2, 4), (4, 2), (3, 5), (5, 3)])
def test_comparison_with_a_compacted_or_future_revision_fails(revisions: tuple[int, int]) -> None:
    store = store_of(*[(b"a", b"", 0)] * 3)
    store.compact(3)
    with pytest.raises(V3Error):
        compare(store, b"a", from_revision=revisions[0], to_revision=revisions[1])


@pytest.mark.parametrize(("size", "limit", "expected"), [(1, 2, 2), (past.MAX_BYTES // 3, 0, 3)])
def test_responses_are_truncated_at_their_limit_and_say_so(
    size: int, limit: int, expected: int
) -> None:
    store = store_of(*[(b"%d" % number, bytes(size), 0) for number in range(5)])
    listed = changes(store, *ALL, limit=limit)
    compared = compare(store, *ALL, from_revision=1, limit=limit)
    assert (len(listed.found), listed.more) == (expected, True)
    assert (len(compared.found), compared.count) == (expected, 5)


def test_cost_is_the_smaller_of_the_change_count_and_the_key_count() -> None:
    store = store_of(*[(key, b"", 0) for key in (b"a", b"b", b"c", b"a", b"a", b"a")])
    store.delete_range(DeleteRangeRequest(b"c"))
    assert [count_examined(store, *ALL, revision) for revision in (1, 6, 8)] == [3, 2, 0]
    assert count_examined(store, b"a", b"", 1) == 1
