"""Retains the versions that large responses need, while compaction frees all others.

A response pins a range at one revision, and a snapshot download also pins the earlier history. When
the store discards a pinned version, that version is kept and charged to exactly one pin that needs
it. When that pin is released, its versions are transferred to other pins or freed.

Do not compile this module, for the reason given in `readers.py`.
"""

from bisect import bisect_left, bisect_right
from heapq import heappop, heappush
from itertools import count
from operator import attrgetter, itemgetter

from pyetcd.server.readers import KEEPS_HISTORY, Interrupt
from pyetcd.v3.store.kept import Kept, Replaced
from pyetcd.v3.store.keys import PAGE_KEYS, is_between
from pyetcd.v3.store.readers import Readers, RevisionPin
from pyetcd.v3.store.version import Version


class _Claim:
    """The store's record of a `Pin`. It must not reference the pin, or `__del__` won't run."""

    __slots__ = ("interrupt", "key", "range_end", "reader", "revision", "since", "size", "versions")

    def __init__(self, key: bytes, range_end: bytes, revision: int, since: int) -> None:
        self.key = key
        self.range_end = range_end
        self.revision = revision
        # The claim also retains the history from this revision up to `revision`. Only snapshot
        # downloads need history, so all other claims set `since` higher than `revision`.
        self.since = since
        self.interrupt: Interrupt | None = None
        # The kept versions charged to this claim, as a heap ordered by key, and their total size
        self.versions: list[Replaced] = []
        self.size = 0
        # The `RevisionPin` that takes over from this claim after `Pins.retire`
        self.reader: RevisionPin | None = None

    @property
    def oldest(self) -> int:
        return min(self.since, self.revision)

    def add(self, replaced: Replaced) -> None:
        heappush(self.versions, replaced)
        self.size += replaced[-1].size

    def needs(self, replaced: Replaced) -> bool:
        key, end, _, version = replaced
        written = version.mod_revision
        is_covered = written <= self.revision and (self.oldest < end or self.since <= written)
        return is_covered and is_between(key, self.key, self.range_end)


class Pins:
    """All pins on one `Keys` instance.

    Invariants:
      1. Each kept version is charged to exactly one claim, which is active or has ended.
    """

    def __init__(self) -> None:
        self.kept = Kept()
        self.active: dict[_Claim, None] = {}
        # Released claims whose versions `collect` has yet to transfer or free
        self.ended: dict[_Claim, None] = {}
        self._serials = count()

    def collect(self, discarded: list[tuple[Version, int]], limit: int) -> None:
        """Keep the discarded versions that are pinned, and clean up after released pins.

        The cleanup transfers or frees at most `limit` versions. `discarded` pairs each version with
        the revision that replaced it. A tombstone is paired with its own revision instead, because
        no read returns a tombstone.
        """
        numbered = [(it.key, end, next(self._serials), it) for it, end in discarded]
        for replaced in self._charge(numbered):
            self.kept.add(replaced)
        released: list[Replaced] = []
        while self.ended and len(released) < limit:
            claim, _ = self.ended.popitem()
            while claim.versions and len(released) < limit:
                released.append(claim.versions.pop())
                claim.size -= released[-1][-1].size
            if claim.versions:
                self.ended[claim] = None
        passed_on = {id(replaced) for replaced in self._charge(released)}
        for replaced in released:
            if id(replaced) not in passed_on:
                self.kept.remove(replaced)

    def _charge(self, versions: list[Replaced]) -> list[Replaced]:
        """Charge each version to the oldest pin that needs it, and return the charged versions.

        Makes one sweep in revision order instead of testing every pin against every version.
        """
        if not versions:
            return []
        later = sorted(versions, key=_written_at)
        # The versions written at or before the current claim's revision, sorted by key
        written: list[Replaced] = []
        charged: list[Replaced] = []
        for claim in sorted(self.active, key=attrgetter("oldest", "since")):
            if reached := bisect_right(later, claim.revision, key=_written_at):
                written = sorted(written + later[:reached])
                del later[:reached]
            if not written:
                continue
            start, end = bisect_left(written, (claim.key,)), len(written)
            if claim.range_end != b"\0":
                end = bisect_left(written, (claim.range_end,))
            for replaced in filter(claim.needs, written[start:end]):
                claim.add(replaced)
                charged.append(replaced)
            # Claims are visited oldest first, so a version in this range that is too old for this
            # claim is also too old for the remaining ones.
            del written[start:end]
            if claim not in self.active:
                self.end(claim)  # Its pin was garbage-collected during this loop.
        return charged

    def end(self, claim: _Claim) -> None:
        """Deactivate a claim, so that `collect` transfers or frees its versions."""
        self.active.pop(claim, None)
        claim.interrupt = claim.reader = None
        if claim.versions:
            self.ended[claim] = None

    def interrupt_largest(self, allowed: int, seconds: float) -> None:
        """Interrupt the pins if together they retain more than `allowed` bytes.

        The largest pins, enough to cover the excess, are told that writes have been delayed for
        `seconds`; see `Interrupt`. Smaller pins that retain versions are passed a delay of zero.
        """
        claims = list(self.active)
        owners = sorted([it for it in claims if it.size], key=attrgetter("size"), reverse=True)
        excess = sum([it.size for it in owners]) - allowed
        if not owners or excess <= 0:
            return
        # Also interrupt the pins that share the largest pin's versions. Otherwise, they would
        # inherit those versions, and no memory would be freed.
        versions = owners[0].versions
        sample = sorted(versions[:: 1 + len(versions) // PAGE_KEYS], key=itemgetter(1))
        asked = {claim: seconds for claim in claims if claim.needs(sample[len(sample) // 2])}
        for claim in owners:
            asked.setdefault(claim, seconds if excess > 0 else 0.0)
            excess -= claim.size
        for claim, delay in asked.items():
            if claim.interrupt is not None:
                claim.interrupt(KEEPS_HISTORY, delay)

    def retire(self, readers: Readers) -> None:
        """Register the pins with `readers`. Called when the store replaces its keys.

        The old keys no longer count towards any budget, so without this registration nothing would
        ever force a slow client to release them.
        """
        for claim in list(self.active):
            claim.reader = RevisionPin(readers, claim.revision)
            if claim.interrupt is not None:
                claim.reader.on_interrupt(claim.interrupt)

    def check(self) -> None:
        claims = [*self.active, *self.ended]
        size = sum(it[-1].size for claim in claims for it in claim.versions)
        assert self.kept.size == size == sum(it.size for it in claims), "the kept size is wrong"


def _written_at(replaced: Replaced) -> int:
    return replaced[-1].mod_revision


class Pin:
    """Retains a range at a revision until the pin is released or garbage-collected."""

    def __init__(self, pins: Pins, key: bytes, range_end: bytes, revision: int, since: int) -> None:
        self.kept = pins.kept
        self._pins = pins
        self._claim = _Claim(key, range_end or key + b"\0", revision, since)
        pins.active[self._claim] = None

    def begin_at(self, key: bytes) -> None:
        """Stop retaining versions of the keys before `key`."""
        claim = self._claim
        sent = _Claim(claim.key, key, claim.revision, claim.since)
        claim.key = key
        while claim.versions and claim.versions[0][0] < key:
            sent.add(heappop(claim.versions))
        claim.size -= sent.size
        self._pins.end(sent)

    def end_at(self, last_key: bytes) -> None:
        """Stop retaining versions of the keys after `last_key`."""
        self._claim.range_end = last_key + b"\0"

    def on_interrupt(self, callback: Interrupt) -> None:
        """Register a callback for memory pressure. The callback decides whether to `release`."""
        self._claim.interrupt = callback

    def release(self) -> None:
        """Let the store free the versions. A second call does nothing."""
        self._pins.end(self._claim)

    def __del__(self) -> None:
        self.release()
