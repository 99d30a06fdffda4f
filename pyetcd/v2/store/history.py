"""The last 1000 events, for watchers that resume from an earlier index.

Every store index has an entry, even if its change is invisible to users. An entry's position
therefore follows from its index, and the oldest retained index is the same on every member.
"""

from collections.abc import Iterator
from typing import Final

from pyetcd.protocol.v2_errors import EventIndexCleared
from pyetcd.v2.store.event import Event

# The number of events that are kept. It must match etcd, because clients rely on this number.
CAPACITY: Final = 1000


class EventHistory:
    """A ring buffer of the most recent events.

    Invariants:
      1. There is one entry per index from `first_index` to `last_index`, at most CAPACITY in all.
      2. Both indexes are 0 if there are no entries.
      3. `size` is the total size of the nodes in all events.
    """

    __slots__ = ("_ring", "first_index", "last_index", "size")

    def __init__(self) -> None:
        self._ring: list[Event | None] = [None] * CAPACITY
        self.first_index = 0
        self.last_index = 0
        self.size = 0

    def append(self, event: Event | None) -> None:
        """Add the event for the next index, or None for an invisible change."""
        index = self.last_index + 1
        self.size += _size_of(event) - _size_of(self._ring[index % CAPACITY])
        self._ring[index % CAPACITY] = event
        self.last_index = index
        if index - CAPACITY >= self.first_index:
            self.first_index = index - CAPACITY + 1
        elif self.first_index == 0:
            self.first_index = 1

    def events(self, since: int) -> Iterator[Event | None]:
        """Yield the entries starting at index `since`, which must be at least `first_index`."""
        assert since >= self.first_index, f"{since} lies before {self.first_index}"
        for index in range(since, self.last_index + 1):
            yield self._ring[index % CAPACITY]

    def changes_to_free(self, size: int) -> int:
        """Return how many more changes it takes to evict at least `size` bytes of events."""
        count = 0
        while size > 0 and count < CAPACITY:
            count += 1
            size -= _size_of(self._ring[(self.last_index + count) % CAPACITY])
        return count

    def scan(self, path: str, since: int, *, recursive: bool) -> Event | None:
        """Return the first event at or after index `since` that matches `path`, or None.

        As in etcd, matching is looser here than for live events: recursive watches see hidden keys,
        and removing the directory /foo matches a watch on /foobar. Raises EventIndexCleared if
        `since` is older than the history.
        """
        if since < self.first_index:
            cause = f"the requested history has been cleared [{self.first_index}/{since}]"
            raise EventIndexCleared(cause, self.last_index)
        below = path if path == "/" else path + "/"
        for event in self.events(since):
            if event is None or event.refresh:
                continue
            if (
                event.key == path
                or (recursive and event.key.startswith(below))
                or (event.removes_directory and path.startswith(event.key))
            ):
                return event
        return None

    @classmethod
    def restore(cls, first_index: int, events: list[Event | None]) -> EventHistory:
        history = cls()
        if events:
            history.first_index = first_index
            history.last_index = first_index - 1
            for event in events:
                history.append(event)
        return history


def _size_of(event: Event | None) -> int:
    if event is None:
        return 0
    node, previous = event.node, event.prev_node
    return (0 if node is None else node.size) + (0 if previous is None else previous.size)
