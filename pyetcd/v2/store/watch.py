"""Watchers, and the hub that notifies them of events.

The store calls watchers synchronously during a write, so no event can slip in between searching the
history and registering a watcher. A callback must not write to the store, but it may remove any
watcher. Removal takes constant time.

The rules follow etcd 2.3.8:

- A watcher receives events for its own path.
- A recursive watcher also receives events below its path, unless a name in between begins with "_".
- If a directory is removed, the watchers of all nodes in it are notified. Streams that watch the
  directory itself receive this event twice.
- TTL refreshes do not notify any watcher.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain

from pyetcd.v2.store.event import Event
from pyetcd.v2.store.history import EventHistory

# The `since_index` of a removed watcher. It exceeds every index, so the watcher matches no event.
_NEVER = 1 << 64


@dataclass(slots=True, eq=False, init=False)
class PathWatcher:
    path: str
    recursive: bool
    # A stream receives all events. Other watchers are removed after their first event.
    stream: bool
    # The index of the first event that the watcher receives
    since_index: int
    # The store's index when the watch started, which is reported in the response headers
    start_index: int
    on_event: Callable[[Event], None]
    # Called if the member installs a snapshot and some events that the watcher still needs are no
    # longer in the snapshot's history
    on_lost: Callable[[], None]
    hub: WatcherHub
    # A matching event from the history, if any. A watcher with such an event is never registered,
    # even if it is a stream, because in etcd such a stream receives no further events.
    history_event: Event | None

    # Written by hand, because mypyc does not compile the `__init__` that `dataclass` generates.
    def __init__(
        self,
        path: str,
        recursive: bool,
        stream: bool,
        since_index: int,
        start_index: int,
        on_event: Callable[[Event], None],
        on_lost: Callable[[], None],
        hub: WatcherHub,
    ) -> None:
        self.path = path
        self.recursive = recursive
        self.stream = stream
        self.since_index = since_index
        self.start_index = start_index
        self.on_event = on_event
        self.on_lost = on_lost
        self.hub = hub
        self.history_event = None

    def remove(self) -> None:
        """Stop notifications. Safe to call at any time, and more than once."""
        self.hub.remove(self)


class WatcherHub:
    """The registered watchers, grouped by path, and the event history.

    Invariants:
      1. No group is empty.
      2. `count` is the number of watchers in all groups.
    """

    __slots__ = ("_exact", "_recursive", "count", "history")

    def __init__(self) -> None:
        self.history = EventHistory()
        self.count = 0
        # Each group is a dict rather than a set, to preserve registration order.
        self._exact: dict[str, dict[PathWatcher, None]] = {}
        self._recursive: dict[str, dict[PathWatcher, None]] = {}

    def __iter__(self) -> Iterator[PathWatcher]:
        groups = (*self._exact.values(), *self._recursive.values())
        return chain.from_iterable(groups)

    def watch(self, watcher: PathWatcher) -> None:
        """Register a watcher, unless the history already contains a matching event.

        Raises EventIndexCleared if the watcher's `since_index` is older than the history.
        """
        watcher.history_event = self.history.scan(
            watcher.path, watcher.since_index, recursive=watcher.recursive
        )
        if watcher.history_event is None:
            groups = self._recursive if watcher.recursive else self._exact
            groups.setdefault(watcher.path, {})[watcher] = None
            self.count += 1

    def remove(self, watcher: PathWatcher) -> None:
        groups = self._recursive if watcher.recursive else self._exact
        group = groups.get(watcher.path)
        if group is None or watcher not in group:
            return
        del group[watcher]
        if not group:
            del groups[watcher.path]
        watcher.since_index = _NEVER
        self.count -= 1

    def notify(self, event: Event) -> None:
        """Record an event, and notify the watchers of its key and of the key's ancestors."""
        self.history.append(event)
        if self.count:
            self._notify_upward(event)

    def notify_removed(self, removed: Sequence[Iterable[str]], event: Event) -> None:
        """Notify the watchers of the `removed` paths, which are grouped by directory."""
        for groups in (self._exact, self._recursive):
            if groups:
                for path in list(filter(groups.__contains__, chain.from_iterable(removed))):
                    # A callback may have removed the group.
                    _tell(groups.get(path, {}), event)

    def _notify_upward(self, event: Event) -> None:
        path = event.key
        group = self._exact.get(path)
        if group is not None:
            _tell(group, event)
        if not self._recursive:
            return
        while True:
            group = self._recursive.get(path)
            if group is not None:
                _tell(group, event)
            if path == "/":
                return
            cut = path.rindex("/")
            if path.startswith("_", cut + 1):
                return  # Hidden nodes are invisible to watchers of their ancestors.
            path = path[:cut] or "/"

    def install(self, history: EventHistory) -> None:
        """Switch to the history of a snapshot, and send watchers the events that they missed.

        If a watcher needs events that predate `history`, it is removed and its `on_lost` is called.
        """
        missed_from = self.history.last_index + 1
        self.history = history
        for watcher in list(self):
            if max(missed_from, watcher.since_index) < history.first_index:
                watcher.remove()
                watcher.on_lost()
        watched = sorted({*self._exact, *self._recursive})
        for event in history.events(max(missed_from, history.first_index)):
            if not self.count:
                break
            if event is None or event.refresh:
                continue
            if event.removes_directory:
                # Notify every watcher below the directory, because the event does not say which of
                # the watched paths existed. An extra notification is harmless.
                start = bisect_left(watched, event.key + "/")
                end = bisect_left(watched, event.key + "0", start)  # "0" follows "/"
                self.notify_removed([watched[start:end]], event)
            self._notify_upward(event)

    def check(self) -> None:
        groups = [*self._exact.values(), *self._recursive.values()]
        assert all(groups), "an empty group was left behind"
        counted = sum(map(len, groups))
        assert counted == self.count, f"{counted} watchers, but the count says {self.count}"


def _tell(group: dict[PathWatcher, None], event: Event) -> None:
    # Iterate over a copy, because callbacks may remove watchers.
    index = event.etcd_index
    for watcher in list(group):
        if watcher.since_index <= index:
            if not watcher.stream:
                watcher.remove()
            watcher.on_event(event)
