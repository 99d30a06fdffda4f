"""All committed events, and the value of every key at every index.

Events are taken from whichever member applies an entry first, and `raft.sim` checks that all other
members reach the same state. This module checks, independently of the store's code, that each event
is consistent with the previous state of its key.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from typing import NamedTuple

from pyetcd.v2.store import Event, Expiration, Store
from raft.sim import Unsafe
from scripts.sim.records.v2_rights import Rights

_CREATING = ("set", "create")
_CHANGING = ("update", "compareAndSwap")
_REMOVING = ("delete", "compareAndDelete", "expire")


class Version(NamedTuple):
    value: str
    created_index: int
    modified_index: int
    expiration: Expiration | None


class History:
    """The committed events of the v2 store.

    `events[i]` is the event at store index i, or None if the change at that index produced no
    event. `events[0]` is a placeholder.
    """

    def __init__(self, on_event: Callable[[Event], None]) -> None:
        """Create an empty history that passes each new event to `on_event` once, in order."""
        self.events: list[Event | None] = [None]
        self._on_event = on_event
        self._versions: dict[str, list[tuple[int, Version | None]]] = {}
        self._present: dict[str, Version] = {}
        self._rights: list[tuple[int, Rights]] = [(0, Rights())]

    @property
    def last_index(self) -> int:
        return len(self.events) - 1

    @property
    def rights_index(self) -> int:
        """The store index at which the permissions last changed."""
        return self._rights[-1][0]

    @property
    def present(self) -> dict[str, Version]:
        return self._present

    def learn(self, store: Store, rights: Rights | None) -> None:
        """Record new events from `store`, and the new `rights` if the permissions have changed."""
        if store.index <= self.last_index:
            return
        for event in store.history(self.last_index + 1):
            index = len(self.events)
            if event is not None:
                if event.etcd_index != index:
                    raise Unsafe(f"{_show(event)} is at index {index} of the history")
                self._take(event)
            self.events.append(event)
            if event is not None:
                self._on_event(event)
        if self.last_index != store.index:
            raise Unsafe(f"history ends at {self.last_index}, and the store is at {store.index}")
        if rights is not None:
            self._rights.append((store.index, rights))

    def version(self, key: str, etcd_index: int) -> Version | None:
        """Return a key's version at `etcd_index`, or None for a directory or a missing key."""
        versions = self._versions.get(key, [])
        position = bisect_right(versions, etcd_index, key=lambda version: version[0])
        return versions[position - 1][1] if position else None

    def below(self, directory: str, etcd_index: int) -> dict[str, Version]:
        """Return all keys below `directory` at `etcd_index`."""
        found = {}
        for key in self._versions:
            if key.startswith(directory + "/"):
                if version := self.version(key, etcd_index):
                    found[key] = version
        return found

    def rights(self, etcd_index: int) -> Rights:
        """Return the permissions in effect once `etcd_index` has been applied."""
        position = bisect_right(self._rights, etcd_index, key=lambda change: change[0])
        return self._rights[position - 1][1]

    def rights_between(self, first: int, last: int) -> Iterator[Rights]:
        """Yield every set of permissions that was in effect between two indexes."""
        yield self.rights(first)
        for index, rights in self._rights:
            if first < index <= last:
                yield rights

    # --------------------------------------------------------------------------------- helpers

    def _take(self, event: Event) -> None:
        problem = self._contradiction(event)
        if problem:
            raise Unsafe(f"{_show(event)}: {problem}")
        if event.node is not None and event.node.value is not None:
            node = event.node
            version = Version(
                node.value or "", node.created_index, node.modified_index, node.expiration
            )
            self._put(event.key, event.etcd_index, version)
        elif event.node is None:
            gone = [event.key]
            if event.removes_directory:
                gone = [key for key in self._present if key.startswith(event.key + "/")]
            for key in gone:
                self._put(key, event.etcd_index, None)

    def _put(self, key: str, etcd_index: int, version: Version | None) -> None:
        self._versions.setdefault(key, []).append((etcd_index, version))
        if version is None:
            del self._present[key]
        else:
            self._present[key] = version

    def _contradiction(self, event: Event) -> str:
        """Describe how the event contradicts the previous state, or return "" if it doesn't."""
        index, node, before = event.etcd_index, event.node, self._present.get(event.key)
        shown = event.prev_node
        if shown is not None and shown.value is not None:
            found = Version(
                shown.value, shown.created_index, shown.modified_index, shown.expiration
            )
            if found != before:
                return f"the key was {before}"
        elif before is not None:
            return f"it does not show the previous key {before}"
        if event.action in _REMOVING:
            if node is not None or shown is None:
                return "it removes nothing, or still has a node"
            expiration = shown.expiration
            if event.action == "expire" and (expiration is None or expiration.time > event.now):
                return f"the key expires at {expiration}, not at {event.now}"
            return ""
        if node is None or node.modified_index != index:
            return "its node has another index"
        if event.action in _CREATING:
            if node.created_index != index or (event.action == "create" and shown is not None):
                return "the key existed"
        elif event.action not in _CHANGING:
            return "its action is unknown"
        elif shown is None or node.created_index != shown.created_index:
            return "the key did not exist"
        if event.refresh and (shown is None or node.value != shown.value):
            return "a refresh has changed the value"
        return ""


def _show(event: Event) -> str:
    return f"{event.action} of {event.key} at {event.etcd_index}"
