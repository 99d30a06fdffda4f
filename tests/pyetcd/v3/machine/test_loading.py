"""A history that is compacted while it loads equals one that is compacted afterwards."""

import random

import pytest

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.v3.machine.commands import AUTOMATIC, Compact, Revert, SetClock, Undo
from pyetcd.v3.machine.database import read_store
from pyetcd.v3.machine.loading import NO_HISTORY, HistoryLimit, Trimmer
from pyetcd.v3.machine.state import V3State
from tests.pyetcd.v3.machine.databases import saved

NO_LIMIT = HistoryLimit(10**9, 10**9, 10**9, 0)


def random_state(seed):
    rng, state = random.Random(seed), V3State()
    state.execute(SetClock(10**18, 0), 0)
    for number in range(150):
        key = b"%d" % rng.randrange(9)
        put = PutRequest(key, bytes(rng.randrange(100)))
        both = TxnRequest(success=[RequestOp(request_put=one) for one in (put, PutRequest(b"x"))])
        state.execute(rng.choice([put, put, both, both, DeleteRangeRequest(key, b"6")]), number)
    state.execute(Compact(10), 150, AUTOMATIC)
    return state


def summary_of(store):
    spans = [(span.first, span.deleted_at, span.keys) for span in store.deletions.spans]
    return store.deletions.first_revision, spans


def from_snapshot(state, trimmer):
    loaded = V3State()
    loaded.trimmer = trimmer
    finish(loaded.restore_in_steps(state.capture()))()
    assert loaded.trimmer is None, "a snapshot from a leader must be loaded as it is"
    return loaded.store


def from_database(state, trimmer):
    return read_store(saved(state.store), 0, trimmer=trimmer)


@pytest.mark.parametrize("load", [from_snapshot, from_database])
@pytest.mark.parametrize("field", ["overwritten", "history", "total", "least"])
def test_result_is_an_ordinary_compaction_that_meets_the_limit(load, field):
    for seed in range(4):
        state, limit = random_state(seed), NO_LIMIT._replace(**{field: 12_000})
        trimmer = Trimmer(limit._replace(total=0) if field == "least" else limit)
        store = load(state, trimmer)
        store.check()
        besides = {"overwritten": -store.deleted_size, "total": store.size}.get(field, 0)
        assert 7500 < store.history_size + besides <= 12_000
        state.store.compact(trimmer.revision, is_automatic=True)
        state.store.discard(1000)
        assert list(store.capture()) == list(state.store.capture())
        assert summary_of(store) == summary_of(state.store)


@pytest.mark.parametrize("load", [from_snapshot, from_database])
def test_history_that_just_fits_is_kept(load):
    state = random_state(0)
    size = load(state, None).history_size
    for limit, is_kept in ((size, True), (size - 1, False)):
        trimmer = Trimmer(NO_LIMIT._replace(history=limit))
        assert (load(state, trimmer).compact_revision == 10) == is_kept == (not trimmer.revision)


def reading(revision):
    return TxnRequest(failure=[RequestOp(request_range=RangeRequest(b"1", revision=revision))])


@pytest.mark.parametrize(
    "command",
    [
        reading(40),
        TxnRequest(success=[RequestOp(request_txn=reading(40))]),
        Revert(b"1", b"", 40, without_lease=False),
        Undo(b"1", b"", (50, 41), without_lease=False),
    ],
)
def test_revisions_that_later_commands_read_are_kept(command):
    trimmer = Trimmer(NO_HISTORY)
    trimmer.begin([reading(0), reading(60), command, PutRequest(b"1")])
    assert from_database(random_state(0), trimmer).compact_revision == 40


@pytest.mark.parametrize("limit", [NO_LIMIT, NO_HISTORY])
def test_authors_are_forgotten_only_if_history_is_dropped(limit):
    state, loaded, trimmer = random_state(0), V3State(), Trimmer(limit)
    for user in ("ann", "bob", "eve"):
        state.execute(PutRequest(b"k"), 150, user)
    loaded.trimmer = trimmer
    finish(loaded.restore_in_steps(state.capture()))()
    if trimmer.revision:
        state.execute(Compact(trimmer.revision), 150, AUTOMATIC)
    assert [*loaded.revision_times.capture()] == [*state.revision_times.capture()]


def test_trimming_begins_before_the_whole_snapshot_is_read():
    store, sizes = random_state(0).store, []
    finish(store.restore_in_steps(store.capture(), lambda decoder: sizes.append(decoder.size)))
    assert sizes[0] < sizes[-1]


def test_versions_that_are_skipped_do_not_count_as_history():
    read_store(saved(random_state(0).store), 0, keeps_history=False).check()
