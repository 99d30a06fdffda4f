"""A watch starts at an automatically compacted revision only if it has missed nothing."""

import sys
from random import Random

import pytest

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.machine.commands import SetClock
from pyetcd.v3.machine.revision_times import RevisionTimes
from pyetcd.v3.machine.state import V3State, _unpack_next
from pyetcd.v3.store import RangeWatcher, Store, deletions, history, resumption

constants = pytest.mark.sources_only("changes constants")


@pytest.fixture
def state() -> V3State:
    state = V3State()
    state.execute(SetClock(10**18, 0), 0)
    return state


def put(store: Store, key: bytes) -> int:
    store.put(PutRequest(key))
    return store.revision


def delete(store: Store, key: bytes) -> int:
    store.delete_range(DeleteRangeRequest(key))
    return store.revision


def compact(store: Store, *, is_automatic: bool = True) -> None:
    """Compact and discard all changes so far."""
    put(store, b"busy")
    store.compact(put(store, b"busy"), is_automatic=is_automatic)
    store.discard(sys.maxsize)


def restart(state: V3State) -> None:
    finish(state.restore_in_steps(state.capture()))()


def resumes(store: Store, key: bytes, range_end: bytes, start: int) -> bool:
    watcher = RangeWatcher(key, range_end, start, lambda *_: None, lambda: None)
    try:
        while not store.watch(watcher, 2):
            pass
    except V3Error:
        return False
    store.unwatch(watcher)
    return True


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("change", [put, delete])
@pytest.mark.parametrize("watched", [(b"a/3", b""), (b"a/", b"a0"), (b"", b"b")])
def test_watch_resumes_only_after_the_last_change(state, watched, change, is_restarted) -> None:
    store = state.store
    for key in (b"a/1", b"a/2", b"a/3", b"b"):
        put(store, key)
    last = change(store, b"a/3")
    delete(store, b"b")
    compact(store)
    put(store, b"a/3")
    if is_restarted:
        restart(state)
    assert not resumes(store, *watched, last)
    assert resumes(store, *watched, last + 1)


@pytest.mark.parametrize(
    "event",
    [
        lambda store: compact(store, is_automatic=False),
        lambda store: store.skip_to(100),
        # A snapshot of an earlier release
        lambda store: store.install(finish(Store.restore_in_steps(store.capture()))),
    ],
    ids=["explicit compaction", "restore", "snapshot without deletions"],
)
def test_proof_reaches_back_only_to(state: V3State, event) -> None:
    store = state.store
    compact(store)
    event(store)
    first = store.compact_revision
    compact(store)
    restart(state)
    assert not resumes(store, b"quiet", b"", first - 1)
    assert resumes(store, b"quiet", b"", first)


def test_deletion_in_the_revision_of_an_explicit_compaction_is_remembered(state: V3State) -> None:
    store = state.store
    for key in (b"earlier", b"last"):
        put(store, key)
    delete(store, b"earlier")
    compact(store)
    store.compact(first := delete(store, b"last"))
    compact(store)
    restart(state)
    assert not resumes(store, b"last", b"", first)
    assert resumes(store, b"earlier", b"", first)


def test_watch_does_not_resume_with_an_event_that_lacks_its_previous_value() -> None:
    store = Store()
    put(store, b"a")
    put(store, b"b")
    store.compact(put(store, b"a"), is_automatic=True)
    assert not resumes(store, b"a", b"", 3)


def test_proof_fails_if_a_snapshot_lacks_a_version_that_it_needs(state: V3State) -> None:
    store = state.store
    put(store, b"a")
    watcher = RangeWatcher(b"a", b"b", put(store, b"a2"), print, print)
    compact(store)
    assert not store.watch(watcher, 1)
    store.compact(put(store, b"a2"), is_automatic=True)
    restart(state)
    with pytest.raises(V3Error):
        store.watch(watcher, 1)


@constants
def test_proof_that_pauses_after_many_versions_continues_with_the_next_key(monkeypatch) -> None:
    monkeypatch.setattr(resumption, "_MAX_NEWER_VERSIONS", 1)
    store = Store()
    watcher = RangeWatcher(b"a", b"b", put(store, b"a3"), print, print)
    compact(store)
    put(store, b"a1")
    put(store, b"a2")
    assert not store.watch(watcher, 100)
    with pytest.raises(V3Error):
        store.watch(watcher, 100)


def test_merged_span_has_the_revision_of_its_newest_deletion() -> None:
    summary = deletions.Deletions.decode(1, [(b"a", b"a", 2), (b"b", b"b", 9), (b"c", b"c", 3)])
    summary._join(0, 3)
    assert summary.may_include(b"b", b"c", 9)
    assert not summary.may_include(b"b", b"c", 10)


def test_summary_stays_small_and_spares_other_folders(state: V3State) -> None:
    store, random = state.store, Random(1)
    for key in (b"services/api/1", b"services/web/1"):
        put(store, key)
        start = delete(store, key)
    for _ in range(2500):
        key = random.choice((b"events/", b"jobs/")) + random.randbytes(8) + bytes(1000)
        put(store, key)
        delete(store, key)
    compact(store)
    assert len(next(state.capture())) < 550_000
    assert not resumes(store, b"jobs/", b"jobs0", start)
    assert resumes(store, b"flags/", b"flags0", start)
    assert resumes(store, b"services/db/", b"services/db0", start)
    assert resumes(store, b"services/api/", b"services/api0", start)


def test_existing_key_is_its_own_proof() -> None:
    store, long = Store(), bytes(1000)
    put(store, long + b"deleted")
    start = put(store, long + b"kept") + 1
    delete(store, long + b"deleted")
    compact(store)
    assert resumes(store, long + b"kept", b"", start)
    assert not resumes(store, long + b"absent", b"", start)


def test_earlier_releases_ignore_the_summary(state: V3State) -> None:
    """They pass every leading record to `RevisionTimes.take`."""
    state.execute(PutRequest(b"a"), 1, "ann")
    delete(state.store, b"a")
    compact(state.store)
    chunks, times = state.capture(), RevisionTimes()
    records = 0
    while times.take(_unpack_next(chunks)):
        records += 1
    assert [*times.capture()] == [*state.revision_times.capture()]
    assert records == len([*times.capture()]) + 1


def test_summary_is_omitted_without_the_revision_times_that_hide_it_from_earlier_releases() -> None:
    summarized, plain = V3State(), V3State()
    compact(summarized.store)
    compact(plain.store, is_automatic=False)
    assert [*summarized.capture()] == [*plain.capture()]


@constants
@pytest.mark.parametrize("seed", range(8))
def test_watch_that_resumes_receives_every_change(state, seed: int, monkeypatch) -> None:
    """Writes, compactions and snapshots happen between the steps of proofs and of snapshots."""
    random, store = Random(seed), state.store
    monkeypatch.setattr(deletions, "_MERGED_SPANS", 1 + seed % 4)
    monkeypatch.setattr(deletions, "_CROWD", 1 + seed % 2)
    monkeypatch.setattr(deletions, "_KEY_BYTES", 1 + seed % 3)
    monkeypatch.setattr(history, "_PAGE_CHANGES", 1)
    monkeypatch.setattr(resumption, "_MAX_NEWER_VERSIONS", 2)
    keys = [bytes([first]) + rest for first in b"acegi" for rest in (b"", b"\0", b"1", b"12")]
    changes: list[tuple[int, bytes]] = []

    def disturb() -> None:
        key, before = random.choice(keys), store.revision
        if random.choice((put, delete))(store, key) > before:
            changes.append((store.revision, key))
        if random.random() < 0.3 and store.revision > store.compact_revision:
            store.compact(store.revision, is_automatic=True)
        store.discard(random.choice((0, 0, 1, 10)))

    def watch() -> bool:
        """Return whether a random watch has resumed from a compacted revision."""
        received: list[tuple[int, bytes]] = []

        def receive(_: int, found) -> None:
            received.extend((change.kv.mod_revision, change.kv.key) for change in found)

        key, end = sorted(random.sample(keys, 2))
        start = max(1, store.revision - random.randrange(15))
        is_compacted = start < store.compact_revision
        watcher = RangeWatcher(key, random.choice((b"", end, b"\0")), start, receive, lambda: None)
        try:
            while not store.watch(watcher, random.randint(1, 4)):
                disturb()
                if random.random() < 0.05:
                    restart(state)
        except V3Error:
            return False
        store.unwatch(watcher)
        assert received == [
            (at, key) for at, key in changes if at >= start and watcher.matches(key)
        ]
        return is_compacted

    resumed = 0
    for _ in range(300):
        disturb()
        resumed += watch()
        if random.random() < 0.1:
            chunks, revision = [], store.revision
            for chunk in state.capture():
                chunks.append(chunk)
                disturb()
            finish(state.restore_in_steps(iter(chunks)))()
            changes[:] = [change for change in changes if change[0] <= revision]
    assert resumed >= 5
