"""Implements the operations of etcd 2's key store.

Applying the same operations in the same order yields the same state on every member. `now` is
cluster time in nanoseconds, a signed 64-bit number.

Paths are normalized: "/" or "/part/part". Strings may contain invalid UTF-8 as surrogate escapes. A
rejected operation raises an EtcdError and changes only the statistics. The statistics match those
of etcd 2.3.8, which counts some rejections as successes: `update`, `compare_and_swap` and `delete`
on the root, an `update` that sets a value on a directory, and every rejected `compare_and_delete`
on an existing key.
"""

import json
from collections.abc import Callable, Iterable, Iterator

from pyetcd.base.scheduler import Steps, finish
from pyetcd.base.step_size import StepSize
from pyetcd.protocol.v2_errors import (
    CompareFailed,
    DirectoryNotEmpty,
    EtcdError,
    KeyExists,
    KeyNotFound,
    NotFile,
    RootReadOnly,
)
from pyetcd.server.memory.readers import Pin
from pyetcd.v2.store.event import (
    COMPARE_AND_DELETE,
    COMPARE_AND_SWAP,
    CREATE,
    DELETE,
    EXPIRE,
    GET,
    SET,
    UPDATE,
    Event,
)
from pyetcd.v2.store.history import CAPACITY, EventHistory
from pyetcd.v2.store.listing import Listing, lent_nodes
from pyetcd.v2.store.node import Expiration, KeyNode, parent_path
from pyetcd.v2.store.pins import Pins
from pyetcd.v2.store.snapshot import Capture, Restorer
from pyetcd.v2.store.stats import StoreStats
from pyetcd.v2.store.tree import Tree
from pyetcd.v2.store.watch import PathWatcher, WatcherHub

# The start of the year 2000. As in etcd, `set` and `create` treat an earlier expiration time as no
# expiration. A time that early results from a TTL that overflowed.
_EARLIEST_EXPIRATION = 946_684_800 * 1_000_000_000
# The length above which a value takes several tenths of a millisecond to encode
_LONG_CHARACTERS: StepSize = 32 << 10


def _ignore() -> None:
    pass


class Store:
    """The keys, their history and their watchers.

    Invariants:
      1. Each index from 1 to `index` belongs to one change, which was added to the history.
      2. No node has an index above `index`.
    """

    __slots__ = ("_hub", "_tree", "index", "stats")

    def __init__(self) -> None:
        self.index = 0
        self.stats = StoreStats()
        self._hub = WatcherHub()
        self._tree = Tree()

    # -- reading

    def is_long(self, path: str) -> bool:
        """Return whether `path` may be slow to read: a directory or a key with a large value."""
        node = self._tree.find(path)
        return node is not None and (node.value is None or len(node.value) > _LONG_CHARACTERS)

    def get(
        self, path: str, now: int, *, recursive: bool = False, sort: bool = False
    ) -> Event | Listing:
        """Return a key's value or a directory's listing. Raises EtcdError if `path` is missing.

        If the result is a listing, the caller must start rendering it before the store changes.
        """
        node = self._tree.find(path)
        if node is None:
            self.stats.gets_fail += 1
            raise self._missing(path)
        self.stats.gets_success += 1
        if node.value is not None:
            return Event(GET, self.index, path, node, None, node.read_time(now))
        return Listing(self.index, node, self._tree, recursive, sort, now)

    @property
    def pins(self) -> Pins:
        return self._tree.pins

    def pin(self, event: Event | None = None) -> Pin:
        """Account for a client that reads a large event or, by default, a listing or a capture."""
        if event is None:
            return self.pins.add(self._tree.size)
        return self.pins.add(sum([node.size for node in (event.node, event.prev_node) if node]))

    def watch(
        self,
        path: str,
        on_event: Callable[[Event], None],
        *,
        recursive: bool = False,
        stream: bool = False,
        since_index: int = 0,
        on_lost: Callable[[], None] = _ignore,
    ) -> PathWatcher:
        """Create a watcher that starts at `since_index`. A value of 0 means the next index.

        If the history already has a matching event, that event becomes the watcher's
        `history_event`, and the watcher is not registered. Raises EventIndexCleared if
        `since_index` is older than the history.
        """
        since = since_index or self.index + 1
        watcher = PathWatcher(
            path, recursive, stream, since, self.index, on_event, on_lost, self._hub
        )
        self._hub.watch(watcher)
        return watcher

    @property
    def watchers(self) -> list[PathWatcher]:
        return list(self._hub)

    @property
    def node_count(self) -> int:
        """The number of keys and directories, without the root."""
        return len(self._tree)

    @property
    def watcher_count(self) -> int:
        return self._hub.count

    @property
    def size(self) -> int:
        """The approximate memory used by all keys and directories, in bytes."""
        return self._tree.size

    @property
    def overcounted_size(self) -> int:
        """The part of `size` that occupies no memory."""
        return self._tree.overcounted_size

    @property
    def events(self) -> EventHistory:
        """The event history, for reading only. Installing a snapshot replaces this object."""
        return self._hub.history

    def stats_body(self) -> bytes:
        counters = self.stats.as_dict(watchers=self._hub.count)
        return json.dumps(counters, separators=(",", ":")).encode()

    def nodes(self) -> Iterator[KeyNode]:
        """Yield all nodes, the root first, in an order that is the same on all members."""
        return self._tree.nodes()

    def history(self, since_index: int) -> Iterator[Event | None]:
        """Yield the events from `since_index` on. An invisible change yields None."""
        history = self._hub.history
        return history.events(max(since_index, history.first_index))

    # -- writing

    def set(
        self,
        path: str,
        value: str,
        now: int,
        *,
        directory: bool = False,
        expiration: Expiration | None = None,
        refresh: bool = False,
    ) -> Event:
        """Create or replace a key. A refresh keeps the value and requires the key to exist."""
        prev_node = self._tree.find(path)
        if prev_node is None:
            self._prepare_set(path, refresh=refresh)
        elif prev_node.value is None:
            self.stats.sets_fail += 1
            raise self._root_read_only() if path == "/" else NotFile(path, self.index)
        elif refresh:
            value = prev_node.value
        if expiration is not None and expiration.time < _EARLIEST_EXPIRATION:
            expiration = None
        index = self.index + 1
        node = KeyNode(path, None if directory else value, index, index, expiration)
        if prev_node is None:
            self._tree.add(node)
        else:
            self._tree.replace(prev_node, node)
        self.stats.sets_success += 1
        return self._commit(Event(SET, index, path, node, prev_node, now, refresh))

    def create(
        self,
        path: str,
        value: str,
        now: int,
        *,
        directory: bool = False,
        expiration: Expiration | None = None,
    ) -> Event:
        """Create a new key and any missing parent directories. Fails if the key exists."""
        if self._tree.find(path) is not None:
            self.stats.create_fail += 1
            raise self._root_read_only() if path == "/" else KeyExists(path, self.index)
        index = self.index + 1
        try:
            self._tree.make_directories(parent_path(path), index)
        except EtcdError:
            self.stats.create_fail += 1
            self.stats.sets_fail += 1  # etcd counts this failure as both a create and a set.
            raise
        if expiration is not None and expiration.time < _EARLIEST_EXPIRATION:
            expiration = None
        node = KeyNode(path, None if directory else value, index, index, expiration)
        self._tree.add(node)
        self.stats.create_success += 1
        return self._commit(Event(CREATE, index, path, node, None, now))

    def create_in_order(
        self,
        path: str,
        value: str,
        now: int,
        *,
        directory: bool = False,
        expiration: Expiration | None = None,
    ) -> Event:
        """Create a key in directory `path`, named after the new index (padded to 20 digits)."""
        parent = "" if path == "/" else path
        name = f"{parent}/{self.index + 1:020d}"
        return self.create(name, value, now, directory=directory, expiration=expiration)

    def update(
        self,
        path: str,
        value: str,
        now: int,
        *,
        expiration: Expiration | None = None,
        refresh: bool = False,
    ) -> Event:
        """Change the value and expiration of an existing key, or the expiration of a directory.

        As in etcd, updating a directory yields an event with a new `modified_index`, but the stored
        node keeps its previous `modified_index`.
        """
        if path == "/":
            self.stats.update_success += 1
            raise self._root_read_only()
        prev_node = self._tree.find(path)
        if prev_node is None:
            self.stats.update_fail += 1
            raise self._missing(path)
        self.stats.update_success += 1
        if prev_node.value is None and value != "":
            raise NotFile(path, self.index)
        index = self.index + 1
        created = prev_node.created_index
        if prev_node.value is None:
            shown = KeyNode(path, None, created, index, expiration)
            kept = KeyNode(path, None, created, prev_node.modified_index, expiration)
        else:
            shown = KeyNode(path, prev_node.value if refresh else value, created, index, expiration)
            kept = shown
        self._tree.replace(prev_node, kept)
        return self._commit(Event(UPDATE, index, path, shown, prev_node, now, refresh))

    def compare_and_swap(
        self,
        path: str,
        value: str,
        now: int,
        *,
        prev_value: str = "",
        prev_index: int = 0,
        expiration: Expiration | None = None,
        refresh: bool = False,
    ) -> Event:
        """Update a key if it matches `prev_value` and `prev_index` ("" and 0 match anything)."""
        if path == "/":
            self.stats.compare_and_swap_success += 1
            raise self._root_read_only()
        try:
            prev_node = self._compared(path, prev_value, prev_index)
        except EtcdError:
            self.stats.compare_and_swap_fail += 1
            raise
        index = self.index + 1
        new_value = prev_node.value if refresh else value
        node = KeyNode(path, new_value, prev_node.created_index, index, expiration)
        self._tree.replace(prev_node, node)
        self.stats.compare_and_swap_success += 1
        return self._commit(Event(COMPARE_AND_SWAP, index, path, node, prev_node, now, refresh))

    def delete(
        self, path: str, now: int, *, directory: bool = False, recursive: bool = False
    ) -> Event:
        """Remove a key or directory.

        Removing a directory requires `recursive`. For an empty directory, `directory` is enough.
        """
        if path == "/":
            self.stats.delete_success += 1
            raise self._root_read_only()
        prev_node = self._tree.find(path)
        error: EtcdError | None = None
        if prev_node is None:
            error = self._missing(path)
        elif prev_node.value is None and not recursive:
            if not directory:
                error = NotFile(path, self.index)
            elif not self._tree.is_empty(path):
                error = DirectoryNotEmpty(path, self.index)
        if error is not None:
            self.stats.delete_fail += 1
            raise error
        self.stats.delete_success += 1
        return self._remove(Event(DELETE, self.index + 1, path, None, prev_node, now))

    def compare_and_delete(
        self, path: str, now: int, *, prev_value: str = "", prev_index: int = 0
    ) -> Event:
        """Remove a key if it matches `prev_value` and `prev_index` ("" and 0 match anything)."""
        try:
            prev_node = self._compared(path, prev_value, prev_index)
        except EtcdError:
            if self._tree.find(path) is not None:
                self.stats.compare_and_delete_success += 1
            else:
                self.stats.compare_and_delete_fail += 1
            raise
        self.stats.compare_and_delete_success += 1
        return self._remove(Event(COMPARE_AND_DELETE, self.index + 1, path, None, prev_node, now))

    def expire(self, now: int, limit: int) -> list[Event]:
        """Remove at most `limit` keys that have expired, the earliest first."""
        events: list[Event] = []
        while len(events) < limit:
            first = self._tree.expirations.first()
            if first is None or first[0] > now:
                break
            path = first[1]
            node = self._tree.find(path)
            event = Event(EXPIRE, self.index + 1, path, None, node, now)
            self.stats.expire_count += 1
            events.append(self._remove(event))
        return events

    def next_expiration(self) -> int | None:
        first = self._tree.expirations.first()
        return None if first is None else first[0]

    def advance_index(self) -> int:
        """Advance the index for a change to a hidden key, and return the new index.

        etcd 2 stores the members, the cluster's version and the users in hidden keys.
        """
        self.index += 1
        self._hub.history.append(None)
        return self.index

    # -- snapshots

    def capture(self) -> Capture:
        """Return the current state, which can be encoded later while the store changes."""
        events = list(self.history(1))
        nodes = lent_nodes(self._tree)
        next(nodes)  # Freeze the view now, and skip the root, which is not encoded.
        return Capture(self.index, nodes, events, self.stats.writes())

    @classmethod
    def restore(cls, chunks: Iterable[bytes]) -> Store:
        """Decode a snapshot without reading past its end. Raises CorruptSnapshot if invalid."""
        return finish(cls.restore_in_steps(chunks))

    @classmethod
    def restore_in_steps(cls, chunks: Iterable[bytes]) -> Steps[Store]:
        """Like `restore`, but yield between chunks."""
        restorer = Restorer()
        for chunk in chunks:
            restorer.feed(chunk)
            if restorer.is_complete:
                break
            yield
        restorer.finish()
        store = cls()
        store.index = restorer.index
        store.stats = restorer.stats
        store._hub.history = restorer.history
        store._tree = restorer.tree
        return store

    def install(self, newer: Store) -> None:
        """Replace the state with that of a newer store, which must not be used afterwards.

        Watchers receive the events that they have missed. The read counters are preserved.
        """
        newer.stats.gets_success += self.stats.gets_success
        newer.stats.gets_fail += self.stats.gets_fail
        self.index = newer.index
        self.stats = newer.stats
        newer._tree.pins = self.pins
        self.pins.displaced_size += self._tree.size
        self._tree = newer._tree
        self._hub.install(newer._hub.history)

    def skip_to(self, index: int) -> None:
        """Jump to an index above that of every node, and clear the history.

        A cluster that is restored from a backup does this to avoid reusing indexes that clients may
        have seen after the backup was taken.
        """
        self.index = index
        first_index = max(index - CAPACITY, 0) + 1
        history = EventHistory.restore(first_index, [None] * (index - first_index + 1))
        self._hub.install(history)

    def check(self) -> None:
        """Assert the invariants. Visits all nodes."""
        history = self._hub.history
        assert history.last_index == self.index, f"history ends at {history.last_index}"
        newest = max(node.modified_index for node in self._tree.nodes())
        assert newest <= self.index, f"a node has index {newest} of {self.index}"
        self._tree.check()
        self._hub.check()

    # -- internals

    def _commit(self, event: Event) -> Event:
        self._tree.free_removed()
        self.index = event.etcd_index
        if event.refresh:
            self._hub.history.append(event)
        else:
            self._hub.notify(event)
        return event

    def _remove(self, event: Event) -> Event:
        self._tree.free_removed()
        removed = self._tree.remove(event.key)
        self.index = event.etcd_index
        if self._hub.count:
            self._hub.notify_removed(removed, event)
        self._hub.notify(event)
        return event

    def _prepare_set(self, path: str, *, refresh: bool) -> None:
        """Create the missing parent directories of a new key."""
        try:
            if refresh:
                raise self._missing(path)
            self._tree.make_directories(parent_path(path), self.index + 1)
        except EtcdError:
            self.stats.sets_fail += 1
            raise

    def _compared(self, path: str, prev_value: str, prev_index: int) -> KeyNode:
        """Return the key at `path` if it matches `prev_value` and `prev_index`, or raise."""
        node = self._tree.find(path)
        if node is None:
            raise self._missing(path)
        if node.value is None:
            # etcd reports an empty cause if the path is the root.
            raise NotFile("" if path == "/" else path, self.index)
        failures = []
        if prev_value not in ("", node.value):
            failures.append(f"[{prev_value} != {node.value}]")
        if prev_index not in (0, node.modified_index):
            failures.append(f"[{prev_index} != {node.modified_index}]")
        if failures:
            raise CompareFailed(" ".join(failures), self.index)
        return node

    def _missing(self, path: str) -> EtcdError:
        return self._tree.obstacle(path, self.index) or KeyNotFound(path, self.index)

    def _root_read_only(self) -> EtcdError:
        return RootReadOnly("/", self.index)
