"""Deleting all keys fits into the headroom of a full member, also when it is replayed or loaded."""

import sys
import tracemalloc
from collections.abc import Callable

import pytest

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.server.memory.plan import plan_for
from pyetcd.v3 import compaction
from pyetcd.v3.machine.commands import Compact, GrantLease, RevokeLease
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.store import RangeWatcher, Store
from pyetcd.v3.store.leases import NANOSECONDS
from pyetcd.v3.store.version import OVERHEAD_BYTES
from tests.pyetcd.server.cluster import SimulatedCluster, propose
from tests.pyetcd.server.container import Container

MIB = 1 << 20
KEYS = 6000
ALL = (b"k", b"l")
DELETION = DeleteRangeRequest(*ALL, prev_kv=True)
REMOVALS = {
    "range": lambda state: state.execute(DELETION, 0),
    "transaction": lambda state: state.execute(
        TxnRequest(success=[RequestOp(None, PutRequest(b"a")), RequestOp(None, None, DELETION)]), 0
    ),
    "revocation": lambda state: state.execute(RevokeLease(1, ""), 0),
    "expiry": lambda state: state.expire(NANOSECONDS, 1),
}


def filling(lease: int = 0) -> TxnRequest:
    puts = [PutRequest(b"k%07d" % number, lease=lease) for number in range(KEYS)]
    return TxnRequest(success=[RequestOp(request_put=put) for put in puts])


def filled() -> V3State:
    state = V3State()
    state.execute(GrantLease(1, 1), 0)
    state.execute(filling(lease=1), 0)
    return state


def peak_per_key(action: Callable[[], object]) -> float:
    tracemalloc.start()
    try:
        action()
        return tracemalloc.get_traced_memory()[1] / KEYS
    finally:
        tracemalloc.stop()


def headroom_per_key() -> float:
    """Return what lies between a member's peak and its limit, if it is full of these keys."""
    plans = [plan_for(mebibytes * MIB) for mebibytes in (128, 256, 512, 2048)]
    return min((plan.limit - plan.peak) / (plan.quota / (OVERHEAD_BYTES + 8)) for plan in plans)


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("removal", REMOVALS)
def test_removal_of_all_watched_keys_fits_into_the_headroom(removal):
    state, counts = filled(), []
    store = state.store

    def count(_, changes) -> None:
        counts.append(sum(change.prev_kv is not None for change in changes))

    watcher = RangeWatcher(*ALL, store.revision + 1, count, lambda: None, lambda: False)
    # Any watch on a few keys is notified at once.
    store.watch(RangeWatcher(b"k0000001", b"", store.revision + 1, count, lambda: None), 1)

    def remove() -> None:
        REMOVALS[removal](state)
        while not store.watch(watcher, 100):
            pass

    assert peak_per_key(remove) < headroom_per_key()
    assert counts == [1, KEYS]


def test_lease_that_outlives_its_keys_keeps_no_memory_for_them():
    state = filled()
    state.execute(DELETION, 0)
    assert sys.getsizeof(state.store.leases.get(1).keys) == sys.getsizeof(set())


@pytest.mark.slow
def test_snapshot_with_deleted_keys_loads_within_the_headroom():
    def peak_of_loading(store: Store) -> float:
        chunks = [*store.capture()]
        return peak_per_key(lambda: finish(Store.restore_in_steps(iter(chunks))))

    state = V3State()
    state.execute(filling(), 0)
    before = peak_of_loading(state.store)
    state.execute(DELETION, 0)
    assert peak_of_loading(state.store) - before < headroom_per_key() / 2


@pytest.mark.slow
def test_replay_frees_compacted_versions_at_once_but_a_serving_member_in_steps(monkeypatch):
    cluster, outcomes = SimulatedCluster(1), []
    execute = V3State.execute

    def record(state: V3State, command: object, *arguments: object) -> object:
        result = execute(state, command, *arguments)
        if isinstance(command, Compact):
            outcomes.append(state.store.is_discarding)
        return result

    monkeypatch.setattr(V3State, "execute", record)
    for command in filling(), DELETION, PutRequest(b"a"), Compact(4), PutRequest(b"a"):
        propose(cluster.leader, command)
        cluster.run(1)
    cluster.kill(cluster.leader)
    cluster.restart()
    cluster.run(3)
    assert outcomes == [True, False]


@pytest.mark.slow
def test_reader_of_many_compacted_keys_fails_only_while_the_memory_runs_out(monkeypatch):
    monkeypatch.setattr(compaction, "_MANY_KEPT", KEYS // 4)
    cluster = SimulatedCluster(1)
    container, store = Container(cluster.leader, 256 * MIB), cluster.leader.v3_state.store

    def does_reader_survive(used_mebibytes: int) -> bool:
        store.txn(filling())
        pin = store.range_in_steps(RangeRequest(*ALL)).pin
        pin.interrupt = lambda _, seconds: pin.release() if seconds > 30 else None
        store.delete_range(DELETION)
        store.put(PutRequest(b"a"))
        container.other_bytes = used_mebibytes * MIB
        propose(cluster.leader, Compact(store.revision))
        cluster.run(0.5)
        has_survived = store.pinned_size > 0
        pin.release()
        return has_survived

    assert [*map(does_reader_survive, (230, 245, 230))] == [True, False, True]
