"""Defines `Pin`, with which a reader keeps old data of the v2 or v3 store in memory.

Pinned data counts towards the history budget, and can therefore delay writes. The store then
interrupts the readers: stalled clients give up as soon as they delay a write, the member's own
backup comes next, and clients that are making progress come last.
"""

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Final, TypeAlias

# How long a backup may delay writes. It is shorter than the request timeout, so that even a hung
# storage fails no write, and the schedule simply tries again.
BACKUP_SECONDS: Final = 3.0
# How long an active client may delay writes: enough to read a full small container's data at a few
# megabytes per second
PACING_SECONDS: Final = 30.0

# A callback that asks a reader to stop. Its arguments are one of the reasons below, worded to
# follow "client X, which" in the log, and the number of seconds that writes have been delayed
# (infinity if the reader must stop immediately).
Interrupt: TypeAlias = Callable[[str, float], None]
KEEPS_HISTORY: Final = "keeps more history in memory than its budget allows"
KEEPS_REPLACED_KEYS: Final = "reads keys that a snapshot from the leader is replacing"


def must_give_way(seconds: float, *, is_stalled: bool) -> bool:
    """Return whether to abort a response that has delayed writes for `seconds`."""
    return is_stalled or seconds >= PACING_SECONDS


def with_cleanup[T](steps: Iterator[T], clean_up: Callable[[], object]) -> Iterator[T]:
    """Yield from `steps`, and call `clean_up` when they finish, fail or are abandoned.

    A compiled generator skips its `finally` block if it is abandoned, so compiled modules use this
    function instead. This module must therefore stay uncompiled.
    """
    try:
        yield from steps
    finally:
        clean_up()


def _ignore(reason: str, seconds: float) -> None:
    pass


class Pin:
    """Retains a past state of a store. Its owner must call `release` on every exit path."""

    def __init__(self, unregister: Callable[[Pin], None], position: int, size: int = 0) -> None:
        self._unregister = unregister
        # The oldest state that the reader needs, on a scale that the store chooses
        self.position = position
        # The bytes that are charged to this pin
        self.size = size
        # Called under memory pressure. The callback decides whether to give up.
        self.interrupt: Interrupt = _ignore
        self._is_released = False

    def release(self) -> None:
        """Let the store free the data. Further calls have no effect."""
        if not self._is_released:
            self._is_released, self.interrupt = True, _ignore
            self._unregister(self)

    def release_under_pressure(self) -> Pin:
        """Make the pin yield to the first interruption, for a reader that can do without it."""
        self.interrupt = lambda _reason, _seconds: self.release()
        return self

    def release_after(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        """Return an iterator over `chunks` that releases the pin when it is exhausted or closed.

        Raft abandons a snapshot by dropping its iterator, which cleans up only if it has started.
        """
        started = with_cleanup(chain([b""], chunks), self.release)
        next(started)
        return started
