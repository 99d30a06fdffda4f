"""The result of an operation on one key, and its JSON encoding.

All watchers share the same event object, so its body is rendered only once, on first use. Because
nodes are immutable, the body shows the state at the time of the change even if rendered later.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from mypy_extensions import mypyc_attr

from pyetcd.protocol.v2_errors import SMALL_CHARACTERS, escape
from pyetcd.v2.store.node import Expiration, KeyNode

GET = "get"
SET = "set"
CREATE = "create"
UPDATE = "update"
DELETE = "delete"
COMPARE_AND_SWAP = "compareAndSwap"
COMPARE_AND_DELETE = "compareAndDelete"
EXPIRE = "expire"

# The actions that remove a node
REMOVALS = (DELETE, COMPARE_AND_DELETE, EXPIRE)
# The actions that are recorded in the history
WRITES = (SET, CREATE, UPDATE, COMPARE_AND_SWAP, *REMOVALS)


@mypyc_attr(acyclic=True)
@dataclass(slots=True, eq=False, init=False)
class Event:
    """A change to one key, or the result of reading one.

    Invariants:
      1. `node` or `prev_node` is not None.
      2. `node.modified_index == etcd_index`, unless the action is a get.
      3. A directory never becomes a file.
    """

    action: str
    # The index of the change or, for a get, the current index of the store
    etcd_index: int
    key: str
    # The node after the change, or None if the change removed it
    node: KeyNode | None
    # The node before the change, or None if there was none
    prev_node: KeyNode | None
    # The cluster time of the change, which determines the TTL that clients see
    now: int
    # Whether the change only refreshed the TTL. Refreshes are recorded but not sent to watchers.
    refresh: bool
    _body: bytes | None

    # Written by hand, because mypyc does not compile the `__init__` that `dataclass` generates.
    def __init__(
        self,
        action: str,
        etcd_index: int,
        key: str,
        node: KeyNode | None,
        prev_node: KeyNode | None,
        now: int,
        refresh: bool = False,
    ) -> None:
        self.action = action
        self.etcd_index = etcd_index
        self.key = key
        self.node = node
        self.prev_node = prev_node
        self.now = now
        self.refresh = refresh
        self._body = None

    @property
    def is_created(self) -> bool:
        """Whether the change created the key, in which case the response status is 201."""
        return self.action == CREATE or (self.action == SET and self.prev_node is None)

    @property
    def removes_directory(self) -> bool:
        return self.node is None and self.prev_node is not None and self.prev_node.value is None

    @property
    def is_small(self) -> bool:
        """Whether the event can be rendered in one piece within a few milliseconds."""
        return self.size <= SMALL_CHARACTERS

    @property
    def size(self) -> int:
        """The combined length of the new and previous values."""
        size = 0
        if self.node is not None and self.node.value is not None:
            size = len(self.node.value)
        if self.prev_node is not None and self.prev_node.value is not None:
            size += len(self.prev_node.value)
        return size

    def seen_after(self, seconds: int) -> Event:
        """Return a copy whose node shows a TTL that is `seconds` shorter, but not less than 1."""
        node = self.node
        if node is None or node.expiration is None:
            return self
        time, shown = node.expiration
        left = Expiration(max(time - seconds * 1_000_000_000, min(time, self.now + 1)), shown)
        node = KeyNode(node.path, node.value, node.created_index, node.modified_index, left)
        return Event(
            self.action, self.etcd_index, self.key, node, self.prev_node, self.now, self.refresh
        )

    def chunks(self) -> Iterator[bytes]:
        return map(str.encode, self._texts())

    def _texts(self) -> Iterator[str]:
        yield f'{{"action":"{self.action}","node":'
        if self.node is None:
            yield self._removed_text()
        else:
            yield from self.node.texts(self.now)
        if self.prev_node is not None:
            yield ',"prevNode":'
            yield from self.prev_node.texts(self.now)
        yield "}\n"

    def body(self) -> bytes:
        """Return the JSON, with a trailing newline."""
        if self._body is None:
            self._body = self._render().encode()
        return self._body

    def _render(self) -> str:
        node = self._removed_text() if self.node is None else self.node.text(self.now)
        text = f'{{"action":"{self.action}","node":{node}'
        if self.prev_node is None:
            return text + "}\n"
        return f'{text},"prevNode":{self.prev_node.text(self.now)}}}\n'

    def _removed_text(self) -> str:
        prev_node = self.prev_node
        assert prev_node is not None, f"{self.action} of {self.key} removed nothing"
        # In etcd 2.3, a deleted directory has the `dir` field, but an expired one does not.
        kind = ',"dir":true' if prev_node.value is None and self.action == DELETE else ""
        return (
            f'{{"key":"{escape(self.key)}"{kind},'
            f'"modifiedIndex":{self.etcd_index},"createdIndex":{prev_node.created_index}}}'
        )
