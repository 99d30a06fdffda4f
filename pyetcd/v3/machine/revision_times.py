"""Records when each revision was written, and by whom.

The log contains only the cluster time of each change. To show the time of day, each leader
replicates its wall clock (`SetClock`), from which all members derive the same timestamps. A
timestamp is unknown if the leaders' clocks contradict each other (see `clocks.py`).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import chain
from operator import attrgetter
from typing import Any, Final, NamedTuple

import msgpack

from pyetcd.v3.machine.clocks import SECOND, Clock, trusted
from pyetcd.v3.machine.runs import Runs

# How many timestamps of compacted revisions are kept, so that old keys and locks can show their age
MAX_OLD_TIMES: Final = 10_000
# How many clocks are kept (up to three per leader, and one per stall). Earlier revisions have no
# timestamp.
_MAX_CLOCKS: Final = 1000
# The size of the author list above which compaction drops authors with no retained revisions
_MAX_USERS: Final = 1000
_LAST_SECOND: Final = 2**32 - 1
_revision_of: Final = attrgetter("revision")


class UncertainTime(Exception):
    """The revisions around the requested time have no reliable timestamps."""


class Origin(NamedTuple):
    # Unix time in seconds, or 0 if unknown
    time: int
    # The author: "" if unknown or auth was disabled, and None if the change was a lease expiration
    user: str | None


class RevisionTimes:
    """The timestamp and author of each revision.

    Until a clock is set, a member knows only the cluster times of entries that it applied itself.
    """

    def __init__(self) -> None:
        # Each revision's cluster time in seconds, shifted to align with the wall clock's seconds.
        # Each clock has its own alignment, so the number can drop by one when the clock changes.
        self._seconds = Runs()
        # Each revision's author, as an index into `_users`
        self._writers = Runs()
        # User names, with the same special values as `Origin.user`
        self._users: list[str | None] = []
        self._places: dict[str | None, int] = {}
        self._clocks: list[Clock] = []
        self._trusted: list[bool] = []

    def install(self, other: RevisionTimes) -> None:
        self._seconds, self._writers = other._seconds, other._writers
        self._users, self._places = other._users, other._places
        self._set_clocks(other._clocks)

    def _set_clocks(self, clocks: list[Clock]) -> None:
        self._clocks, self._trusted = clocks, trusted(clocks)

    # --------------------------------------------------------------------------------- changes

    def note_change(self, now: int, before: int, user: str | None = "") -> None:
        """Record the time and author of the revisions that an entry added after `before`."""
        second = self._second_of(now)
        if second != self._seconds.last:
            # Start the first run at revision `before`, which was written no later than `now`.
            self._seconds.add(before + 1 if len(self._seconds) else before, second)
        place = self._places.get(user)
        if place is None:
            place = self._places[user] = len(self._users)
            self._users.append(user)
        if place != self._writers.last:
            self._writers.add(before + 1, place)

    def start_branch(self, now: int, clock: int, revision: int) -> None:
        """Jump to `revision`, keeping the most recent timestamps and authors."""
        if self._clocks:
            # Cluster time stood still, and an older leader may not send `SetClock` yet.
            self.set_clock(now, clock, revision - 1, revision - 1)
        self._seconds = self._seconds.jump_to(revision, keep=MAX_OLD_TIMES)
        self._writers = self._writers.jump_to(revision, keep=MAX_OLD_TIMES)
        self._seconds.add(revision, self._second_of(now))

    def _second_of(self, now: int) -> int:
        offset = self._clocks[-1].offset if self._clocks else 0
        # Clamp the result, because Raft accepts cluster times beyond the 32 bits that `Runs` holds.
        return min((now + offset % SECOND) // SECOND, _LAST_SECOND)

    def set_clock(self, now: int, clock: int, since: int, newest: int) -> None:
        """Record that the wall clock read `clock` at cluster time `now`, both in nanoseconds.

        The clock applies to all changes after revision `since`. The very first clock applies only
        after `newest`, the current revision, because members may disagree about earlier times.
        """
        clocks, offset = self._clocks, clock - now
        if not clocks:
            self.install(RevisionTimes())
            self._set_clocks([Clock(newest, offset, clock // SECOND)])
            self._seconds.add(newest, self._second_of(now))
            return
        first = clocks[0]
        since = max(min(since, newest), first.revision)
        earliest = self.time_of(since)
        if since == first.revision:
            # The new clock replaces the first clock, so no earlier timestamps need preserving. If
            # the new clock is behind, assume that the first clock was wrong all along.
            second = self._seconds.at(since) or 0
            earliest = min(first.earliest, second + offset // SECOND)
        kept = [earlier for earlier in clocks[1 - _MAX_CLOCKS :] if earlier.revision < since]
        old_second = self._second_of(now)
        self._set_clocks([*kept, Clock(since, offset, earliest)])
        if since < newest:
            # These changes were made just before `now`, and are still aligned with the old clock.
            self._seconds.shift_from(since + 1, self._second_of(now) - old_second)

    def compact(self, revision: int) -> None:
        """Drop the authors and most of the timestamps of the revisions before `revision`."""
        self._seconds.drop_before(revision, keep=MAX_OLD_TIMES)
        self._writers.drop_before(revision, keep=0)
        self._writers.earlier = []
        if len(self._users) > _MAX_USERS:
            self._users = [self._users[place] for place in self._writers.renumber()]
            self._places = {user: place for place, user in enumerate(self._users)}

    def drop_sampled_times(self, compact_revision: int) -> None:
        """Drop old timestamps if they came from an old snapshot that stores only a sample.

        A sample is recognizable only by its size, which always exceeds `MAX_OLD_TIMES`.
        """
        if self._seconds.count_before(compact_revision) > MAX_OLD_TIMES:
            self._seconds.drop_before(compact_revision, keep=0)

    # ----------------------------------------------------------------------------------- reads

    @property
    def offset(self) -> int | None:
        """Unix time minus cluster time in nanoseconds, or None if no clock is set."""
        return self._clocks[-1].offset if self._clocks else None

    def offset_of(self, revision: int) -> int:
        """Return the offset of the clock that applies to a revision, or 0 if there is none."""
        position = bisect_left(self._clocks, revision, key=_revision_of)
        return self._clocks[position - 1].offset if position else 0

    def time_of(self, revision: int) -> int:
        """Return the Unix time at which a revision was written, or 0 if it is unknown."""
        position = bisect_left(self._clocks, revision, key=_revision_of) - 1
        second = self._seconds.at(revision)
        if position < 0 or second is None or not self._trusted[position]:
            return 0
        return self._clocks[position].unix_time(second)

    def origin_of(self, revision: int) -> Origin:
        writer = self._writers.at(revision)
        return Origin(self.time_of(revision), "" if writer is None else self._users[writer])

    def known_since(self, oldest: int, newest: int) -> tuple[int, int]:
        """Return the earliest revision that `newest_at` can find, and its timestamp.

        The search starts at `oldest`. The timestamp is 0 if none is known.
        """
        if not self._clocks:
            return oldest, 0
        first = self._clocks[0]
        if oldest <= first.revision and first.earliest and self._trusted[0]:
            return first.revision, first.earliest
        spans = self._dated(oldest, newest)
        return (spans[0][0], self.time_of(spans[0][0])) if spans else (oldest, 0)

    def newest_at(self, time: int, oldest: int, newest: int) -> int:
        """Return the revision that was current at a Unix time.

        Returns 0 if `time` is earlier than the timestamp from `known_since`. Raises UncertainTime
        if the result depends on a revision without a timestamp.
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
        """Return the timestamped revisions from `oldest` to `newest`, as one range per clock."""
        ends = [*(clock.revision for clock in self._clocks[1:]), newest]
        spans = [
            range(max(clock.revision + 1, oldest), end + 1)
            for clock, end, is_trusted in zip(self._clocks, ends, self._trusted, strict=False)
            if is_trusted
        ]
        return [span for span in spans if span]

    def revision_at(self, time: int) -> int:
        """Return a revision written before the given cluster time, or 0 if none is known."""
        return self._seconds.newest_with(self._second_of(time))

    def age_of(self, revision: int, now: int) -> int | None:
        """Return the age of a revision in nanoseconds, or None if it predates all records."""
        second = self._seconds.at(revision)
        return None if second is None else max(self._second_of(now) - second, 0) * SECOND

    # ------------------------------------------------------------------------------- snapshots

    def capture(self) -> Iterator[bytes]:
        """Capture the current contents as snapshot chunks.

        Yields nothing until a clock is set, because until then the cluster may include older
        members that cannot read these chunks.
        """
        if not self._clocks:
            return iter(())
        clocks = [tuple(clock) for clock in self._clocks]
        runs = {"seconds": self._seconds.capture(), "writers": self._writers.capture()}
        chunks = _encode(("times", clocks, self._users.copy()), runs)
        if not self._seconds.earlier:
            return chunks
        earlier = "earlier", self._seconds.earlier, self._writers.earlier
        return chain([msgpack.packb(("times", (), (earlier,)))], chunks)

    def take(self, record: Any) -> bool:
        """Load a decoded snapshot chunk, or return False if it belongs to another component.

        Raises ValueError if the chunk is malformed.
        """
        match record:
            case ["times", [], [["earlier", [*seconds], [*writers]]]]:
                self._seconds.earlier = [(int(start), int(second)) for start, second in seconds]
                self._writers.earlier = [(int(start), int(place)) for start, place in writers]
            case ["times", [*clocks], [*users]]:
                self._set_clocks([_decode_clock(clock) for clock in clocks])
                self._users = [_decode_user(user) for user in users]
                self._places = {user: place for place, user in enumerate(self._users)}
                if any(place >= len(users) for _, place in self._writers.earlier):
                    raise ValueError("the user of a revision is missing")
            case ["seconds", [*_], [*_]]:
                self._seconds.restore(record[1:])
            case ["writers", [*_], [*_]]:
                if self._writers.restore(record[1:]) >= len(self._users):
                    raise ValueError("a revision refers to an unknown user")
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
            raise ValueError("malformed clock record")


def _decode_user(value: object) -> str | None:
    return None if value is None else str(value)
