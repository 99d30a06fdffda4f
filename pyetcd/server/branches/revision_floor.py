"""Chooses the revision and the v2 index at which a restored or forced cluster continues.

Clients may have seen revisions that the recovery has lost, and a revision must never get a second
meaning. The new branch therefore begins one step above all evidence of earlier branches.

A branch that left no evidence can only be exceeded with the clock's floor, which rises faster than
a cluster can write. But the floor is in the trillions, which breaks clients with 32-bit revisions
and cannot be undone, so it applies only on request, or if an earlier branch has used it. As long as
every branch starts at the floor, no revision is ever ahead of it. A margin above the floor would
break that rule for the next branch, so the default step is added only if the clock is wrong.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

# The default step above the evidence, for writes that left none. It covers 1500 revisions a second
# for a week.
SKIPPED_REVISIONS: Final = 1_000_000_000
# A higher rate would soon exceed the 14 digits that Lua clients print exactly.
REVISIONS_PER_SECOND: Final = 100_000
# The floor counts from 2025-01-01 (UTC). Members of all releases must agree on this and the rate.
_EPOCH_NANOSECONDS: Final = 1_735_689_600 * 1_000_000_000
# A clock that gives a higher floor, which is reached in 2053, is ignored to stay within 14 digits.
MAX_FLOOR: Final = 9 * 10**13
# Revisions this high show that a branch has started at the floor, since steps never add up to it.
JUMPED: Final = 10**12
# The limit on evidence and steps, which leaves their sum room to grow within 64 bits
MAX_KNOWN: Final = 2**61


class Revisions(NamedTuple):
    """A number for each API, in the order of `Applier.states`."""

    v2_index: int = 0
    revision: int = 0

    def merge(self, other: Revisions) -> Revisions:
        return Revisions(max(self.v2_index, other.v2_index), max(self.revision, other.revision))


class Bump(NamedTuple):
    """How far a new branch must raise its revisions."""

    # The highest v2 index and revision of which there is evidence
    known_index: int = 0
    known_revision: int = 0
    # The step that the operator has chosen, or 0 for the default
    step: int = 0
    # Whether the operator has asked for the clock's floor
    asks_for_floor: bool = False

    @property
    def known(self) -> Revisions:
        return Revisions(self.known_index, self.known_revision)

    @property
    def needs_floor(self) -> bool:
        return self.asks_for_floor or max(self.known) >= JUMPED

    def above(self, evidence: Revisions) -> Bump:
        """Return a bump that also exceeds `evidence`."""
        index, revision = (min(number, MAX_KNOWN) for number in self.known.merge(evidence))
        return Bump(index, revision, self.step, self.asks_for_floor)

    def merge(self, other: Bump) -> Bump:
        """Return a bump that satisfies both."""
        step, asks = max(self.step, other.step), self.asks_for_floor or other.asks_for_floor
        return Bump(self.known_index, self.known_revision, step, asks).above(other.known)

    def uses(self, floor: int) -> bool:
        """Return whether the branch starts at `floor`, which must be above the evidence."""
        return self.needs_floor and floor > max(self.known)

    def apply(self, floor: int, least: Revisions) -> Revisions:
        """Return the first revisions of the branch.

        `least` is where the data stands. It may include a margin that no client has seen, so the
        floor can be lower.
        """
        index, revision = self.known
        if self.uses(floor):
            return Revisions(max(floor, index + self.step), max(floor, revision + self.step))
        step = self.step or SKIPPED_REVISIONS
        return Revisions(index + step, revision + step).merge(least)

    @staticmethod
    def decode(value: object) -> Bump:
        """Parse a bump from decoded msgpack or JSON. Raises ValueError if it is malformed."""
        match value:
            case [int(index), int(revision), int(step), bool(asks_for_floor)] if all(
                0 <= number <= MAX_KNOWN for number in (index, revision, step)
            ):
                return Bump(index, revision, step, asks_for_floor)
            case _:
                raise ValueError(f"invalid revision bump {value!r:.80}")


def floor_at(unix_nanoseconds: int, limit: int = MAX_FLOOR) -> int:
    """Return the floor for a wall clock reading, or 0 if the reading cannot be right."""
    floor = (unix_nanoseconds - _EPOCH_NANOSECONDS) // (1_000_000_000 // REVISIONS_PER_SECOND)
    return floor if 0 < floor <= limit else 0


def agreed_floor(clocks: Iterable[int]) -> int:
    """Return the floor for the members' clock readings, or 0 if none of them can be right.

    The median outvotes one wrong clock among three. Of two clocks, the earlier one decides, because
    a floor that is too high can never be corrected.
    """
    floors = sorted(filter(None, map(floor_at, clocks))) or [0]
    return floors[(len(floors) - 1) // 2]


def exceeds_32_bits(before: int, after: int) -> bool:
    """Return whether a revision passes the limit of clients that keep it in a signed 32-bit int."""
    return before < 2**31 <= after
