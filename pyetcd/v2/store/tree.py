"""The nodes of a store, grouped by directory.

We avoid a single dictionary of all nodes, because Python copies a dictionary as it grows, and
copying a huge one would block the event loop. Directories are ordered by when they got their first
child, and children by when they were created. Both orders are the same on every member, even after
a snapshot, so iteration is deterministic without sorting.
"""

from collections.abc import Iterable, Iterator
from itertools import chain, repeat
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.v2_errors import EtcdError, InvalidField, KeyNotFound, NotDirectory
from pyetcd.server.expiration_queue import ExpirationQueue
from pyetcd.v2.store.node import KeyNode, parent_path
from pyetcd.v2.store.pins import Pins

# The maximum depth of a key. Each directory stores its whole path, so memory grows with the square
# of the depth.
MAX_DEPTH: Final = 256
# If the ratio of a removed directory's children to all directories in the tree exceeds this value,
# we find its subdirectories by set intersection instead of testing each child.
_FILES_PER_DIRECTORY: Final = 8
# The number of nodes that `free_removed` frees per call. It is limited so that freeing a large
# directory does not block the event loop, but exceeds the number of nodes that one command can add,
# so that freeing keeps up.
_FREED_NODES: Final[StepSize] = 1000
# The approximate number of bytes per item in a copied dictionary
_ITEM_BYTES: Final = 40


class Tree:
    """The nodes of a store.

    A loan is a copy-on-write view of the tree; see `lend`.

    Invariants:
      1. `children` holds every node except the root, under its parent directory. It has no entry
         for a directory without children.
      2. `nodes()` yields each directory before its children.
      3. `expirations` holds exactly the nodes that expire.
      4. While there are loans, `_copied` lists the directories that share no dict with any loan.
      5. `size` is the total size of all nodes except the root, and `_sizes` holds the subtotal for
         each entry in `children`. Likewise for `overcounted_size` and the nonzero `_overcounts`.
    """

    __slots__ = (
        "_copied",
        "_loans",
        "_overcounts",
        "_removed",
        "_sizes",
        "children",
        "expirations",
        "overcounted_size",
        "pins",
        "root",
        "size",
    )

    def __init__(self) -> None:
        self.root = KeyNode("/", None, 0, 0, None)
        # The children of each directory, keyed by their full paths
        self.children: dict[str, dict[str, KeyNode]] = {}
        self.expirations: ExpirationQueue[str] = ExpirationQueue()
        self.size = 0
        self._sizes: dict[str, int] = {}
        self.overcounted_size = 0
        self._overcounts: dict[str, int] = {}
        # The number of outstanding views from `lend`
        self._loans = 0
        self._copied: set[str] = set()
        self.pins = Pins()
        # Removed nodes that have yet to be freed. Dicts with more than `_FREED_NODES` entries are
        # emptied in place, so they must not be shared with a loan.
        self._removed: list[dict[str, KeyNode]] = []

    def __len__(self) -> int:
        """Return the number of nodes, excluding the root. This visits every directory."""
        return sum(map(len, self.children.values()))

    def nodes(self) -> Iterator[KeyNode]:
        groups = map(dict[str, KeyNode].values, self.children.values())
        return chain((self.root,), chain.from_iterable(groups))

    def find(self, path: str) -> KeyNode | None:
        siblings = self.children.get(path[: path.rindex("/")] or "/")
        if siblings is not None:
            node = siblings.get(path)
            if node is not None:
                return node
        return self.root if path == "/" else None

    def is_empty(self, directory: str) -> bool:
        return directory not in self.children

    def obstacle(self, path: str, index: int) -> EtcdError | None:
        """Return an error for the first ancestor that is missing or is a file, if any."""
        end = path.find("/", 1)
        while end != -1:
            part = path[:end]
            node = self.find(part)
            if node is None:
                return KeyNotFound(part, index)
            if node.value is not None:
                return NotDirectory(part, index)
            end = path.find("/", end + 1)
        return None

    def add(self, node: KeyNode) -> None:
        """Add a node. Its path must be unused, and its parent must be a directory."""
        path = node.path
        parent = parent_path(path)
        siblings = self._changeable(parent)
        if siblings is None:
            # Reuse the directory's own path string to save memory, because paths can be long.
            directory = self.find(parent)
            assert directory is not None, f"{path} has no parent"
            parent = directory.path
            siblings = self.children[parent] = {}
        assert path not in siblings, f"{path} exists already"
        siblings[path] = node
        self.add_size(parent, node.size, node.overcounted_size)
        if node.expiration is not None:
            self.expirations.put(path, node.expiration.time)

    def replace(self, old: KeyNode, new: KeyNode) -> None:
        """Replace a node. A directory may replace a file."""
        path = new.path
        parent = parent_path(path)
        siblings = self._changeable(parent)
        assert siblings is not None, f"{path} does not exist"
        siblings[path] = new
        old_size = old.size
        self.add_size(parent, new.size - old_size, new.overcounted_size - old.overcounted_size)
        self.pins.displaced_size += old_size
        if new.expiration != old.expiration:
            self.expirations.put(path, new.expiration.time if new.expiration else None)

    def add_size(self, directory: str, change: int, overcounted: int) -> None:
        """Add `change` bytes to the size of the tree and of `directory`."""
        self.size += change
        self._sizes[directory] = self._sizes.get(directory, 0) + change
        if overcounted:
            self.overcounted_size += overcounted
            if subtotal := self._overcounts.pop(directory, 0) + overcounted:
                self._overcounts[directory] = subtotal

    def make_directories(self, path: str, index: int) -> None:
        """Create a directory and any missing parents.

        Raises NotDirectory if a file is in the way, or InvalidField if the path is too deep.
        """
        if path.count("/") >= MAX_DEPTH:
            raise InvalidField(f"a key has at most {MAX_DEPTH} parts", index - 1)
        missing = []
        while (node := self.find(path)) is None:
            missing.append(path)
            path = parent_path(path)
        if node.value is not None:
            raise NotDirectory(path, index - 1)
        for directory in reversed(missing):
            self.add(KeyNode(directory, None, index, index, None))

    def remove(self, path: str) -> list[dict[str, KeyNode]]:
        """Remove a subtree, and return its nodes grouped by directory, children before parents.

        A directory can have a hundred thousand files, so this avoids a Python loop over them. The
        caller frees the nodes later with `free_removed`.
        """
        size = self.size
        lost = self._remove(path)
        self.pins.displaced_size += size - self.size
        return lost

    def _remove(self, path: str) -> list[dict[str, KeyNode]]:
        parent = parent_path(path)
        siblings = self._changeable(parent)
        assert siblings is not None, f"{path} does not exist"
        node = siblings.pop(path)
        self.add_size(parent, -node.size, -node.overcounted_size)
        if not siblings:
            del self.children[parent], self._sizes[parent]
            self._copied.discard(parent)
        lost = [{path: node}]
        if node.value is not None:  # the usual case
            if node.expiration is not None:
                self.expirations.put(path, None)
            return lost
        children = self.children
        level = lost.copy()
        while level:
            paths: Iterable[str] = chain.from_iterable(level)
            if len(level) == 1 and _FILES_PER_DIRECTORY * len(children) < len(level[0]):
                # Most children are files, and an intersection avoids visiting them. However, each
                # intersection scans all slots of `children`, even those left by removed
                # directories, so it is too slow to repeat for a level with several directories.
                paths = sorted(children.keys() & level[0].keys())
            directories = list(filter(children.__contains__, paths))
            self.size -= sum(map(self._sizes.pop, directories))
            self.overcounted_size -= sum(map(self._overcounts.pop, directories, repeat(0)))
            level = list(map(children.pop, directories))
            self._copied.difference_update(directories)
            lost += level
        if len(self.expirations):
            self.expirations.remove_all(chain.from_iterable(lost))
        if self._loans:
            lost = [
                directory.copy() if len(directory) > _FREED_NODES else directory
                for directory in lost
            ]
        self._removed += lost
        lost.reverse()
        return lost

    def free_removed(self) -> None:
        """Free some of the nodes that `remove` has returned."""
        removed, left = self._removed, _FREED_NODES
        while removed and left > 0:
            nodes = removed[-1]
            if len(nodes) <= _FREED_NODES:
                left -= len(nodes)
                removed.pop()
            else:
                for _ in range(left):
                    nodes.popitem()
                return

    def lend(self) -> dict[str, dict[str, KeyNode]]:
        """Return a point-in-time view of the children of all directories.

        Only the outer dictionary is copied, so the inner ones are shared with the view. Until
        `end_loan` has been called for every view, writes copy a shared dict before changing it.
        """
        self._loans += 1
        self._copied.clear()
        self.pins.displaced_size += _ITEM_BYTES * len(self.children)
        return self.children.copy()

    def end_loan(self) -> None:
        self._loans -= 1
        if not self._loans:
            self._copied.clear()

    def _changeable(self, directory: str) -> dict[str, KeyNode] | None:
        """Return a directory's children, or None. Copy the dict first if a loan shares it."""
        nodes = self.children.get(directory)
        if self._loans and nodes is not None and directory not in self._copied:
            nodes = self.children[directory] = nodes.copy()
            self._copied.add(directory)
            self.pins.displaced_size += _ITEM_BYTES * len(nodes)
        return nodes

    def check(self) -> None:
        """Assert the invariants. Visits all nodes."""
        rebuilt = Tree()
        expiring = 0
        for node in self.nodes():
            if node.path != "/":
                parent = rebuilt.find(parent_path(node.path))
                assert parent is not None, f"{node.path} comes before its parent"
                assert parent.value is None, f"{node.path} is in a file"
                rebuilt.add(node)
            expiring += node.expiration is not None
        assert list(self.children) == list(rebuilt.children), "a directory that is empty"
        for directory, siblings in self.children.items():
            expected_siblings = list(rebuilt.children[directory].items())
            assert list(siblings.items()) == expected_siblings, f"children of {directory}"
        assert self.size == rebuilt.size, f"the size is {rebuilt.size}, not {self.size}"
        assert self._sizes == rebuilt._sizes, "the size of a directory is wrong"
        assert self.overcounted_size == rebuilt.overcounted_size, "the overcount is wrong"
        expires = len(self.expirations)
        assert expiring == expires, f"{expires} keys expire, not {expiring}"
        self.expirations.check()
