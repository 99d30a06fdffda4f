"""The changes of all keys in their order."""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import chain
from operator import attrgetter
from typing import Final

from pyetcd.step_size import StepSize
from pyetcd.v3.store.version import Version
from pyetcd.v3.store.watch import RangeWatcher

_mod_revision: Final = attrgetter("mod_revision")
# The past changes of which a watcher is notified at a time, with the content before them.
# A response of this size can always be sent at once.
_NOTIFIED_BYTES: Final[StepSize] = 64 << 10
# The changes that an iterator copies from the list at a time
_COPIED_CHANGES: Final[StepSize] = 100
# Takes the place of discarded versions, so that the list need not move each time
_DISCARDED: Final = Version()


class History:
    """All changes since the compacted revision. Older ones come before them until they are taken.

    Invariants:
      1. The revisions never decrease.
    """

    def __init__(self, versions: list[Version], discarded_revision: int = 0) -> None:
        """Take over the list, which has all changes after a revision."""
        self._versions = versions
        # The newest revision of which changes are missing
        self.discarded_revision = discarded_revision
        # The number of discarded versions at its beginning
        self._discarded = 0
        # The number of discarded versions that have left the list altogether
        self._removed = 0

    @property
    def last(self) -> Version | None:
        """The newest change."""
        return self._versions[-1] if self._versions else None

    def add(self, versions: list[Version]) -> None:
        """Add the changes of the next revision."""
        self._versions += versions

    # ---------------------------------------------------------------------------------- reads

    def count_since(self, revision: int) -> int:
        """Return the number of changes from a revision on."""
        return len(self._versions) - self._position(revision)

    def positions_since(self, revision: int) -> tuple[int, int]:
        """Return where the changes from a revision on now begin and end; see `at_positions`."""
        return self._removed + self._position(revision), self._removed + len(self._versions)

    def at_positions(self, start: int, end: int) -> Iterator[Version]:
        """Return the changes between two positions, which do not move when others are taken."""
        return chain.from_iterable(self._slices(start, end))

    def between(self, first: int, last: int) -> Iterator[Version]:
        """Return the changes of these revisions and those between them.

        Later changes do not matter, as long as none of the returned ones is taken.
        """
        start, end = self._position(first), self._position(last + 1)
        return self.at_positions(self._removed + start, self._removed + end)

    def _slices(self, start: int, end: int) -> Iterator[list[Version]]:
        """Yield the changes between two positions, which count the removed versions too."""
        for at in range(start, end, _COPIED_CHANGES):
            removed = self._removed
            assert at >= removed + self._discarded, "a change was discarded while it was being read"
            yield self._versions[at - removed : min(at + _COPIED_CHANGES, end) - removed]

    def read(self, watcher: RangeWatcher, limit: int) -> tuple[list[Version], bool]:
        """Return the next changes that a watcher receives, and whether these are all of them.

        Examines at most `limit` changes, and returns those of whole revisions. A revision with more
        changes takes several calls, and `watcher.examined` is not 0 between them.
        """
        versions = self._versions
        start = self._position(watcher.next_revision) + watcher.examined
        rest = self._position(watcher.next_revision + 1) if watcher.examined else len(versions)
        end = min(start + limit, rest)
        if end < len(versions):
            # Without the revision that does not fit, unless it is the first one
            begin = self._position(versions[end].mod_revision)
            end = begin if begin > start else end
        matching = [it for it in versions[start:end] if watcher.matches(it.key)]
        if len(matching) > 1 and (count := _count_sendable(matching)) < len(matching):
            end = self._position(matching[count].mod_revision)
            del matching[count:]
        if end < len(versions):
            watcher.next_revision = versions[end].mod_revision
            watcher.examined = end - self._position(watcher.next_revision)
        elif start < end:
            watcher.next_revision = versions[-1].mod_revision + 1
            watcher.examined = 0
        return matching, end == len(versions)

    def _position(self, revision: int) -> int:
        """Return the position of the first change from a revision on."""
        return bisect_left(self._versions, revision, key=_mod_revision)

    # ------------------------------------------------------------------------------- discards

    def has_before(self, revision: int) -> bool:
        """Tell whether there are changes before a revision."""
        versions = self._versions
        if self._discarded == len(versions):
            return False
        return versions[self._discarded].mod_revision < revision

    def take_before(self, revision: int, limit: int) -> list[Version]:
        """Remove and return at most `limit` changes before a revision, the oldest first."""
        versions = self._versions
        taken: list[Version] = []
        while len(taken) < limit and self.has_before(revision):
            taken.append(versions[self._discarded])
            self.discarded_revision = taken[-1].mod_revision
            versions[self._discarded] = _DISCARDED
            self._discarded += 1
        if 2 * self._discarded > len(versions):
            # In place, because a copy would touch every version and stall all requests.
            del versions[: self._discarded]
            self._removed += self._discarded
            self._discarded = 0
        return taken

    def check(self) -> None:
        """Assert the invariants."""
        revisions = [version.mod_revision for version in self._versions]
        assert revisions == sorted(revisions), "the history is not in order"


def _count_sendable(versions: list[Version]) -> int:
    """Return how many changes fit into one response: whole revisions, and at least one."""
    size = count = 0
    for at, version in enumerate(versions):
        if at and version.mod_revision != versions[at - 1].mod_revision:
            count = at
        size += version.size
        if version.previous is not None:
            size += version.previous.size
        if size > _NOTIFIED_BYTES and count:
            return count
    return len(versions)
