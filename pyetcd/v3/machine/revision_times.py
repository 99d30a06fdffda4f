"""Remembers when each revision was written, and by whom.

The log has the cluster time of each change. People need the time of day, so each leader replicates
what its clock shows (`SetClock`), and all members derive the same timestamps from that. A timestamp
is unknown if the clocks of the leaders contradict each other (`clocks.py`).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import msgpack

from pyetcd.v3.machine.clocks import SECOND, Clock, trusted
from pyetcd.v3.machine.runs import Runs

# The timestamps of compacted revisions that are kept, for old keys and the age of locks
MAX_OLD_TIMES: Final = 10_000
# Each leader sets one. Before the oldest one, times are unknown.
_MAX_CLOCKS: Final = 1000
# With more, those who wrote none of the kept revisions are forgotten.
_MAX_USERS: Final = 1000
_LAST_SECOND: Final = 2**32 - 1


class UncertainTime(Exception):
    """The revisions around this time have no timestamps that can be trusted."""


class Origin(NamedTuple):
    """When a revision was written, and by whom."""

    # In seconds since 1970; 0 if unknown
    time: int
    # "" if unknown, or without authentication; None if a lease has ended by itself
    user: str | None


class RevisionTimes:
    """The times and users of the revisions.

    Before the first clock, each member knows only the cluster times of what it has applied itself.
    """

    def __init__(self) -> None:
        # Cluster time in seconds, rounded so that each second of the clock begins a new run
        self._seconds = Runs()
        # Places in `_users`
        self._writers = Runs()
        # As in `Origin`
        self._users: list[str | None] = []
        self._places: dict[str | None, int] = {}
        self._clocks: list[Clock] = []
        self._trusted: list[bool] = []

    def clear(self) -> None:
        """Forget everything."""
        self.install(RevisionTimes())

    def install(self, other: "RevisionTimes") -> None:
        """Take over the content of another object."""
        self._seconds, self._writers = other._seconds, other._writers
        self._users, self._places = other._users, other._places
        self._set_clocks(other._clocks)

    def _set_clocks(self, clocks: list[Clock]) -> None:
        self._clocks, self._trusted = clocks, trusted(clocks)

    # --------------------------------------------------------------------------------- changes

    def note_change(self, now: int, before: int, user: str | None = "") -> None:
        """Remember when an entry has written the revisions after `before`, and by whom."""
        second = self._second_of(now)
        if second > self._seconds.last:
            # Without an earlier note, the revision before is at least as old.
            self._seconds.add(before + 1 if len(self._seconds) else before, second)
        place = self._places.get(user)
        if place is None:
            place = self._places[user] = len(self._users)
            self._users.append(user)
        if place != self._writers.last:
            self._writers.add(before + 1, place)

    def _second_of(self, now: int) -> int:
        offset = self._clocks[-1].offset if self._clocks else 0
        # Raft accepts later cluster times, but `Runs` has 32 bits.
        return min((now + offset % SECOND) // SECOND, _LAST_SECOND)

    def set_clock(self, now: int, clock: int, since: int, newest: int) -> None:
        """Let the clock show `clock` at a cluster time, both in nanoseconds.

        This holds for all changes after the revision `since`; `newest` is the newest revision. The
        first clock holds only for later changes, because members may know different older ones.
        """
        clocks, offset = self._clocks, clock - now
        if not clocks:
            self.clear()
            self._set_clocks([Clock(newest, offset, clock // SECOND)])
            self._seconds.add(newest, self._second_of(now))
            return
        first = clocks[0]
        since = max(min(since, newest), first.revision)
        earliest = self.time_of(since)
        if since == first.revision:
            # No earlier change has a time. A clock that goes back was wrong from the beginning.
            second = self._seconds.at(since) or 0
            earliest = min(first.earliest, second + offset // SECOND)
        kept = [it for it in clocks[1 - _MAX_CLOCKS :] if it.revision < since]
        self._set_clocks([*kept, Clock(since, offset, earliest)])

    def compact(self, revision: int) -> None:
        """Forget the users of all revisions before this one, and most of the times."""
        self._seconds.drop_before(revision, keep=MAX_OLD_TIMES)
        self._writers.drop_before(revision, keep=0)
        if len(self._users) > _MAX_USERS:
            self._users = [self._users[place] for place in self._writers.renumber()]
            self._places = {user: place for place, user in enumerate(self._users)}

    def drop_sampled_times(self, compact_revision: int) -> None:
        """Forget old timestamps that a snapshot of release 1.1 has only a sample of.

        They cannot be told from exact ones, but a sample always exceeds `MAX_OLD_TIMES`.
        """
        if self._seconds.count_before(compact_revision) > MAX_OLD_TIMES:
            self._seconds.drop_before(compact_revision, keep=0)

    # ----------------------------------------------------------------------------------- reads

    @property
    def offset(self) -> int | None:
        """The nanoseconds between cluster time and the time of day; None without a clock."""
        return self._clocks[-1].offset if self._clocks else None

    def offset_of(self, revision: int) -> int:
        """Return the offset of the clock that dates a revision; 0 if none does."""
        position = bisect_left(self._clocks, revision, key=_revision_of)
        return self._clocks[position - 1].offset if position else 0

    def time_of(self, revision: int) -> int:
        """Return when a revision was written, in seconds since 1970; 0 if unknown."""
        position = bisect_left(self._clocks, revision, key=_revision_of) - 1
        second = self._seconds.at(revision)
        if position < 0 or second is None or not self._trusted[position]:
            return 0
        return self._clocks[position].unix_time(second)

    def origin_of(self, revision: int) -> Origin:
        """Return what is known about a revision."""
        writer = self._writers.at(revision)
        return Origin(self.time_of(revision), "" if writer is None else self._users[writer])

    def known_since(self, oldest: int, newest: int) -> tuple[int, int]:
        """Return the first revision from `oldest` on that `newest_at` can find, and its time.

        The time is 0 if no time is known.
        """
        if not self._clocks:
            return oldest, 0
        first = self._clocks[0]
        if oldest <= first.revision and first.earliest and self._trusted[0]:
            return first.revision, first.earliest
        spans = self._dated(oldest, newest)
        return (spans[0][0], self.time_of(spans[0][0])) if spans else (oldest, 0)

    def newest_at(self, time: int, oldest: int, newest: int) -> int:
        """Return the newest revision at a Unix time, or 0 if that is before `known_since`.

        Raises UncertainTime if the answer depends on a revision without a timestamp.
        """
        found, first_time = self.known_since(oldest, newest)
        if not 0 < first_time <= time:
            if self._clocks and not self.time_of(max(oldest, self._clocks[0].revision + 1)):
                raise UncertainTime
            return 0
        for span in self._dated(found, newest):
            if count := bisect_right(span, time, key=self.time_of):
                found = span[count - 1]
        if found < newest and not self.time_of(found + 1):
            raise UncertainTime
        return found

    def _dated(self, oldest: int, newest: int) -> list[range]:
        """Return the revisions between two that have timestamps, one range for each clock."""
        ends = [*(clock.revision for clock in self._clocks[1:]), newest]
        spans = [
            range(max(clock.revision + 1, oldest), end + 1)
            for clock, end, is_trusted in zip(self._clocks, ends, self._trusted, strict=False)
            if is_trusted
        ]
        return [span for span in spans if span]

    def revision_at(self, time: int) -> int:
        """Return a revision that was written before a cluster time; 0 if none is known."""
        return self._seconds.newest_with(self._second_of(time))

    def age_of(self, revision: int, now: int) -> int | None:
        """Return for how many nanoseconds a revision exists; None if it is older than all notes."""
        second = self._seconds.at(revision)
        return None if second is None else max(self._second_of(now) - second, 0) * SECOND

    # ------------------------------------------------------------------------------- snapshots

    def capture(self) -> Iterator[bytes]:
        """Return the chunks of a snapshot with the content of this moment.

        There are none before the first clock, because not all members may understand them.
        """
        if not self._clocks:
            return iter(())
        clocks = [tuple(clock) for clock in self._clocks]
        runs = {"seconds": self._seconds.capture(), "writers": self._writers.capture()}
        return _encode(("times", clocks, self._users.copy()), runs)

    def take(self, record: Any) -> bool:
        """Add one decoded chunk; return False if it belongs to something else.

        Raises ValueError.
        """
        match record:
            case ["times", [*clocks], [*users]]:
                self._set_clocks([_decode_clock(clock) for clock in clocks])
                self._users = [user if user is None else str(user) for user in users]
                self._places = {user: place for place, user in enumerate(self._users)}
            case ["seconds", [*_], [*_]]:
                self._seconds.restore(record[1:])
            case ["writers", [*_], [*_]]:
                if self._writers.restore(record[1:]) >= len(self._users):
                    raise ValueError("the user of a revision is missing")
            case _:
                return False
        return True


def _encode(head: tuple[Any, ...], runs: dict[str, Iterator[Any]]) -> Iterator[bytes]:
    yield msgpack.packb(head, unicode_errors="surrogateescape")
    for name, pages in runs.items():
        for page in pages:
            yield msgpack.packb((name, *page))


def _decode_clock(value: object) -> Clock:
    match value:
        case [int(revision), int(offset), int(earliest)]:
            return Clock(revision, offset, earliest)
        case _:
            raise ValueError("not a clock")


def _revision_of(clock: Clock) -> int:
    return clock.revision
