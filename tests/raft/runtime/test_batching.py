"""Proposals wait for others only while more arrive."""

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft.runtime.batching import MAX_ITERATIONS, Batcher


def iterations(batcher: Batcher, arrivals: Sequence[int]) -> tuple[int, int]:
    """Add proposals in each iteration. Return the batch size and how long it waited."""
    count = 0
    for iteration, number in enumerate((*arrivals, *[0] * MAX_ITERATIONS)):
        for _ in range(number):
            batcher.add()
        count += number
        if not batcher.wait():
            return count, iteration
    raise AssertionError("it waits for ever")


def test_single_proposals_do_not_wait():
    batcher = Batcher()
    for _ in range(3):
        assert iterations(batcher, [1]) == (1, 0)
    assert iterations(batcher, []) == (0, 0)
    assert iterations(batcher, [1]) == (1, 0)


def test_batch_waits_while_proposals_arrive():
    batcher = Batcher()
    assert iterations(batcher, [2, 1, 3, 0, 9]) == (6, 3)
    assert iterations(batcher, [5]) == (5, 1)


def test_single_proposal_after_a_burst_waits_one_iteration():
    batcher = Batcher()
    iterations(batcher, [2])
    assert iterations(batcher, [1, 4]) == (5, 2)
    assert iterations(batcher, []) == (0, 0)
    assert iterations(batcher, [1]) == (1, 1)
    assert iterations(batcher, [1]) == (1, 0)


@pytest.mark.slow
@pytest.mark.every_build
@given(st.lists(st.lists(st.integers(0, 3), max_size=12), max_size=6))
def test_batch_waits_for_a_limited_number_of_iterations(batches: list[list[int]]):
    batcher = Batcher()
    for arrivals in batches:
        count, waited = iterations(batcher, arrivals)
        assert waited <= MAX_ITERATIONS
        assert count == sum(arrivals[: waited + 1])
        assert waited == 0 or count > 0
