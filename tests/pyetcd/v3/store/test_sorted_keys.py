"""Compares sorted keys with a plain list."""

import random

import pytest

from pyetcd.v3.store.sorted_keys import SortedKeys


@pytest.mark.slow
@pytest.mark.every_build
def test_neighbours_in_sorted_keys_equal_those_in_a_list():
    rng = random.Random(5)
    keys, expected = SortedKeys(), []
    for _ in range(400):
        # Some have other keys among them.
        start, step = rng.randrange(50_000), rng.choice((1, 1, 50))
        added = [b"%06d" % (start + step * number) for number in range(rng.randint(1, 500))]
        added = [key for key in added if key not in keys]
        if added:
            keys.add_neighbours(added)
            expected = sorted(expected + added)
        if rng.random() < 0.4:
            start = rng.randrange(len(expected))
            end = rng.randint(start + 1, min(len(expected), start + 9000))
            removed = expected[start : end : rng.choice((1, 1, 3, 50))]
            keys.remove_all(removed)
            expected = sorted(set(expected) - set(removed))
        keys._check()
        assert list(keys) == expected
        assert keys[len(keys) // 2 :] == expected[len(keys) // 2 :]
