"""Defines `CommandRow`, a row in the tables that declare replicated commands.

The tables are at the end of `pyetcd/v3/machine/state.py`, `pyetcd/v2/state.py` and `apply.py`.
"""

from collections.abc import Callable
from enum import Enum
from typing import Any, Final, NamedTuple


class BlockedBy(Enum):
    """The alarms that block a command. NOSPACE never blocks a command that needs no space."""

    NO_ALARM = 1
    # CORRUPT and ANY_ALARM are for v3 commands. Alarms are part of the v3 state, so every member
    # can check them while it applies a v3 command.
    CORRUPT = 2
    ANY_ALARM = 3
    # NOSPACE is for non-v3 commands, where only the proposing member checks the alarm.
    NOSPACE = 4


NO_ALARM: Final = BlockedBy.NO_ALARM
CORRUPT: Final = BlockedBy.CORRUPT
ANY_ALARM: Final = BlockedBy.ANY_ALARM
NOSPACE: Final = BlockedBy.NOSPACE


class CommandRow(NamedTuple):
    """The declaration of one command. No field has a default, so none can be forgotten."""

    # Identifies the command in the log, so it must never be changed or reused.
    number: int
    # The command's class: a NamedTuple, or a class with its own binary encoding
    kind: type[Any]
    # The `COMMAND_VERSION` in which this command was introduced
    version: int
    # The handler, called with the state, the command, the cluster time and the user ("" if
    # unknown). It returns the result, or raises its API's error before changing anything.
    apply: Callable[[Any, Any, int, str], Any]
    # Raises an error for field values that `apply` cannot handle; None if type checks suffice.
    check: Callable[[Any], object] | None
    # Returns the most bytes that the command can add; None if it never adds any. If that depends on
    # the stored data, the command should carry a limit that its handler enforces.
    space: Callable[[Any], int] | None
    blocked_by: BlockedBy
