"""The columns that declare a replicated command, and the values that they can have.

The tables are at the end of `pyetcd/v3/machine/state.py`, `pyetcd/v2/state.py` and `apply.py`.
"""

from collections.abc import Callable
from enum import Enum
from typing import Any, Final, NamedTuple


class BlockedBy(Enum):
    """The alarms that reject a command. NOSPACE lets it pass whenever its `space` is 0."""

    NO_ALARM = 1
    # For the v3 API, whose state includes the alarms. All members check them when they apply it.
    CORRUPT = 2
    ANY_ALARM = 3
    # For other commands. Only the member that proposes it checks the alarm.
    NOSPACE = 4


NO_ALARM: Final = BlockedBy.NO_ALARM
CORRUPT: Final = BlockedBy.CORRUPT
ANY_ALARM: Final = BlockedBy.ANY_ALARM
NOSPACE: Final = BlockedBy.NOSPACE


class CommandRow(NamedTuple):
    """Everything about one command. No column has a default, so none can be forgotten."""

    # Part of the log's format: it never changes, and no other command ever gets it.
    number: int
    # A NamedTuple, or a class with a binary form
    kind: type[Any]
    # The command version that introduced it
    version: int
    # Receives the state, the command, the cluster time and the user ("" if unknown). Returns the
    # result, or raises the error of its API before it changes anything.
    apply: Callable[[Any, Any, int, str], Any]
    # Raises an error for fields that `apply` cannot handle; None if their types are enough.
    check: Callable[[Any], object] | None
    # Returns about how many bytes it can add to the state; None if it never adds any.
    space: Callable[[Any], int] | None
    blocked_by: BlockedBy
