"""Histories with and without a possible order."""

import itertools
import random

import pytest

from raft.sim.linearizability import (
    NEVER,
    PUT,
    READ,
    SWAP,
    Operation,
    Undecided,
    is_linearizable,
)


def put(asked: int, answered: int, value: int) -> Operation:
    return Operation(PUT, asked, answered, value=value)


def read(asked: int, answered: int, found: int) -> Operation:
    return Operation(READ, asked, answered, found=found)


def swap(asked: int, answered: int, expected: int, value: int, found: int | None) -> Operation:
    return Operation(SWAP, asked, answered, found, value, expected)


def test_reads_of_latest_value_are_linearizable() -> None:
    assert is_linearizable([put(1, 2, 7), read(3, 4, 7), put(5, 6, 8), read(7, 8, 8)])


def test_stale_read_is_not_linearizable() -> None:
    assert not is_linearizable([put(1, 2, 7), put(3, 4, 8), read(5, 6, 7)])


def test_read_during_put_can_find_either_value() -> None:
    for found in (0, 7):
        assert is_linearizable([put(1, 5, 7), read(2, 3, found)])


def test_read_during_put_cannot_return_an_older_value_than_an_earlier_read() -> None:
    assert not is_linearizable([put(1, 9, 7), read(2, 3, 7), read(4, 5, 0)])


def test_put_without_response_can_take_effect_late() -> None:
    assert is_linearizable([put(1, NEVER, 7), read(2, 3, 0), read(4, 5, 7)])


def test_put_without_response_takes_effect_at_most_once() -> None:
    history = [put(1, NEVER, 7), read(2, 3, 7), put(4, 5, 8), read(6, 7, 8), read(8, 9, 7)]
    assert not is_linearizable(history)


def test_successful_swap_changes_the_value() -> None:
    assert is_linearizable([put(1, 2, 7), swap(3, 4, 7, 8, 7), read(5, 6, 8)])
    assert not is_linearizable([put(1, 2, 7), swap(3, 4, 7, 8, 7), read(5, 6, 7)])


def test_swaps_without_responses_can_depend_on_each_other() -> None:
    history = [put(1, 2, 1), *(swap(i, NEVER, i, i + 1, None) for i in (1, 2, 3))]
    assert is_linearizable([*history, read(9, 10, 4)])
    assert not is_linearizable([*history[:-1], read(9, 10, 4)])


def test_search_beyond_budget_is_undecided() -> None:
    history = [put(1, 100, value) for value in range(1, 12)]
    history += [read(101, 102, 99)]
    with pytest.raises(Undecided):
        is_linearizable(history, budget=100)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(200))
def test_search_agrees_with_brute_force(seed: int) -> None:
    rng = random.Random(seed)
    history = []
    for value in range(1, 6):
        asked = rng.randrange(20)
        answered = NEVER if rng.random() < 0.3 else asked + rng.randrange(1, 12)
        kind = rng.choice((PUT, READ, SWAP))
        found = rng.randrange(4) if kind != PUT and answered != NEVER else None
        history.append(Operation(kind, asked, answered, found, value, rng.randrange(3)))
    assert is_linearizable(list(history)) == any_order_explains(history)


def any_order_explains(history: list[Operation]) -> bool:
    answered = [operation for operation in history if operation.answered != NEVER]
    unknown = [operation for operation in history if operation.answered == NEVER]
    for count in range(len(unknown) + 1):
        for happened in itertools.combinations(unknown, count):
            for order in itertools.permutations([*answered, *happened]):
                if explains(order):
                    return True
    return False


def explains(order: tuple[Operation, ...]) -> bool:
    value = 0
    for i, operation in enumerate(order):
        if any(later.answered < operation.asked for later in order[i + 1 :]):
            return False
        if operation.found is not None and operation.found != value:
            return False
        if operation.kind == PUT or (operation.kind == SWAP and value == operation.expected):
            value = operation.value
    return True
