import gc
import random

import pytest

from pyetcd.v3.store.prefixes import Prefixes, _Node


def test_lookup_matches_a_brute_force_search_of_all_prefixes() -> None:
    rng = random.Random(7)

    def word() -> bytes:
        return bytes(rng.choices(b"ab", k=rng.randrange(7)))

    prefixes, expected = Prefixes(), set()
    for _ in range(500):
        prefix = word()
        if prefix in expected:
            expected.remove(prefix)
            prefixes.remove(prefix)
        elif rng.random() < 0.8:
            expected.add(prefix)
            prefixes.add(prefix)
        prefixes.check()
        keys = sorted(word() for _ in range(rng.randrange(1, 9)))
        found = {
            (matched, key)
            for matched, start, end in prefixes.find_all(keys)
            for key in keys[start:end]
        }
        assert found == {
            (matched, key) for matched in expected for key in keys if key.startswith(matched)
        }
        assert prefixes.find(keys[0]) == sorted(
            matched for matched in expected if keys[0].startswith(matched)
        )


def test_long_prefixes_need_no_copies() -> None:
    """Thousands of long prefixes within each other take a few steps for each, not for each byte."""
    prefixes = Prefixes()
    for length in range(0, 20_000, 40):
        prefixes.add(b"x" * length)
    size = 0
    nodes = [prefixes._root]
    while nodes:
        node = nodes.pop()
        size += len(node.label)
        nodes += node.children.values()
    assert size < 20_000
    assert len(prefixes.find(b"x" * 10_005)) == 251
    assert len(prefixes.find_all([b"x" * 10_005, b"y"])) == 251


@pytest.mark.usefixtures("collector_off")
def test_tree_leaves_no_reference_cycle() -> None:
    def count_nodes() -> int:
        return sum(type(found) is _Node for found in gc.get_objects())

    prefixes = Prefixes()
    for prefix in (b"ab", b"ac", b"abc", b""):
        prefixes.add(prefix)
    assert count_nodes() == 5
    del prefixes
    assert count_nodes() == 0
