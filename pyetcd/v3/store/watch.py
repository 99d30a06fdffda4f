"""Watchers, and the changes that they receive."""

from collections.abc import Callable, Iterator
from typing import TypeAlias

from pyetcd.protocol.messages.kv import Event, EventType
from pyetcd.protocol.messages.rpc import WatchResponse
from pyetcd.v3.store.keys import PAGE_KEYS, Keys, is_between
from pyetcd.v3.store.version import Version


def _always() -> bool:
    return True


def _do_nothing(*_: object) -> None: ...


def _raise(error: Exception) -> None:
    raise error


class KeyChange:
    """A change to one key. Its encoded form is cached and shared by all watchers."""

    __slots__ = ("_encoded", "_encoded_with_prev_kv", "kv", "prev_kv")

    def __init__(self, kv: Version, prev_kv: Version | None) -> None:
        self.kv = kv
        # The previous version, or None if the key did not exist or that version is no longer known
        self.prev_kv = prev_kv
        self._encoded = b""
        self._encoded_with_prev_kv = b""

    @property
    def is_deletion(self) -> bool:
        return self.kv.is_deletion

    @property
    def size(self) -> int:
        """The total size of the keys and values in the event, including `prev_kv`."""
        size = len(self.kv.key) + len(self.kv.value)
        if self.prev_kv is not None:
            size += len(self.prev_kv.key) + len(self.prev_kv.value)
        return size

    def event(self, *, with_prev_kv: bool) -> Event:
        """Return this change as an event, including `prev_kv` only if `with_prev_kv` is true."""
        kind = EventType.DELETE if self.is_deletion else EventType.PUT
        return Event(kind, self.kv, self.prev_kv if with_prev_kv else None)

    def encode(self, *, with_prev_kv: bool) -> bytes:
        """Return an encoded `WatchResponse` that contains only this event.

        Protobuf merges concatenated messages, so a response with several events can be built by
        appending their encodings to an encoded response that has no events.
        """
        if with_prev_kv and self.prev_kv is not None:
            if not self._encoded_with_prev_kv:
                response = WatchResponse(events=[self.event(with_prev_kv=True)])
                self._encoded_with_prev_kv = response.encode()
            return self._encoded_with_prev_kv
        if not self._encoded:
            self._encoded = WatchResponse(events=[self.event(with_prev_kv=False)]).encode()
        return self._encoded


class CollectedChanges:
    """Changes of one revision, which take two references each however many there are."""

    def __init__(self, revision: int) -> None:
        self.revision = revision
        # The new version of each key, or only its name if it was deleted
        self._changed: list[Version | bytes] = []
        self._previous: list[Version | None] = []

    def __len__(self) -> int:
        return len(self._changed)

    def __iter__(self) -> Iterator[KeyChange]:
        return map(self._expand, self._changed, self._previous, strict=True)

    def _expand(self, changed: Version | bytes, previous: Version | None) -> KeyChange:
        if isinstance(changed, bytes):
            return KeyChange(Version(changed, 0, self.revision), previous)
        return KeyChange(changed, previous)

    def add(self, change: KeyChange) -> None:
        assert change.kv.mod_revision == self.revision, "a change of another revision"
        self._changed.append(change.kv.key if change.is_deletion else change.kv)
        self._previous.append(change.prev_kv)

    def part(self, start: int, end: int) -> CollectedChanges:
        part = CollectedChanges(self.revision)
        part._changed, part._previous = self._changed[start:end], self._previous[start:end]
        return part


# What a watcher is notified of. Collected changes exceed one page, and are all of a wanted kind.
KeyChanges: TypeAlias = list[KeyChange] | CollectedChanges


class RangeWatcher:
    """A watch on a single key or a range of keys."""

    __slots__ = (
        "examined",
        "has_begun",
        "is_ready",
        "key",
        "next_revision",
        "on_changes",
        "on_error",
        "on_outdated",
        "proven",
        "range_end",
        "received",
        "wants_deletions",
        "wants_prev_kv",
        "wants_puts",
        "without_prev_kv_at",
    )

    def __init__(
        self,
        key: bytes,
        range_end: bytes,
        start_revision: int,
        on_changes: Callable[[int, KeyChanges], None],
        on_outdated: Callable[[], None],
        is_ready: Callable[[], bool] = _always,
        on_error: Callable[[Exception], None] = _raise,
    ) -> None:
        self.key = key
        self.range_end = range_end
        # What the owner needs, and must therefore not miss. It may be notified of more.
        self.wants_puts = True
        self.wants_deletions = True
        self.wants_prev_kv = False
        # The next revision to deliver. The watcher has received all earlier changes.
        self.next_revision = start_revision
        # Whether `Store.watch` has started to read changes for this watcher
        self.has_begun = False
        # The revision whose events get no previous values, or 0
        self.without_prev_kv_at = 0
        # How many changes in `next_revision` the store has examined so far, and those that matched.
        # The matches are delivered together once the whole revision has been examined.
        self.examined = 0
        self.received: CollectedChanges | None = None
        # While `skip_compacted` is partway through the range: the last key that it examined, and
        # the revision up to which `received` has all events of the keys so far
        self.proven: tuple[bytes, int] | None = None
        # Called with a revision and all undelivered matching changes up to that revision. The list
        # of changes is shared with other watchers.
        self.on_changes = on_changes
        # Called when a snapshot has replaced the store, or when the watcher cannot be notified of a
        # change immediately. The watcher is already unregistered and needs another `Store.watch`.
        self.on_outdated = on_outdated
        # Returns whether the watcher can accept a new change now
        self.is_ready = is_ready
        # Called with any exception that the other callbacks raise during a write, so that a bug in
        # event delivery cannot stop the member. The watcher has been unregistered by then.
        self.on_error = on_error

    def forget_callbacks(self) -> None:
        """Clear the callbacks, which may form a reference cycle with the watcher's owner."""
        self.on_changes = self.on_outdated = self.on_error = _do_nothing
        self.is_ready = _always

    def collect(self, changes: list[KeyChange]) -> None:
        """Hold back those of a revision's changes that the owner wants."""
        for change in changes:
            if self.wants_deletions if change.is_deletion else self.wants_puts:
                if self.received is None:
                    self.received = CollectedChanges(change.kv.mod_revision)
                self.received.add(change)

    def deliver_collected(self) -> None:
        """Deliver any changes that were held back, once `next_revision` is past them."""
        changes, self.received = self.received, None
        if changes is not None:
            revision = self.next_revision - 1
            self.on_changes(revision, changes if len(changes) > PAGE_KEYS else [*changes])

    def matches(self, key: bytes) -> bool:
        if not self.range_end:
            return key == self.key
        return is_between(key, self.key, self.range_end)

    def select(self, versions: list[Version]) -> list[Version]:
        """Return the versions of the watched keys."""
        return [version for version in versions if self.matches(version.key)]

    def is_quiet(self, keys: Keys, limit: int) -> bool:
        """Return whether there are at most `limit` watched keys, and none has a change to deliver.

        No change since `next_revision` may have been discarded.
        """
        names = [self.key]
        if self.range_end:
            names = keys.first_names(self.key, self.range_end, limit + 1)
        return len(names) <= limit and not keys.changed_since(names, self.next_revision)
