"""Measures how long a restart would take to apply the commands after the last snapshot."""

from collections.abc import Callable, Iterator
from typing import Final

# A replay may take this long, plus a multiple of the application's time for a snapshot. That
# multiple limits the share of a busy server's time that goes to snapshots.
_FREE_NANOSECONDS: Final = 2_000_000_000
_SNAPSHOT_MULTIPLE: Final = 3


class ReplayTime:
    """The application's time for commands, compared with its time for a snapshot."""

    def __init__(self, clock: Callable[[], int]) -> None:
        """`clock` returns nanoseconds. An event loop's clock may stand still during a callback."""
        self.clock = clock
        # The time spent on all commands so far, and on those that the last snapshot covers
        self.applied_nanoseconds = 0
        self._covered_nanoseconds = 0
        # The time spent on capturing or restoring the last snapshot
        self._snapshot_nanoseconds = 0

    @property
    def is_long(self) -> bool:
        """Whether the replay would take long enough to justify a snapshot of any size."""
        allowed = _FREE_NANOSECONDS + _SNAPSHOT_MULTIPLE * self._snapshot_nanoseconds
        return self.applied_nanoseconds - self._covered_nanoseconds >= allowed

    def on_restored(self, began_at: int) -> None:
        self._covered_nanoseconds = self.applied_nanoseconds
        self._snapshot_nanoseconds = self.clock() - began_at

    def on_captured(self, began_at: int, chunks: Iterator[bytes]) -> Iterator[bytes]:
        """Return the same chunks. The commands so far count as covered once all have been read."""
        return self._read(chunks, self.clock() - began_at, self.applied_nanoseconds)

    def _read(self, chunks: Iterator[bytes], spent: int, covered: int) -> Iterator[bytes]:
        began_at = self.clock()
        for chunk in chunks:
            spent += self.clock() - began_at
            yield chunk
            began_at = self.clock()
        self._covered_nanoseconds = covered
        self._snapshot_nanoseconds = spent + self.clock() - began_at
