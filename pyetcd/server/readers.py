"""What the stores of both APIs offer to responses that show the state of an earlier moment.

Such a response keeps old data in memory for as long as its client takes to read it, so a store can
interrupt it. The cheapest readers give way first: stalled clients as soon as a write waits for
them, then the member's own backup, and only then clients that make progress.
"""

from collections.abc import Callable
from typing import Final, Protocol, TypeAlias

# For how long a backup, and a client that makes progress, may slow writes down
BACKUP_SECONDS: Final = 3.0
PACING_SECONDS: Final = 30.0

# Asks a reader to end. It receives one of the reasons below, which the log appends to "client,
# which", and for how many seconds writes have been slowed down. That is infinite if it must end.
Interrupt: TypeAlias = Callable[[str, float], None]
KEEPS_HISTORY: Final = "keeps more history in memory than its budget allows"
KEEPS_REPLACED_KEYS: Final = "reads keys that a snapshot from the leader is replacing"


def must_give_way(seconds: float, *, is_stalled: bool) -> bool:
    """Return whether a client loses its response after slowing writes down for this long."""
    return is_stalled or seconds >= PACING_SECONDS


class PastReader(Protocol):
    """Can be interrupted until `release`, or until nobody refers to this object."""

    def release(self) -> None:
        """Tell the store that the response has ended. A second call does nothing."""


# Registers a response with a store, whose state of this moment it shows
AddReader: TypeAlias = Callable[[Interrupt], PastReader]
