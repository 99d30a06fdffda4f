"""Lets the v2 and v3 stores interrupt responses that stream a point-in-time view.

A streaming response pins old data in memory until its client has read it, which can delay writes.
Stalled clients are interrupted first, as soon as they delay a write. The member's own backup comes
next, and clients that are making progress come last.
"""

from collections.abc import Callable
from typing import Final, Protocol, TypeAlias

# How long a backup and an active client, respectively, may delay writes
BACKUP_SECONDS: Final = 3.0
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


class PastReader(Protocol):
    """A registered reader, which can be interrupted until it is released or garbage-collected."""

    def release(self) -> None:
        """Tell the store that the response is finished. Further calls have no effect."""


# A function that registers a response as a reader of the store's current state
AddReader: TypeAlias = Callable[[Interrupt], PastReader]
