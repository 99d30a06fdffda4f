"""Limits the memory that clients retain while they read a past state of the store.

Until the client has read a large response, the nodes in it stay in memory, even if the store
replaces or removes them. The store does not track which nodes a response holds. Instead, it assumes
that a response retains every node replaced or removed since the response began, up to the total
size of the nodes being read.
"""

import math
import sys
from typing import NamedTuple

from pyetcd.server.readers import KEEPS_HISTORY, Interrupt


class _Entry(NamedTuple):
    # The value of `Readers.displaced_size` when the reader was registered
    displaced_size: int
    size: int
    interrupt: Interrupt


class Readers:
    """Tracks the clients that are reading a past state of one store."""

    def __init__(self) -> None:
        # The maximum memory that all readers together may retain
        self.limit = sys.maxsize
        # The cumulative size of everything that was replaced, removed, or copied for `Tree.lend`
        self.displaced_size = 0
        # The registered readers, keyed by `id(reader)`, oldest first
        self._entries: dict[int, _Entry] = {}
        self._size = 0

    def add(self, size: int, interrupt: Interrupt) -> "ListingPin":
        """Register a client that is about to read nodes totaling `size` bytes."""
        self.enforce_limit()
        reader = ListingPin(self)
        self._entries[id(reader)] = _Entry(self.displaced_size, size, interrupt)
        self._size += size
        return reader

    def remove(self, reader_id: int) -> None:
        if (entry := self._entries.pop(reader_id, None)) is not None:
            self._size -= entry.size

    def enforce_limit(self) -> None:
        """Interrupt the oldest readers until the remaining ones are within the limit."""
        while self._size > self.limit:
            reader_id, oldest = next(iter(self._entries.items()))
            if self.displaced_size - oldest.displaced_size <= self.limit:
                return
            self.remove(reader_id)
            oldest.interrupt(KEEPS_HISTORY, math.inf)


class ListingPin:
    """Keeps a reader registered until this object is released or garbage-collected."""

    def __init__(self, readers: Readers) -> None:
        self._readers = readers

    def release(self) -> None:
        self._readers.remove(id(self))

    def __del__(self) -> None:
        self.release()
