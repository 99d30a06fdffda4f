"""Limits the memory that clients keep in use while they read a past state of the store.

A large response refers to the nodes of the moment at which it began, for as long as its client
takes. The store does not know which of the nodes that it has replaced or removed since are among
them, so it assumes that all are, up to the size of the nodes that the response can show.
"""

import math
import sys
from typing import NamedTuple

from pyetcd.server.readers import KEEPS_HISTORY, Interrupt


class _Entry(NamedTuple):
    # `Readers.displaced_size` when the reader began, and the size of its nodes
    displaced_size: int
    size: int
    interrupt: Interrupt


class Readers:
    """The clients that read a past state of one store."""

    def __init__(self) -> None:
        # How much memory they may keep in use together
        self.limit = sys.maxsize
        # The size of everything that was replaced, removed, or copied for a loan; it only grows.
        self.displaced_size = 0
        # By the ID of the reader, the oldest first
        self._entries: dict[int, _Entry] = {}
        self._size = 0

    def add(self, size: int, interrupt: Interrupt) -> "ListingPin":
        """Count a client that begins to read nodes of this size."""
        self.enforce_limit()
        reader = ListingPin(self)
        self._entries[id(reader)] = _Entry(self.displaced_size, size, interrupt)
        self._size += size
        return reader

    def remove(self, reader_id: int) -> None:
        """Stop counting a reader, if it still counts."""
        if (entry := self._entries.pop(reader_id, None)) is not None:
            self._size -= entry.size

    def enforce_limit(self) -> None:
        """Interrupt the oldest readers until the others are within the limit."""
        while self._size > self.limit:
            reader_id, oldest = next(iter(self._entries.items()))
            if self.displaced_size - oldest.displaced_size <= self.limit:
                return
            self.remove(reader_id)
            oldest.interrupt(KEEPS_HISTORY, math.inf)


class ListingPin:
    """Counts until `release`, or until nobody refers to this object."""

    def __init__(self, readers: Readers) -> None:
        self._readers = readers

    def release(self) -> None:
        """Stop counting. A second call does nothing."""
        self._readers.remove(id(self))

    def __del__(self) -> None:
        self.release()
