"""Compares sorted keys with a plain list."""

import random
from itertools import product

import pytest

from pyetcd.v3.store.keys import Keys
from pyetcd.v3.store.sorted_keys import SortedKeys
from pyetcd.v3.store.version import Version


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


def test_start_of_a_range_equals_that_in_a_list():
    keys = SortedKeys()
    assert keys.first(b"", b"\0", 5) == []
    keys._reset(4)
    keys.update(bytes([number]) for number in range(2, 26, 2))
    for start, end, limit in product(range(27), range(27), (0, 1, 4, 5, 2**63 - 1)):
        expected = [key for key in keys if start <= key[0] and (not end or key[0] < end)]
        assert keys.first(bytes([start]), bytes([end]), limit) == expected[:limit]


def test_ranges_are_read_in_slices_instead_of_key_by_key(monkeypatch):
    keys, versions = Keys(), [Version(name, 2, 2, 1) for name in (b"a", b"b", b"c")]
    for version in versions:
        keys.add(version)
    monkeypatch.setattr(SortedKeys, "irange", None)
    assert keys.select(b"a", b"c") == versions[:2]
    assert [*keys.pages(b"b", b"\0", 2)] == [versions[1:]]
