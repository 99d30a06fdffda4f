"""A copy of a key range that a watch keeps up to date, like the cache of an API server."""

import zlib
from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from pyetcd.protocol.messages.kv import Event, EventType, KeyValue


class Version(NamedTuple):
    """A state of a key. A deletion has no checksum."""

    key: bytes
    revision: int
    checksum: int | None

    @classmethod
    def of(cls, kv: KeyValue) -> "Version":
        return cls(kv.key, kv.mod_revision, zlib.crc32(kv.value))


class Cache:
    """Applies events only on request, so that it can be compared with a list at any revision.

    Its methods raise AssertionError if an event is missing, repeated or wrong.
    """

    def __init__(self, listed: Iterable[Version], revision: int) -> None:
        self.received_revision = revision
        self._versions = {kv.key: kv for kv in listed}
        self._pending: deque[tuple[Version, Version | None]] = deque()
        self._applied: set[Version] = set()

    def receive(self, events: Iterable[Event]) -> None:
        """Queue the events of one response from a watch with `prev_kv`."""
        known = self.received_revision
        for event in events:
            assert event.kv is not None
            new = Version.of(event.kv)
            if event.type == EventType.DELETE:
                new = new._replace(checksum=None)
            assert known < new.revision >= self.received_revision, f"{new} is out of order"
            self._pending.append((new, Version.of(event.prev_kv) if event.prev_kv else None))
            self.received_revision = new.revision

    def advance(self, revision: int) -> set[Version]:
        """Apply the events up to a revision, and return them."""
        applied = set()
        while self._pending and self._pending[0][0].revision <= revision:
            new, previous = self._pending.popleft()
            cached = self._versions.pop(new.key, None)
            assert cached == previous, f"{new} replaces {previous}, but the watch had {cached}"
            if new.checksum is not None:
                self._versions[new.key] = new
            applied.add(new)
        return applied

    def verify(self, revision: int, listed: set[Version], acknowledged: set[Version]) -> None:
        """Compare with a list at a revision, and with the writes since the previous call."""
        # A response can arrive after the comparison that already included its write.
        earlier, self._applied = self._applied, self.advance(revision)
        lost = acknowledged - earlier - self._applied
        assert not lost, f"the watch lacks {len(lost)} acknowledged writes, such as {min(lost)}"
        wrong = listed ^ set(self._versions.values())
        assert not wrong, f"list and watch differ at revision {revision}, for example {min(wrong)}"
