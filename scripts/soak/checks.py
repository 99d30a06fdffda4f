"""Checks the responses that clients received. Each function returns a list of problems.

All times are nanoseconds of one monotonic clock. A request without a response may have been applied
at any time after it was sent, or not at all.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from raft.sim.linearizability import NEVER, Operation, Undecided, is_linearizable

SECOND_NS: Final = 1_000_000_000


@dataclass(slots=True)
class Job:
    """A job in a queue."""

    value: str
    asked: int
    answered: int = NEVER
    # The key in the response; "" without a response.
    key: str = ""


@dataclass(slots=True)
class Hold:
    """The time in which a client certainly held a lock."""

    owner: str
    acquired: int
    ended: int


@dataclass(slots=True)
class Lease:
    """A key that expires `ttl_ns` after its last refresh."""

    key: str
    ttl_ns: int
    # The start of the last acknowledged refresh.
    refreshed: int
    # The first time at which a client knew that the key had expired.
    gone: int = NEVER
    # The start of the first refresh without a response.
    unanswered: int = NEVER

    def answered(self, asked: int) -> None:
        """Record an acknowledged refresh, which was sent at this time."""
        self.refreshed = min(asked, self.unanswered)

    def not_answered(self, asked: int) -> None:
        """Record a refresh without a response.

        It may be applied after later refreshes, and then it determines the expiration.
        """
        self.unanswered = min(self.unanswered, asked)


@dataclass(slots=True)
class Segment:
    """The events of one uninterrupted watch, which cover all indexes in (after, last].

    An event is (index, key, value). The value of a removal is None.
    """

    after: int
    events: list[tuple[int, str, str | None]] = field(default_factory=list)

    @property
    def last(self) -> int:
        return self.events[-1][0] if self.events else self.after


def registers(histories: Mapping[str, list[Operation]]) -> list[str]:
    """Check that the history of each register is linearizable."""
    problems = []
    for key, history in histories.items():
        try:
            if not is_linearizable(history):
                problems.append(f"{key}: {len(history)} operations are not linearizable")
        except Undecided as error:
            problems.append(f"{key}: undecided: {error}")
    return problems


def lost_writes(acknowledged: Mapping[str, str], found: Mapping[str, str]) -> list[str]:
    """Check that every acknowledged write is there. Each write had its own key."""
    return [
        f"{key}: {value} was acknowledged, found {found.get(key)}"
        for key, value in acknowledged.items()
        if found.get(key) != value
    ]


def queue(jobs: list[Job], found: list[tuple[str, str]]) -> list[str]:
    """Check that each job is in the queue once, at the acknowledged place and in order."""
    problems = []
    keys: dict[str, list[str]] = {}
    for key, value in found:
        keys.setdefault(value, []).append(key)
    for job in jobs:
        at = keys.get(job.value, [])
        if len(at) > 1:
            problems.append(f"job {job.value} is in the queue {len(at)} times")
        if job.key and at != [job.key]:
            problems.append(f"job {job.value} was given {job.key}, found at {at}")
    answered = sorted((job for job in jobs if job.key), key=lambda job: job.asked)
    by_answer = sorted(answered, key=lambda job: job.answered)
    highest, next_job = "", 0
    for job in answered:
        while next_job < len(by_answer) and by_answer[next_job].answered < job.asked:
            highest = max(highest, by_answer[next_job].key)
            next_job += 1
        if job.key < highest:
            problems.append(f"job {job.value} got {job.key} after {highest} was given out")
    return problems


def locks(holds: Iterable[Hold]) -> list[str]:
    """Check that a lock never had two holders."""
    # If a response took too long, the client has never certainly held the lock.
    certain = [hold for hold in holds if hold.acquired < hold.ended]
    certain.sort(key=lambda hold: hold.acquired)
    return [
        f"{other.owner} got the lock that {holder.owner} held"
        for holder, other in pairwise(certain)
        if other.acquired < holder.ended
    ]


def leases(taken: Iterable[Lease]) -> list[str]:
    """Check that no key expired early."""
    problems = []
    for lease in taken:
        early = lease.refreshed + lease.ttl_ns - lease.gone
        if early > 0:
            problems.append(f"{lease.key} expired {early / SECOND_NS:.2f} s early")
    return problems


def watches(segments: Iterable[Segment], writes: Mapping[int, tuple[str, str]]) -> list[str]:
    """Check that watches had all events once, in order, and with the same content.

    `writes` has the acknowledged writes to the watched keys by index.
    """
    problems = []
    known: dict[int, tuple[str, str | None]] = dict(writes)
    indexes = sorted(writes)
    for segment in segments:
        before = segment.after
        seen = set()
        for index, key, value in segment.events:
            if index <= before:
                problems.append(f"an event of index {index} after {before}")
            before = index
            seen.add(index)
            if known.setdefault(index, (key, value)) != (key, value):
                problems.append(f"event {index} is {key}={value}, elsewhere {known[index]}")
        missing = [
            expected
            for expected in indexes
            if segment.after < expected <= segment.last and expected not in seen
        ]
        if missing:
            problems.append(f"a watch from {segment.after} to {segment.last} missed {missing[:5]}")
    return problems
