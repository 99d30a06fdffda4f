"""Quickly finds the prefixes that match a key, even in a large set of long prefixes."""

from bisect import bisect_left, bisect_right
from operator import itemgetter

from pyetcd.v3.store.keys import common_prefix


class _Node:
    """A tree node at which a prefix ends or several prefixes diverge.

    Nodes have no parent reference, to avoid cycles that only the garbage collector could free.
    """

    __slots__ = ("children", "label", "prefix")

    def __init__(self, label: bytes) -> None:
        # The bytes on the edge from the parent to this node
        self.label = label
        # Keyed by the first byte of the child's label
        self.children: dict[int, _Node] = {}
        # The prefix that ends at this node, or None if the node only branches
        self.prefix: bytes | None = None

    def split(self, length: int) -> None:
        """Keep the first `length` bytes of the label and move the rest to a new child."""
        child = _Node(self.label[length:])
        child.children, child.prefix = self.children, self.prefix
        self.label = self.label[:length]
        self.children, self.prefix = {child.label[0]: child}, None

    def join(self) -> None:
        """Merge this node with its only child."""
        (child,) = self.children.values()
        self.label += child.label
        self.children, self.prefix = child.children, child.prefix


class Prefixes:
    """A set of prefixes, stored as a radix tree.

    Invariants:
    1. Each node except the root has a prefix or several children.
    """

    def __init__(self) -> None:
        self._root = _Node(b"")
        self._all: set[bytes] = set()

    def __contains__(self, prefix: bytes) -> bool:
        return prefix in self._all

    def add(self, prefix: bytes) -> None:
        node, at = self._root, 0
        while at < len(prefix):
            child = node.children.get(prefix[at])
            if child is None:
                child = node.children[prefix[at]] = _Node(prefix[at:])
            elif not prefix.startswith(child.label, at):
                child.split(len(common_prefix(child.label, prefix[at:])))
            node = child
            at += len(node.label)
        node.prefix = prefix
        self._all.add(prefix)

    def remove(self, prefix: bytes) -> None:
        self._all.remove(prefix)
        parent = node = self._root
        at = 0
        while at < len(prefix):
            parent, node = node, node.children[prefix[at]]
            at += len(node.label)
        node.prefix = None
        if not node.children and node is not self._root:
            del parent.children[node.label[0]]
            node = parent
        if node.prefix is None and len(node.children) == 1 and node is not self._root:
            node.join()

    def find(self, key: bytes) -> list[bytes]:
        """Return the prefixes that match a key, shortest first."""
        found: list[bytes] = []
        node, at = self._root, 0
        while True:
            if node.prefix is not None:
                found.append(node.prefix)
            child = node.children.get(key[at]) if at < len(key) else None
            if child is None or not key.startswith(child.label, at):
                return found
            node = child
            at += len(node.label)

    def find_all(self, keys: list[bytes]) -> list[tuple[bytes, int, int]]:
        """Return (prefix, start, end) for each prefix that matches a slice of sorted `keys`."""
        found: list[tuple[bytes, int, int]] = []
        # Each entry holds a node, the length of its prefix, and the slice of keys with that prefix.
        nodes = [(self._root, 0, 0, len(keys))]
        while nodes:
            node, at, start, end = nodes.pop()
            if node.prefix is not None:
                found.append((node.prefix, start, end))
            if not node.children:
                continue
            while start < end and len(keys[start]) == at:
                start += 1
            while start < end:
                byte, rest = keys[start][at], end
                if keys[end - 1][at] != byte:
                    rest = bisect_right(keys, byte, start, end, key=itemgetter(at))
                child = node.children.get(byte)
                if child is not None:
                    first, last = _part(keys, start, rest, at, child.label)
                    if first < last:
                        nodes.append((child, at + len(child.label), first, last))
                start = rest
        return found

    def check(self) -> None:
        found = {self._root.prefix}
        nodes = [*self._root.children.values()]
        while nodes:
            node = nodes.pop()
            assert node.prefix is not None or len(node.children) > 1, "a node without a purpose"
            found.add(node.prefix)
            nodes += node.children.values()
        assert found - {None} == self._all, "the tree has other prefixes"


def _part(keys: list[bytes], start: int, end: int, at: int, label: bytes) -> tuple[int, int]:
    """Return the slice of `keys[start:end]` whose keys contain `label` at offset `at`.

    The keys must be sorted and identical before that offset.
    """
    if keys[start].startswith(label, at) and keys[end - 1].startswith(label, at):
        return start, end
    bytes_there = itemgetter(slice(at, at + len(label)))
    first = bisect_left(keys, label, start, end, key=bytes_there)
    return first, bisect_right(keys, label, first, end, key=bytes_there)
