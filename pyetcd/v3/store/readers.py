"""Tracks active readers, so that the store does not discard old versions that they still need.

Do not compile this module. It relies on `__del__` to release a reader whose iterator is dropped,
because a compiled generator does not run its `finally` block in that case.
"""

import math

from pyetcd.server.readers import KEEPS_HISTORY, KEEPS_REPLACED_KEYS, Interrupt


class Readers:
    def __init__(self) -> None:
        self.count = 0
        # The number of readers, keyed by the oldest revision that they need
        self._counts: dict[int, int] = {}
        # Maps `id(reader)` to (oldest needed revision, callback) for each interruptible reader
        self.interruptible: dict[int, tuple[int, Interrupt]] = {}

    def oldest_needed(self, compact_revision: int) -> int:
        """Return the oldest revision that a current or future reader can need."""
        return min([compact_revision, *self._counts])

    def interrupt_oldest(self, compact_revision: int, seconds: float) -> None:
        """Interrupt the readers that retain the oldest compacted versions; see `Interrupt`."""
        oldest = self.oldest_needed(compact_revision)
        for revision, interrupt in list(self.interruptible.values()):
            if revision == oldest < compact_revision:
                interrupt(KEEPS_HISTORY, seconds)

    def interrupt_all(self) -> None:
        """Interrupt all readers, because a snapshot is replacing the keys."""
        for _, interrupt in list(self.interruptible.values()):
            interrupt(KEEPS_REPLACED_KEYS, math.inf)

    def add(self, revision: int, change: int) -> None:
        """Add `change` to the number of readers whose oldest needed revision is `revision`."""
        self.count += change
        if count := self._counts.pop(revision, 0) + change:
            self._counts[revision] = count


class RevisionPin:
    """Retains old versions until the pin is released or garbage-collected.

    Revisions that were compacted before the pin was created are not retained. If they were, a
    series of overlapping readers could prevent compaction from ever freeing memory.
    """

    def __init__(self, readers: Readers, oldest_revision: int) -> None:
        self._readers: Readers | None = readers
        self._revision = oldest_revision
        readers.add(oldest_revision, 1)

    def on_interrupt(self, callback: Interrupt) -> None:
        """Register a callback for memory pressure. The callback decides whether to `release`."""
        if self._readers is not None:
            self._readers.interruptible[id(self)] = self._revision, callback

    def release(self) -> None:
        """Let the store discard old versions again. A second call does nothing."""
        if self._readers is not None:
            self._readers.add(self._revision, -1)
            self._readers.interruptible.pop(id(self), None)
            self._readers = None

    def __del__(self) -> None:
        self.release()
