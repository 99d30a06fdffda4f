"""Checks whether a register's history is linearizable.

A history is linearizable if each operation can be assigned an instant between its request and its
response, such that running the operations in that order gives the same responses. An operation
without a response may take effect at any time after its request, or never.

Like Porcupine, this uses the algorithm of Wing, Gong and Lowe. It tries every possible order, but
memoizes each set of completed operations and the resulting value to avoid revisiting a state.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from raft.sim.errors import Unsafe

READ: Final = 0
PUT: Final = 1
SWAP: Final = 2

NEVER: Final = 1 << 62


@dataclass(slots=True)
class Operation:
    """One operation on one register."""

    kind: int
    # When the request was sent and when its response arrived, measured on a clock that all clients
    # share. `answered` is NEVER if there was no response.
    asked: int
    answered: int = NEVER
    # The value that a READ or SWAP observed. None for a PUT, or if there was no response.
    found: int | None = None
    # The value that a PUT or SWAP writes.
    value: int = 0
    # The value that a SWAP expects to replace.
    expected: int = 0


class Undecided(Exception):
    """The search exceeded its budget without reaching a verdict."""


def is_linearizable(history: list[Operation], initial: int = 0, budget: int = 500_000) -> bool:
    """Search for an order that explains all responses. Raises Undecided after `budget` steps."""
    operations = _without_unseen(history)
    operations.sort(key=lambda operation: operation.asked)
    count = len(operations)
    answered_count = sum(operation.answered != NEVER for operation in operations)
    # A search state has four parts: the index of the first operation not yet linearized, a bit mask
    # marking which later operations have been linearized, the register's value, and the number of
    # linearized operations that had a response.
    state = (0, 0, initial, 0)
    stack = [state]
    tried = {state[:3]}
    while stack:
        first, done, value, answered = stack.pop()
        if answered == answered_count:
            return True
        budget -= 1
        if budget == 0:
            raise Undecided(f"{count} operations")
        # An operation can go next only if it began before every other remaining operation finished.
        candidates, latest = [], NEVER
        for i in range(first, count):
            operation = operations[i]
            if operation.asked > latest:
                break
            if not done >> (i - first) & 1:
                candidates.append(i)
                latest = min(latest, operation.answered)
        # Push in reverse, so that the earliest operation is tried first.
        for i in reversed(candidates):
            operation = operations[i]
            after = _result(operation, value)
            if after is None:
                continue
            following, mask = first, done | 1 << (i - first)
            while mask & 1:
                following += 1
                mask >>= 1
            key = (following, mask, after)
            if key not in tried:
                tried.add(key)
                stack.append((*key, answered + (operation.answered != NEVER)))
    return False


def require_linearizable[K](
    histories: Mapping[K, list[Operation]], on_undecided: Callable[[], None]
) -> None:
    """Raise Unsafe unless every register's history is linearizable.

    Calls `on_undecided` for each history whose search exceeds its budget.
    """
    for key, history in histories.items():
        try:
            if not is_linearizable(history):
                raise Unsafe(f"the history of register {key} is not linearizable")
        except Undecided:
            on_undecided()


def _result(operation: Operation, value: int) -> int | None:
    """Return the register's new value, or None if `operation` cannot have observed `value`."""
    if operation.found is not None and operation.found != value:
        return None
    if operation.kind == PUT:
        return operation.value
    if operation.kind == SWAP and value == operation.expected:
        return operation.value
    return value


def _without_unseen(history: list[Operation]) -> list[Operation]:
    """Drop the operations that got no response, unless they wrote a value that was observed.

    Each write has a unique value, so if nobody observed it, we can assume the write never happened.
    """
    found = {operation.found for operation in history if operation.found is not None}
    kept = [operation for operation in history if operation.answered != NEVER]
    unknown = [
        operation for operation in history if operation.answered == NEVER and operation.kind != READ
    ]
    while seen := [operation for operation in unknown if operation.value in found]:
        unknown = [operation for operation in unknown if operation.value not in found]
        kept += seen
        # A swap that took effect must have observed the value that it expected.
        found |= {operation.expected for operation in seen if operation.kind == SWAP}
    return kept
