"""A watch starts at an automatically compacted revision only if it has missed nothing."""

import sys
from random import Random

import pytest

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.machine.commands import SetClock
from pyetcd.v3.machine.database import read_store
from pyetcd.v3.machine.loading import NO_HISTORY, Trimmer
from pyetcd.v3.machine.revision_times import RevisionTimes
from pyetcd.v3.machine.state import V3State, _unpack_next
from pyetcd.v3.store import RangeWatcher, Store, deletions, history, resumption
from tests.pyetcd.v3.machine.databases import saved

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


def transact(store: Store, *requests: PutRequest | DeleteRangeRequest) -> int:
    operations = [
        RequestOp(request_put=request)
        if isinstance(request, PutRequest)
        else RequestOp(request_delete_range=request)
        for request in requests
    ]
    store.txn(TxnRequest(success=operations))
    return store.revision


def batches(store: Store, key: bytes, range_end: bytes, start: int, **wants: bool) -> list | None:
    """Return the keys and versions in each notification of a watch, or None if it is refused."""
    received = []

    def receive(_: int, changes) -> None:
        received.append([(change.kv.key, change.kv.version) for change in changes])

    watcher = RangeWatcher(key, range_end, start, receive, lambda: None)
    for name, is_wanted in wants.items():
        setattr(watcher, f"wants_{name}", is_wanted)
    try:
        while not store.watch(watcher, 2):
            pass
    except V3Error:
        return None
    store.unwatch(watcher)
    return received


def resumes(store: Store, key: bytes, range_end: bytes, start: int, **wants: bool) -> bool:
    return batches(store, key, range_end, start, **wants) is not None


def not_yet_discarded(state: V3State) -> None:
    if state.revision > state.store.compact_revision:
        state.store.compact(state.revision, is_automatic=True)


def while_serving(state: V3State) -> None:
    not_yet_discarded(state)
    state.store.discard(sys.maxsize)


def before_a_restart(state: V3State) -> None:
    not_yet_discarded(state)
    restart(state)


def before_a_move(state: V3State) -> None:
    not_yet_discarded(state)
    state.store.install(read_store(saved(state.store), 0))


def during_a_restart(state: V3State) -> None:
    state.trimmer = Trimmer(NO_HISTORY)
    restart(state)


def during_a_takeover(state: V3State) -> None:
    state.store.install(read_store(saved(state.store), 0, trimmer=Trimmer(NO_HISTORY)))


WAYS = (
    not_yet_discarded,
    while_serving,
    before_a_restart,
    before_a_move,
    during_a_restart,
    during_a_takeover,
)


@pytest.fixture(params=WAYS)
def housekeeping(request, state: V3State):
    """A function that compacts all changes so far, in each way that no client requests."""

    def run() -> None:
        last = state.revision
        for _ in range(3):
            put(state.store, b"0 busy")
        request.param(state)
        assert state.store.compact_revision > last

    return run


def test_first_revision_is_delivered_whole(state: V3State, housekeeping) -> None:
    store = state.store
    transact(store, *(PutRequest(b"a%d" % number) for number in range(1, 7)))
    delete(store, b"a3")
    puts = map(PutRequest, (b"a7", b"b", b"a1"))
    start = transact(store, DeleteRangeRequest(b"a2", b"a6"), *puts)
    housekeeping()
    put(store, b"a2")
    first = [(b"a1", 2), (b"a2", 0), (b"a4", 0), (b"a5", 0), (b"a7", 1)]
    assert batches(store, b"a", b"b", start) == [first, [(b"a2", 1)]]
    assert batches(store, b"a4", b"", start) == [[(b"a4", 0)]]
    assert not resumes(store, b"a", b"b", start - 1)


def test_watch_of_deletions_sees_a_key_that_its_first_revision_recreated(state: V3State) -> None:
    store = state.store
    put(store, b"a")
    start = transact(store, DeleteRangeRequest(b"a", b"\0"), PutRequest(b"a"))
    store.compact(put(store, b"busy"), is_automatic=True)
    assert batches(store, b"a", b"", start, puts=False) == [[(b"a", 0)]]


def test_key_that_changed_twice_in_the_first_revision_loses_no_event(state, housekeeping) -> None:
    store = state.store
    put(store, b"a")
    start = transact(store, PutRequest(b"b"), DeleteRangeRequest(b"a", b"\0"), PutRequest(b"a"))
    housekeeping()
    assert batches(store, b"a", b"", start) == [[(b"a", 0), (b"a", 1)]]
    assert batches(store, b"b", b"", start) in (None, [[(b"b", 1), (b"b", 0)]])


def test_first_revision_is_refused_if_it_lacks_a_requested_prev_kv(state, housekeeping) -> None:
    store = state.store
    start = transact(store, *map(PutRequest, (b"created", b"deleted", b"replaced")))
    transact(store, DeleteRangeRequest(b"deleted"), PutRequest(b"replaced"))
    housekeeping()
    assert resumes(store, b"created", b"", start, prev_kv=True)
    assert not resumes(store, b"deleted", b"", start + 1, prev_kv=True)
    assert not resumes(store, b"replaced", b"", start + 1, prev_kv=True)


def test_events_that_a_filter_excludes_are_not_missed(state: V3State, housekeeping) -> None:
    store = state.store
    put(store, b"deleted")
    start = put(store, b"other")
    for key in (b"written", b"written", b"both"):
        put(store, key)
    for key in (b"deleted", b"both"):
        delete(store, key)
    housekeeping()
    for key in (b"written", b"deleted", b"both"):
        assert resumes(store, key, b"", start, puts=False) == (key == b"written")
        assert resumes(store, key, b"", start, deletions=False) == (key == b"deleted")


@constants
def test_first_revision_is_rebuilt_only_up_to_a_limit(monkeypatch) -> None:
    monkeypatch.setattr(resumption, "MAX_REBUILT_EVENTS", 2)
    store = Store()
    start = transact(store, *map(PutRequest, (b"a1", b"a2", b"a3")))
    compact(store)
    assert not resumes(store, b"a1", b"b", start)
    assert resumes(store, b"a2", b"b", start)


def test_revision_that_is_discarded_while_a_watch_collects_it_arrives_once() -> None:
    store, received = Store(), []
    start = transact(store, *map(PutRequest, (b"a1", b"a2", b"a3")))
    watcher = RangeWatcher(b"a", b"b", start, lambda _, changes: received.extend(changes), print)
    assert not store.watch(watcher, 2)
    compact(store)
    put(store, b"a4")
    while not store.watch(watcher, 2):
        pass
    assert [change.kv.key for change in received] == [b"a1", b"a2", b"a3", b"a4"]


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("change", [put, delete])
@pytest.mark.parametrize("watched", [(b"a/3", b""), (b"a/", b"a0"), (b"", b"b")])
def test_watch_resumes_only_from_the_last_change_on(state, watched, change, is_restarted) -> None:
    store = state.store
    for key in (b"a/1", b"a/2", b"a/3", b"b"):
        put(store, key)
    last = change(store, b"a/3")
    delete(store, b"b")
    compact(store)
    put(store, b"a/3")
    if is_restarted:
        restart(state)
    assert not resumes(store, *watched, last - 1)
    assert resumes(store, *watched, last)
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
    assert batches(store, b"last", b"", first) == [[(b"last", 0)]]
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
    watcher = RangeWatcher(b"a", b"b", put(store, b"a3") - 1, print, print)
    compact(store)
    put(store, b"a1")
    put(store, b"a2")
    assert not store.watch(watcher, 100)
    with pytest.raises(V3Error):
        store.watch(watcher, 100)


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
    assert sum(map(len, state.capture())) < 1_600_000
    assert not resumes(store, b"jobs/", b"jobs0", start)
    assert resumes(store, b"flags/", b"flags0", start)
    assert resumes(store, b"services/db/", b"services/db0", start)
    assert resumes(store, b"services/api/", b"services/api0", start)


def test_existing_key_is_its_own_proof() -> None:
    store, long = Store(), bytes(1000)
    put(store, long + b"deleted")
    start = put(store, long + b"kept")
    delete(store, long + b"deleted")
    compact(store)
    assert resumes(store, long + b"kept", b"", start)
    assert resumes(store, long + b"kept", b"", start + 1)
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
    assert records == len([*times.capture()]) + 2


def test_summary_of_release_1_8_refuses_what_it_cannot_rebuild(state: V3State) -> None:
    store = state.store
    put(store, b"a")
    start = transact(store, DeleteRangeRequest(b"a", b"\0"), PutRequest(b"a"))
    compact(store)
    finish(state.restore_in_steps(chunk for chunk in state.capture() if b"details" not in chunk))()
    assert not resumes(store, b"a", b"", start)
    assert resumes(store, b"a", b"", start + 1)


def test_summary_of_release_1_8_hides_no_put_of_a_deleted_key(state: V3State) -> None:
    store = state.store
    start = put(store, b"a")
    delete(store, b"a")
    compact(store)
    finish(state.restore_in_steps(chunk for chunk in state.capture() if b"details" not in chunk))()
    assert not resumes(store, b"a", b"", start, deletions=False)


def test_put_that_a_snapshot_omits_is_missed_even_after_its_key_is_gone(state: V3State) -> None:
    store = state.store
    start = put(store, b"a")
    delete(store, b"a")
    before_a_restart(state)
    compact(store)
    assert not resumes(store, b"a", b"", start, deletions=False)


def test_summary_is_saved_before_the_first_leader_has_set_a_clock() -> None:
    state = V3State()
    compact(state.store)
    restart(state)
    assert resumes(state.store, b"quiet", b"", 1)


def test_snapshot_knows_no_deletion_from_its_future(state: V3State) -> None:
    store = state.store
    put(store, b"a1")
    compact(store)
    earlier, last_compacted = state.capture(), store.compact_revision - 1
    start = delete(store, b"a1")
    compact(store)
    list(state.capture())
    finish(state.restore_in_steps(earlier))()
    compact(store)
    assert batches(store, b"a", b"b", start) == []
    assert batches(store, b"a", b"b", last_compacted) in (None, [])


def test_summary_in_a_database_is_ignored_once_etcd_has_compacted_further(monkeypatch) -> None:
    store = Store()
    start = put(store, b"a") + 1
    compact(store)
    delete(store, b"a")
    last = put(store, b"b")
    monkeypatch.setattr("pyetcd.v3.machine.database.read_compact_revision", lambda _: last)
    assert not resumes(read_store(saved(store), 0), b"a", b"", start)


@constants
@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(24))
def test_watch_that_resumes_receives_every_change(state, seed: int, monkeypatch) -> None:
    """Writes, compactions and snapshots happen between the steps of proofs and of snapshots.

    Unless the summary is too small, a watch is refused only if it has missed a change.
    """
    random, store, is_summary_small = Random(seed), state.store, seed % 2
    if is_summary_small:
        monkeypatch.setattr(deletions, "_CROWD", random.randint(1, 3))
        monkeypatch.setattr(deletions, "_KEY_BYTES", random.randint(1, 3))
        monkeypatch.setattr(deletions, "_LISTED_BYTES", random.choice((300, 3000)))
    monkeypatch.setattr(history, "_PAGE_CHANGES", 1)
    monkeypatch.setattr(resumption, "_MAX_NEWER_VERSIONS", 2)
    keys = [bytes([first]) + rest for first in b"acegi" for rest in (b"", b"\0", b"1", b"12")]
    # The revision, key and version of every change, which are never compacted
    changes: list[tuple[int, bytes, int]] = []

    def disturb() -> None:
        before, chosen = store.revision, sorted(random.sample(keys, random.choice((1, 1, 3))))
        transact(store, *(random.choice((PutRequest, DeleteRangeRequest))(key) for key in chosen))
        added = store.history.between(before + 1, store.revision)
        changes.extend((kv.mod_revision, kv.key, kv.version) for kv in added)
        if random.random() < 0.3:
            not_yet_discarded(state)
        store.discard(random.choice((0, 0, 1, 10)))

    def watch() -> bool:
        """Return whether a random watch has resumed from a compacted revision."""
        received: list[tuple[int, bytes, int]] = []

        def receive(_: int, found) -> None:
            kvs = [change.kv for change in found]
            received.extend((kv.mod_revision, kv.key, kv.version) for kv in kvs)

        def is_wanted(change: tuple[int, bytes, int]) -> bool:
            return watcher.wants_puts if change[2] else watcher.wants_deletions

        def since(revision: int) -> list[tuple[int, bytes, int]]:
            later = [change for change in changes if change[0] >= revision]
            return [change for change in later if watcher.matches(change[1])]

        key, end = sorted(random.sample(keys, 2))
        start = max(1, store.revision - random.randrange(15))
        is_compacted = start < store.compact_revision
        watcher = RangeWatcher(key, random.choice((b"", end, b"\0")), start, receive, lambda: None)
        watcher.wants_puts, watcher.wants_deletions = random.random() < 0.8, random.random() < 0.8
        try:
            while not store.watch(watcher, random.randint(1, 4)):
                disturb()
                if random.random() < 0.05:
                    random.choice(WAYS)(state)
        except V3Error:
            assert is_summary_small or since(watcher.next_revision + 1)
            return False
        store.unwatch(watcher)
        assert [*filter(is_wanted, received)] == [*filter(is_wanted, since(start))]
        return is_compacted

    resumed = 0
    for _ in range(200):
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
