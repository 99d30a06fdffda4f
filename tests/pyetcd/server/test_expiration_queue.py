"""The queue of expirations."""

import tracemalloc

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.server.expiration_queue import ExpirationQueue


def test_keys_that_expire_together_are_ordered_by_path():
    """All members must remove them in the same order."""
    queue = ExpirationQueue()
    for path in ("/c", "/a", "/b"):
        queue.put(path, 5)
    order = []
    while (first := queue.first()) is not None:
        order.append(first[1])
        queue.put(first[1], None)
    assert order == ["/a", "/b", "/c"]


def test_refreshing_a_key_does_not_grow_the_queue_without_bound():
    queue = ExpirationQueue()
    for moment in range(1, 20_000):
        queue.put("/a", moment)
    assert len(queue._heap) <= 1002
    assert queue.first() == (19_999, "/a")
    queue.check()


@pytest.mark.slow
@pytest.mark.every_build
@settings(deadline=None, max_examples=60)
@given(st.lists(st.tuples(st.sampled_from("abcdef"), st.none() | st.integers(0, 5)), max_size=150))
def test_queue_agrees_with_a_sorted_dictionary(changes):
    queue, expected = ExpirationQueue(), {}
    for path, moment in changes:
        queue.put(path, moment)
        expected[path] = moment
        if moment is None:
            del expected[path]
        assert queue.first() == min(((when, key) for key, when in expected.items()), default=None)
        assert len(queue) == len(expected)
        queue.check()


@pytest.mark.sampled
@pytest.mark.parametrize("step", [1, 2000])
def test_queue_keeps_every_item_in_order_when_it_rebuilds_its_heap(step):
    queue, expected = ExpirationQueue(), {}
    for number in range(5000):
        expected[number % 1500] = moment = number * 7919 % 5003
        queue.put(number % 1500, moment)
    for start in range(300, 1600, step):
        queue.remove_all(range(start, start + step))
    queue.check()
    order = sorted(range(300), key=expected.get)
    assert [*queue] == order
    for item in order:
        assert queue.first() == (expected[item], item)
        queue.put(item, None)


def test_rebuilding_the_heap_needs_no_second_copy_of_it():
    tracemalloc.start()
    try:
        queue = ExpirationQueue()
        for item in range(8000):
            queue.put(item, 1)
        size = tracemalloc.get_traced_memory()[0]
        tracemalloc.reset_peak()
        queue.remove_all(range(1100))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 1.1 * size
