"""The tree of nodes."""

import pytest

from pyetcd.v2.store.node import KeyNode
from pyetcd.v2.store.tree import Tree
from tests.pyetcd.v2.store.expirations import at


def filled() -> Tree:
    """Return a tree of two directories and a file that expires."""
    tree = Tree()
    tree.make_directories("/a/b", 1)
    tree.add(KeyNode("/a/b/k", "x", 1, 1, at(5)))
    return tree


def found(tree: Tree, path: str) -> KeyNode:
    """Return a node that is there."""
    node = tree.find(path)
    assert node is not None, f"no {path}"
    return node


def test_removing_a_directory_removes_its_content():
    tree = filled()
    tree.replace(found(tree, "/a/b/k"), KeyNode("/a/b/k", "y", 1, 2, None))
    tree.check()
    assert len(tree) == 3
    removed = tree.remove("/a")
    assert [path for nodes in removed for path in nodes] == ["/a/b/k", "/a/b", "/a"]
    tree.check()
    assert [node.path for node in tree.nodes()] == ["/"]
    assert len(tree) == 0


def test_find_returns_existing_nodes_only():
    tree = filled()
    for path in ("/", "/a", "/a/b", "/a/b/k"):
        assert found(tree, path).path == path
    for path in ("/b", "/a/c", "/a/b/k/x", "/b/k"):
        assert tree.find(path) is None
    assert not tree.is_empty("/a/b")
    tree.remove("/a/b/k")
    assert tree.is_empty("/a/b")
    assert found(tree, "/a/b").value is None
    tree.check()


def test_node_order_is_the_same_on_all_members():
    """Directories by their first child, children by creation."""
    tree = Tree()
    for path in ("/b", "/a", "/c"):
        tree.add(KeyNode(path, None, 1, 1, None))
    for path in ("/c/1", "/a/2", "/a/1", "/b/1"):
        tree.add(KeyNode(path, "x", 1, 1, None))
    tree.replace(found(tree, "/a/2"), KeyNode("/a/2", None, 2, 2, None))
    paths = [node.path for node in tree.nodes()]
    assert paths == ["/", "/b", "/a", "/c", "/c/1", "/a/2", "/a/1", "/b/1"]
    tree.remove("/c/1")
    tree.add(KeyNode("/c/1", "x", 3, 3, None))
    paths = [node.path for node in tree.nodes()]
    assert paths == ["/", "/b", "/a", "/c", "/a/2", "/a/1", "/b/1", "/c/1"]
    tree.check()


class CountedPath(str):
    """A path that counts its lookups in dictionaries and sets."""

    lookups = 0

    def __hash__(self) -> int:
        self.lookups += 1
        return super().__hash__()


def test_removing_many_directories_looks_each_one_up_only_a_few_times():
    tree = Tree()
    tree.make_directories("/d", 1)
    paths = [CountedPath(f"/d/{number}") for number in range(1000)]
    for path in paths:
        tree.add(KeyNode(path, None, 1, 1, None))
        tree.add(KeyNode(f"{path}/k", "x", 1, 1, None))
        path.lookups = 0
    assert len(tree.remove("/d")) == 1002
    assert 0 < max(path.lookups for path in paths) < 10
    tree.check()


def test_removing_many_files_does_not_look_up_each_one():
    tree = Tree()
    tree.make_directories("/d/full", 1)
    tree.add(KeyNode("/d/full/k", "x", 1, 1, None))
    paths = [CountedPath(f"/d/{number}") for number in range(20_000)]
    for path in paths:
        tree.add(KeyNode(path, "x", 1, 1, None))
        path.lookups = 0
    removed = tree.remove("/d")
    assert not any(path.lookups for path in paths)
    assert sum(map(len, removed)) == 20_003
    assert len(tree) == 0
    # They are freed later, in steps.
    tree.free_removed()
    assert 18_000 < sum(map(len, removed)) < 20_000
    for _ in range(20):
        tree.free_removed()
    assert not tree._removed
    tree.check()


@pytest.mark.parametrize("count", [3, 900, 2500])
def test_freeing_removed_nodes_leaves_lent_directories_intact(count):
    tree = Tree()
    for directory in ("/d/a", "/d/b"):
        tree.make_directories(directory, 1)
        for number in range(count):
            tree.add(KeyNode(f"{directory}/{number}", "x", 1, 1, None))
    lent = tree.lend()
    tree.remove("/d")
    for _ in range(10):
        tree.free_removed()
    assert not tree._removed
    assert len(lent["/d/a"]) == len(lent["/d/b"]) == count


@pytest.mark.parametrize("is_in_path", [False, True])
def test_one_wide_character_makes_its_whole_string_count_four_times(is_in_path: bool):
    def node_with(text: str) -> KeyNode:
        return KeyNode(f"/{text}", "", 1, 1, None) if is_in_path else KeyNode("/", text, 1, 1, None)

    plain, wide = node_with("e" * 1000), node_with("é" + "e" * 999)
    assert plain.size - node_with("").size == 1000
    assert wide.size - plain.size == pytest.approx(3000, abs=3)
    # Python stores Latin-1 text in one byte per character.
    assert wide.overcounted_size == pytest.approx(3000, abs=100)
