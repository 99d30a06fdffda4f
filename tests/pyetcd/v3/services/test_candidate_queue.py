from random import Random

import pytest

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    SortOrder,
    SortTarget,
)
from pyetcd.v3.services import candidate_queue
from pyetcd.v3.services.candidate_queue import CandidateQueues
from pyetcd.v3.store import Store


@pytest.mark.slow
@pytest.mark.every_build
def test_queue_equals_a_sorted_range():
    """Also after compactions, snapshots and many other changes."""
    rng = Random(4)
    store = Store()
    queue = CandidateQueues(store).get(b"l")
    for _ in range(500):
        key = rng.choice([b"k/1", b"l", *[b"l/%x" % number for number in range(12)]])
        for _ in range(rng.choice([1, 1, 3, 1500]) if key == b"l" else 1):
            store.put(PutRequest(key))
        if rng.random() < 0.4:
            store.delete_range(DeleteRangeRequest(rng.choice([b"l/2", b"l/5", key]), b"l/7"))
        if rng.random() < 0.05:
            store.compact(store.revision)
            store.discard(10_000)
        if rng.random() < 0.05:
            store.install(finish(Store.restore_in_steps(store.capture())))
        revision = rng.randint(max(1, store.revision - 20), store.revision + 1)
        request = RangeRequest(
            b"l/",
            b"l0",
            sort_order=SortOrder.DESCEND,
            sort_target=SortTarget.CREATE,
            max_create_revision=revision - 1,
        )
        found = store.range(request).kvs if revision > 1 else []
        assert queue.newest_before(revision) == (found[0].key if found else None)


def test_nested_names_do_not_multiply_the_memory_of_their_keys(monkeypatch):
    monkeypatch.setattr(candidate_queue, "_EXTRA_KEYS", 100)
    store = Store()
    keys = [b"a/" * 20 + b"%03d" % number for number in range(100)]
    for key in keys:
        store.put(PutRequest(key))
    queues = CandidateQueues(store)
    nested = [queues.get(b"a" + b"/a" * depth) for depth in range(20)]
    for first in (0, 1):
        assert [queue.oldest() for queue in nested] == [keys[first]] * 20
        assert [queue.newest_before(store.revision + 1) for queue in nested] == [keys[-1]] * 20
        assert [bool(queue._order) for queue in nested] == [True] * 2 + [False] * 18
        store.delete_range(DeleteRangeRequest(keys[first]))
    del nested[:2]
    assert nested[0].oldest() == keys[2]
    assert len(nested[0]._order) == 98
