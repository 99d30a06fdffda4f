"""The interface between both APIs' stores and responses that stream a point-in-time view.

Such a response pins old data in memory until its client has read it, so a store can interrupt it.
The most expendable readers are interrupted first: stalled clients as soon as they delay a write,
then the member's own backup, and only then clients that are making progress.
"""

from collections.abc import Callable
from typing import Final, Protocol, TypeAlias

# How long a backup and an active client, respectively, may delay writes
BACKUP_SECONDS: Final = 3.0
PACING_SECONDS: Final = 30.0

# Asks a reader to stop. The arguments are one of the reasons below, logged as "client, which ...",
# and the seconds for which writes have been delayed (infinity if the reader must stop).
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


# Registers a response as a reader of a store's current state
AddReader: TypeAlias = Callable[[Interrupt], PastReader]
