"""Captures, encodes and restores a store.

A capture holds the store's immutable nodes at one point in time, and is encoded in chunks while the
store keeps changing. All members encode the same state as the same bytes, because their nodes are
in the same order (see `tree.py`).

The format is a stream of msgpack arrays, which may be split into chunks at any byte. It begins with
["store", index, write counters], followed by any number of these records, in this order:

    ["nodes", paths, values, created_indexes, modified - created, expirations]     (columns)
    ["events", [[action, refresh, now, node, prev_node] | nil, ...]]    (node: five fields | nil)

The last record is ["end", number of nodes]. The last event has the index given in the first record.
An invisible change, a directory's value and a missing expiration are all encoded as nil. An
expiration is [time, shown]. The root is not encoded. Strings preserve invalid UTF-8.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import msgpack

from pyetcd.base.step_size import StepSize
from pyetcd.v2.store.event import REMOVALS, WRITES, Event
from pyetcd.v2.store.history import CAPACITY, EventHistory
from pyetcd.v2.store.node import Expiration, KeyNode
from pyetcd.v2.store.stats import WRITE_COUNTERS, StoreStats
from pyetcd.v2.store.tree import Tree

# The limits on the size of a chunk (about 1 ms of work). Nodes are never split, so a chunk with a
# large node can exceed the byte limit.
_CHUNK_BYTES: StepSize = 131_072
_CHUNK_NODES: StepSize = 1024
# The approximate size of a record without its strings.
_RECORD_BYTES = 32

_MAX_INDEX = 2**64 - 1
_MAX_TIME = 2**63 - 1

_NodeFields = tuple[str, str | None, int, int, Expiration | None]


class CorruptSnapshot(ValueError):
    """The bytes are not a complete snapshot of a store."""


@dataclass(slots=True, eq=False, repr=False)
class Capture:
    index: int
    # All nodes except the root
    nodes: Iterator[KeyNode]
    events: list[Event | None]
    # The result of `StoreStats.writes`
    counters: tuple[int, ...]

    def encode(self) -> Iterator[bytes]:
        pack = msgpack.Packer(unicode_errors="surrogateescape").pack
        yield pack(("store", self.index, self.counters))
        nodes: list[KeyNode] = []
        count = size = 0
        for node in self.nodes:
            nodes.append(node)
            size += _RECORD_BYTES + len(node.path) + len(node.value or "")
            if len(nodes) == _CHUNK_NODES or size >= _CHUNK_BYTES:
                yield pack(("nodes", *_columns(nodes)))
                count += len(nodes)
                nodes, size = [], 0
        if nodes:
            yield pack(("nodes", *_columns(nodes)))
            count += len(nodes)
        batch: list[tuple[Any, ...] | None] = []
        size = 0
        for event in self.events:
            batch.append(None if event is None else _event_record(event))
            size += 0 if event is None else _event_size(event)
            if size >= _CHUNK_BYTES:
                yield pack(("events", batch))
                batch, size = [], 0
        yield pack(("events", batch))
        yield pack(("end", count))


class Restorer:
    """Rebuilds a store's tree, history and statistics from the chunks of a snapshot."""

    def __init__(self) -> None:
        self.tree = Tree()
        self.history = EventHistory()
        self.stats = StoreStats()
        self.index = -1
        self._events: list[Event | None] = []
        self.is_complete = False
        self._unpacker = msgpack.Unpacker(
            unicode_errors="surrogateescape", use_list=False, max_buffer_size=_MAX_TIME
        )

    def feed(self, chunk: bytes) -> None:
        """Decode the next chunk. Raises CorruptSnapshot if it is invalid."""
        try:
            self._unpacker.feed(chunk)
            for record in self._unpacker:
                self._take(record)
        except CorruptSnapshot:
            raise
        except (ValueError, msgpack.UnpackException) as error:
            raise CorruptSnapshot(f"invalid msgpack: {error}") from error

    def finish(self) -> None:
        """Validate the snapshot after its last chunk. Raises CorruptSnapshot."""
        _require(self.is_complete, "the v2 store is truncated")
        events = self._events
        expected = min(self.index, CAPACITY)
        _require(len(events) == expected, f"expected {expected} events, found {len(events)}")
        first_index = self.index - len(events) + 1
        for index, event in enumerate(events, start=first_index):
            if event is not None:
                event.etcd_index = index
        self.history = EventHistory.restore(first_index, events)

    def _take(self, record: object) -> None:
        _require(not self.is_complete, "unexpected data after the end of the v2 store")
        match record:
            case ("store", int(index), tuple(counters)) if self.index == -1:
                _require(0 <= index <= _MAX_INDEX, f"index {index} is out of range")
                _require(
                    len(counters) == WRITE_COUNTERS,
                    f"expected {WRITE_COUNTERS} counters, found {len(counters)}",
                )
                _require(set(map(type, counters)) == {int}, "a counter is not a number")
                self.index = index
                self.stats = StoreStats.from_writes(counters)
            case ("nodes", paths, values, created, deltas, ends) if self.index != -1:
                self._take_nodes([paths, values, created, deltas, ends])
            case ("events", tuple(records)) if self.index != -1:
                self._events.extend(map(_event_of, records))
            case ("end", int(count)) if self.index != -1:
                present = len(self.tree)
                _require(present == count, f"expected {count} nodes, found {present}")
                self.is_complete = True
            case _:
                raise CorruptSnapshot("unexpected or malformed record")

    def _take_nodes(self, columns: list[Any]) -> None:
        _require(all(isinstance(column, tuple) for column in columns), "a column is not an array")
        _require(len(set(map(len, columns))) == 1, "the columns differ in length")
        paths, values, created, deltas, expirations = columns
        _require(set(map(type, paths)) <= {str}, "a path is not a string")
        _require(set(map(type, values)) <= {str, type(None)}, "a value is not a string")
        _require(set(map(type, created + deltas)) <= {int}, "an index is not an integer")
        _require(min(created, default=1) >= 1, "a node's created index is below 1")
        _require(min(deltas, default=0) >= 0, "a node changed before it was created")
        # Share equal indexes, as do the directories that one write has created.
        shared: dict[int, int] = {}
        created = [shared.setdefault(index, index) for index in created]
        # If a node was never modified, use the same int object for both indexes to save memory.
        modified = [
            index if delta == 0 else index + delta
            for index, delta in zip(created, deltas, strict=True)
        ]
        _require(max(modified, default=0) <= self.index, "a node's index exceeds the store's index")
        tree = self.tree
        directory = ""
        siblings: dict[str, KeyNode] = {}
        nodes = map(
            KeyNode, paths, values, created, modified, map(_expiration_of, expirations), strict=True
        )
        for path, node in zip(paths, nodes, strict=True):
            cut = path.rfind("/")
            # Most nodes have the same parent as the previous one.
            if cut == -1 or (path[:cut] or "/") != directory:
                directory = self._parent_path(path, cut)
                siblings = tree.children.setdefault(directory, {})
            if path in siblings or cut == len(path) - 1:
                raise CorruptSnapshot("a path is duplicated or ends with a slash")
            siblings[path] = node
            tree.add_size(directory, node.size, node.overcounted_size)
            if node.expiration is not None:
                tree.expirations.put(path, node.expiration.time)

    def _parent_path(self, path: str, cut: int) -> str:
        """Return the parent's own string, which saves a copy. The last slash is at `cut`."""
        parent = self.tree.find(path[:cut] or "/") if path.startswith("/") else None
        if parent is None or parent.value is not None:
            raise CorruptSnapshot("a node has no parent directory")
        return parent.path


def _columns(nodes: list[KeyNode]) -> tuple[list[Any], ...]:
    return (
        [node.path for node in nodes],
        [node.value for node in nodes],
        [node.created_index for node in nodes],
        [node.modified_index - node.created_index for node in nodes],
        [node.expiration for node in nodes],
    )


def _event_size(event: Event) -> int:
    size = _RECORD_BYTES
    for node in (event.node, event.prev_node):
        if node is not None:
            size += len(node.path) + len(node.value or "")
    return size


def _event_record(event: Event) -> tuple[Any, ...]:
    return (
        event.action,
        event.refresh,
        event.now,
        _node_fields(event.node),
        _node_fields(event.prev_node),
    )


def _node_fields(node: KeyNode | None) -> _NodeFields | None:
    if node is None:
        return None
    return (node.path, node.value, node.created_index, node.modified_index, node.expiration)


def _event_of(record: object) -> Event | None:
    """Decode an event, except for its index, which `Restorer.finish` sets."""
    match record:
        case None:
            return None
        case (str(action), bool(refresh), int(now), node_fields, prev_fields):
            _require(action in WRITES, "an event has an unknown action")
            _require(_is_time(now), "an event's time is out of range")
            node, prev_node = _node_of(node_fields), _node_of(prev_fields)
            present = node or prev_node
            if present is None or (node is None and action not in REMOVALS):
                raise CorruptSnapshot("an event has no node")
            if node is not None and prev_node is not None:
                _require(prev_node.path == node.path, "an event's nodes have different paths")
                _require(
                    prev_node.value is not None or node.value is None, "a directory became a file"
                )
            return Event(action, 0, present.path, node, prev_node, now, refresh)
        case _:
            raise CorruptSnapshot("malformed event")


def _node_of(fields: object) -> KeyNode | None:
    match fields:
        case None:
            return None
        case (str(path), value, int(created), int(modified), expiration):
            if value is not None and not isinstance(value, str):
                raise CorruptSnapshot("a value is not a string")
            return KeyNode(path, value, created, modified, _expiration_of(expiration))
        case _:
            raise CorruptSnapshot("malformed node")


def _expiration_of(fields: object) -> Expiration | None:
    match fields:
        case None:
            return None
        case (int(time), int(shown)):
            _require(_is_time(time) and _is_time(shown), "an expiration time is out of range")
            return Expiration(time, shown)
        case _:
            raise CorruptSnapshot("malformed expiration")


def _is_time(time: int) -> bool:
    return -_MAX_TIME - 1 <= time <= _MAX_TIME


def _require(condition: bool, complaint: str) -> None:
    if not condition:
        raise CorruptSnapshot(complaint)
