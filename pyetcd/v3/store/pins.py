"""Retains the versions that readers need, while compaction frees all others.

A reader that walks the history pins all of it from one revision onward, which stops the store from
discarding. A response instead pins a range at one revision, and a snapshot download also pins the
earlier history. When the store discards a version in such a range, that version is kept and charged
to exactly one pin that needs it. When that pin is released, its versions are transferred to other
pins or freed.
"""

import math
from bisect import bisect_left, bisect_right
from heapq import heappop, heappush
from itertools import count
from operator import attrgetter, itemgetter

from pyetcd.server.memory.readers import KEEPS_HISTORY, KEEPS_REPLACED_KEYS, Pin
from pyetcd.v3.store.kept import Kept, Replaced
from pyetcd.v3.store.keys import PAGE_KEYS, is_between
from pyetcd.v3.store.version import Version


class RangePin(Pin):
    """A pin that is limited to a range at `revision`, and its changes from `since` up to then."""

    def __init__(self, pins: Pins, key: bytes, range_end: bytes, revision: int, since: int) -> None:
        super().__init__(pins.remove, min(since, revision))
        self.key = key
        self.range_end = range_end or key + b"\0"
        self.revision = revision
        self.since = since
        self.kept = pins.kept
        # The kept versions charged to this pin, as a heap ordered by key
        self.versions: list[Replaced] = []
        self._orphans = pins.orphans

    def needs(self, replaced: Replaced) -> bool:
        key, end, _, version = replaced
        written = version.mod_revision
        is_covered = written <= self.revision and (self.position < end or self.since <= written)
        return is_covered and is_between(key, self.key, self.range_end)

    def begin_at(self, key: bytes) -> None:
        """Stop retaining versions of the keys before `key`."""
        self.key = key
        while self.versions and self.versions[0][0] < key:
            self._orphans.append(heappop(self.versions))
            self.size -= self._orphans[-1][-1].size


class Pins:
    """All pins on a store.

    Invariants:
      1. Each kept version is either charged to exactly one pin in `ranges`, or is in `orphans`.
    """

    def __init__(self) -> None:
        self.kept = Kept()
        self.ranges: dict[RangePin, None] = {}
        # The pins on the whole history, by the oldest revision that they need
        self._history: dict[int, dict[Pin, None]] = {}
        # Versions of released pins, which `collect` has yet to transfer or free
        self.orphans: list[Replaced] = []
        self._serials = count()

    def __len__(self) -> int:
        return len(self.ranges) + sum(map(len, self._history.values()))

    def pin_range(self, key: bytes, range_end: bytes, revision: int, since: int) -> RangePin:
        pin = RangePin(self, key, range_end, revision, since)
        self.ranges[pin] = None
        return pin

    def pin_history(self, first: int) -> Pin:
        pin = Pin(self.remove, first)
        self._history.setdefault(first, {})[pin] = None
        return pin

    def remove(self, pin: Pin) -> None:
        if isinstance(pin, RangePin) and pin in self.ranges:
            del self.ranges[pin]
            self.orphans += pin.versions
            pin.versions = []
        else:
            del self._history[pin.position][pin]
            if not self._history[pin.position]:
                del self._history[pin.position]

    def oldest_needed(self, compact_revision: int) -> int:
        """Return the oldest revision whose changes a current or future reader can need."""
        return min([compact_revision, *self._history])

    def collect(self, discarded: list[tuple[Version, int]], limit: int) -> None:
        """Keep the discarded versions that are pinned, and transfer or free `limit` orphans.

        `discarded` pairs each version with the revision that replaced it. A tombstone is paired
        with its own revision instead, because no read returns a tombstone.
        """
        numbered = [(version.key, end, next(self._serials), version) for version, end in discarded]
        for replaced in self._charge(numbered):
            self.kept.add(replaced)
        orphans = [self.orphans.pop() for _ in range(min(limit, len(self.orphans)))]
        adopted = set(map(id, self._charge(orphans)))
        for replaced in orphans:
            if id(replaced) not in adopted:
                self.kept.remove(replaced)

    def _charge(self, versions: list[Replaced]) -> list[Replaced]:
        """Charge each version to the oldest pin that needs it, and return the charged versions.

        Makes one sweep in revision order instead of testing every pin against every version.
        """
        if not versions:
            return []
        later = sorted(versions, key=_written_at)
        # The versions written at or before the current pin's revision, sorted by key
        written: list[Replaced] = []
        charged: list[Replaced] = []
        for pin in sorted(self.ranges, key=attrgetter("position", "since")):
            if reached := bisect_right(later, pin.revision, key=_written_at):
                written = sorted(written + later[:reached])
                del later[:reached]
            if not written:
                continue
            start, end = bisect_left(written, (pin.key,)), len(written)
            if pin.range_end != b"\0":
                end = bisect_left(written, (pin.range_end,))
            for replaced in filter(pin.needs, written[start:end]):
                heappush(pin.versions, replaced)
                pin.size += replaced[-1].size
                charged.append(replaced)
            # Pins are visited oldest first, so a version in this range that is too old for this pin
            # is also too old for the remaining ones.
            del written[start:end]
        return charged

    def interrupt_oldest(self, compact_revision: int, seconds: float) -> None:
        """Interrupt the readers that stop the store from discarding; see `Interrupt`."""
        if (oldest := self.oldest_needed(compact_revision)) < compact_revision:
            for pin in list(self._history[oldest]):
                pin.interrupt(KEEPS_HISTORY, seconds)

    def interrupt_largest(self, allowed: int, seconds: float) -> None:
        """Interrupt the pins on ranges if together they retain more than `allowed` bytes.

        The largest pins, enough to cover the excess, are told that writes have been delayed for
        `seconds`; see `Interrupt`. Smaller pins that retain versions are passed a delay of zero.
        """
        owners = sorted(filter(_size_of, self.ranges), key=_size_of, reverse=True)
        excess = sum(map(_size_of, owners)) - allowed
        if not owners or excess <= 0:
            return
        # Also interrupt the pins that share the largest pin's versions. Otherwise, they would
        # inherit those versions, and no memory would be freed.
        versions = owners[0].versions
        sample = sorted(versions[:: 1 + len(versions) // PAGE_KEYS], key=itemgetter(1))
        asked = {pin: seconds for pin in self.ranges if pin.needs(sample[len(sample) // 2])}
        for pin in owners:
            asked.setdefault(pin, seconds if excess > 0 else 0.0)
            excess -= pin.size
        for pin, delay in asked.items():
            pin.interrupt(KEEPS_HISTORY, delay)

    def interrupt_all(self) -> None:
        """Interrupt the readers of the history, because a snapshot is replacing the keys."""
        for pin in [pin for pins in self._history.values() for pin in pins]:
            pin.interrupt(KEEPS_REPLACED_KEYS, math.inf)

    def retire(self) -> None:
        """Turn the pins on ranges into pins on the history, because the store has new keys.

        The old keys no longer count towards any budget, so nothing else would ever force a slow
        client to release them.
        """
        for pin in self.ranges:
            self._history.setdefault(pin.position, {})[pin] = None
        self.kept, self.ranges, self.orphans = Kept(), {}, []

    def check(self) -> None:
        charged = sum(replaced[-1].size for pin in self.ranges for replaced in pin.versions)
        orphaned = sum(replaced[-1].size for replaced in self.orphans)
        assert charged == sum(map(_size_of, self.ranges)), "the size of a pin is wrong"
        assert self.kept.size == charged + orphaned, "the kept size is wrong"


_size_of = attrgetter("size")


def _written_at(replaced: Replaced) -> int:
    return replaced[-1].mod_revision
