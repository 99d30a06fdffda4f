"""What the stores of both APIs offer to responses that show the state of an earlier moment.

Such a response keeps old data in memory for as long as its client takes to read it, so a store can
interrupt it.
"""

from collections.abc import Callable
from typing import Final, Protocol, TypeAlias

# Fails a response. It receives one of the reasons below, which the log appends to "client, which".
Interrupt: TypeAlias = Callable[[str], None]
KEEPS_HISTORY: Final = "keeps more history in memory than --quota-backend-bytes allows"
KEEPS_REPLACED_KEYS: Final = "reads keys that a snapshot from the leader is replacing"


class PastReader(Protocol):
    """Can be interrupted until `release`, or until nobody refers to this object."""

    def release(self) -> None:
        """Tell the store that the response has ended. A second call does nothing."""


# Registers a response with a store, whose state of this moment it shows
AddReader: TypeAlias = Callable[[Interrupt], PastReader]
