"""Limits the memory that clients retain while they read a past state of the store.

Until the client has read a large response, the nodes in it stay in memory, even if the store
replaces or removes them. The store does not track which nodes a response holds. Instead, it assumes
that a response retains every node replaced or removed since the response began, up to the total
size of the nodes being read.
"""

import math
import sys

from pyetcd.server.memory.readers import KEEPS_HISTORY, Pin


class Pins:
    """The pins on one store. A pin's position is the value of `displaced_size` at its creation."""

    def __init__(self) -> None:
        # The maximum memory that all pins together may retain
        self.limit = sys.maxsize
        # The cumulative size of everything that was replaced, removed, or copied for `Tree.lend`
        self.displaced_size = 0
        # Oldest first
        self.active: dict[Pin, None] = {}
        self._size = 0

    def add(self, size: int) -> Pin:
        """Return a pin for a client that is about to read nodes totaling `size` bytes."""
        self.enforce_limit()
        pin = Pin(self._remove, self.displaced_size, size)
        self.active[pin] = None
        self._size += size
        return pin

    def _remove(self, pin: Pin) -> None:
        del self.active[pin]
        self._size -= pin.size

    def enforce_limit(self) -> None:
        """Interrupt the oldest readers until the remaining ones are within the limit."""
        while self._size > self.limit:
            oldest = next(iter(self.active))
            if self.displaced_size - oldest.position <= self.limit:
                return
            oldest.interrupt(KEEPS_HISTORY, math.inf)
            oldest.release()
