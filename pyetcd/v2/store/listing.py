"""Renders the contents of a directory as JSON, in chunks.

Rendering 200,000 nodes takes a third of a second, so chunks let the event loop do other work in
between. The listing stays consistent despite concurrent writes, because nodes are immutable and
`Tree.lend` provides a copy-on-write view of the directories.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from heapq import merge
from itertools import islice

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.v2_errors import SMALL_CHARACTERS
from pyetcd.v2.store.event import GET
from pyetcd.v2.store.node import KeyNode
from pyetcd.v2.store.tree import Tree

# The size of a chunk (about 0.1 ms of work)
PIECE_BYTES: StepSize = 65536
# The number of nodes sorted per step (about 2 ms of work)
_SORT_RUN: StepSize = 4096
_SORT_RUN_BYTES = 8 * _SORT_RUN


@dataclass(slots=True, eq=False, repr=False)
class Listing:
    """The result of reading a directory, as of the time when the first chunk is rendered."""

    # The index of the store at the time of the read
    etcd_index: int
    directory: KeyNode
    tree: Tree
    recursive: bool
    sort: bool
    # The cluster time, which determines the TTL that clients see
    now: int
    # Each directory's children by path: either `Tree.children` itself or a view from `Tree.lend`
    _children: dict[str, dict[str, KeyNode]] = field(init=False)

    def body(self) -> bytes:
        """Return the complete JSON, with a trailing newline."""
        return b"".join(self.chunks())

    def chunks(self) -> Iterator[bytes]:
        """Yield the JSON in chunks of about PIECE_BYTES. Each sorting step also ends a chunk."""
        self._children = self.tree.children
        is_lent = False
        texts: list[str] = []
        size = 0
        try:
            for text in self._texts():
                texts.append(text)
                size += len(text)
                if size >= PIECE_BYTES or not text:
                    if not is_lent:
                        is_lent = True
                        self._children = self.tree.lend()
                    yield "".join(texts).encode()
                    texts.clear()
                    size = 0
            yield "".join(texts).encode()
        finally:
            if is_lent:
                self.tree.end_loan()

    def _texts(self) -> Iterator[str]:
        """Yield the JSON node by node. Uses a stack, as paths can be hundreds of levels deep."""
        now = self.directory.read_time(self.now)
        yield f'{{"action":"{GET}","node":{self.directory.opening_text(now)}'
        stack = [_Level(self.directory)]
        while stack:
            level = stack[-1]
            if level.children is None:
                children = self._visible(level.directory.path)
                if self.sort:
                    runs: list[list[KeyNode]] = []
                    while run := sorted(islice(children, _SORT_RUN), key=_byte_order):
                        runs.append(run)
                        if len(run) == _SORT_RUN:
                            self.tree.pins.displaced_size += _SORT_RUN_BYTES
                            yield ""
                    children = merge(*runs, key=_byte_order) if len(runs) != 1 else iter(runs[0])
                level.children = children
            for node in level.children:
                separator, level.separator = level.separator, ","
                value, now = node.value, node.read_time(self.now)
                if value is None and self.recursive:
                    yield separator + node.opening_text(now)
                    stack.append(_Level(node))
                    break
                if value is None or len(value) <= SMALL_CHARACTERS:
                    yield separator + node.text(now)
                else:
                    yield separator
                    yield from node.texts(now)
            else:
                stack.pop()
                end = "]" if level.separator == "," else ""
                yield end + level.directory.closing_text()
        yield "}\n"

    def _visible(self, path: str) -> Iterator[KeyNode]:
        """Yield the children of a directory, except those whose names begin with "_"."""
        name_start = len(path) + 1 if path != "/" else 1
        for node in self._children.get(path, {}).values():
            if not node.path.startswith("_", name_start):
                yield node


def lent_nodes(tree: Tree) -> Iterator[KeyNode]:
    """Yield the root and then all other nodes, as of the time when iteration starts."""
    children = tree.lend()
    try:
        yield tree.root
        for nodes in children.values():
            yield from nodes.values()
    finally:
        tree.end_loan()


@dataclass(slots=True, eq=False, repr=False)
class _Level:
    directory: KeyNode
    children: Iterator[KeyNode] | None = None
    # The text to emit before the next child. The `nodes` array is not opened until the first child,
    # so that an empty directory has no `nodes` field.
    separator: str = ',"nodes":['


def _byte_order(node: KeyNode) -> bytes:
    # Sort by bytes, as Go does. Sorting by characters would differ for invalid UTF-8.
    return node.path.encode("utf-8", "surrogateescape")
