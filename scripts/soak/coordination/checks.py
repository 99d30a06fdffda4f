"""What the coordination clients record, and the checks of these records.

Safety is judged by revisions, so it does not depend on timing. Liveness is only required while a
member demonstrably served the same process, so a busy machine causes no false alarms. Times are
seconds of the monotonic clock.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, NamedTuple

from pyetcd.protocol.messages.kv import KeyValue
from scripts.harness.renewals import retry_seconds

# The client needs one second to renew a lease. The rest allows for a busy machine.
RENEWAL_SECONDS: Final = 1.5
# The client needs about ten seconds to leave a hung member, and a member that cannot keep up needs
# about as long to close its watches.
CATCH_UP_SECONDS: Final = 20.0
# Service counts as uninterrupted while any two consecutive writes complete within this time.
_RENEWAL_GAP_SECONDS: Final = 0.5
_CATCH_UP_GAP_SECONDS: Final = 2.0


class Span(NamedTuple):
    """A period of time."""

    start: float
    end: float


class Hold(NamedTuple):
    """A fenced write by a client that was told that it holds a lock, and has not released it.

    The write attaches a key to the holder's lease, so that lease was alive at `revision`.
    """

    client: str
    key: bytes
    revision: int
    # Whether the lock's fencing condition was true
    is_fenced: bool = True
    # How many candidates may hold the lock at once
    limit: int = 1
    # Whether the holder shares the lock with older readers
    is_reader: bool = False


class Loss(NamedTuple):
    """A lease that the Python client obtained at `granted`, and reported as lost at `lost`."""

    ttl_seconds: float
    granted: float
    lost: float


@dataclass(slots=True)
class View:
    """How up to date a watch, an observer or a mapping was."""

    name: str
    # When the newest write that it has shown was sent, or when it last raised an error
    newest: float
    # The periods in which it showed nothing newer than their start
    delays: list[Span] = field(default_factory=list)
    # Like `newest`, but without the errors, so that a view that only fails never catches up
    shown: float = 0.0

    def show(self, written: float, now: float) -> None:
        """Record that the view shows a write that was sent at `written`."""
        self.shown = max(self.shown, written)
        self._advance(written, now)

    def fail(self, now: float) -> None:
        """Record an error. A view that raises one is allowed to be behind."""
        self._advance(now, now)

    def _advance(self, written: float, now: float) -> None:
        if written > self.newest:
            self.delays.append(Span(self.newest, now))
            self.newest = written


@dataclass(slots=True)
class Stream:
    """The revision and key of each event that a watch delivered after a revision."""

    after: int
    events: list[tuple[int, bytes]] = field(default_factory=list)


@dataclass(slots=True)
class Records:
    """Everything that the clients of one round have recorded."""

    holds: list[Hold] = field(default_factory=list)
    losses: list[Loss] = field(default_factory=list)
    views: list[View] = field(default_factory=list)
    streams: list[Stream] = field(default_factory=list)
    # For each member, the duration of each write that it acknowledged, in order
    service: list[list[Span]] = field(default_factory=list)
    # For each key that a gRPC caller has unlocked, a revision that was committed before its request
    unlocked: dict[bytes, int] = field(default_factory=dict)
    # The attempts that timed out or were cancelled
    abandoned: int = 0
    # What was still wrong long after the cluster had recovered
    unsettled: list[str] = field(default_factory=list)


def holders(holds: Iterable[Hold], contents: Mapping[int, Mapping[bytes, KeyValue]]) -> list[str]:
    """Check that each holder was at the head of its queue, which excludes conflicting holders.

    `contents` has the keys at each revision. No client deletes the key of another.
    """
    problems = []
    for hold in holds:
        kvs = contents[hold.revision]
        told = f"{hold.client} was told that it holds {hold.key.decode()}"
        if hold.key not in kvs:
            problems.append(f"{told}, which is gone at revision {hold.revision} despite its lease")
        elif len(ahead := _ahead(hold, kvs)) >= hold.limit:
            problems.append(f"{told}, but is behind {ahead} at revision {hold.revision}")
        elif not hold.is_fenced:
            problems.append(f"{told}, but its condition is false at revision {hold.revision}")
    return problems


def _ahead(hold: Hold, kvs: Mapping[bytes, KeyValue]) -> list[str]:
    """Return the keys of the older candidates that conflict with a holder."""
    queue = hold.key.rpartition(b"/")[0] + b"/"
    return [
        key.decode()
        for key, kv in kvs.items()
        if key.startswith(queue)
        and kv.create_revision < kvs[hold.key].create_revision
        and not (hold.is_reader and key.startswith(queue + b"read-"))
    ]


def leftovers(created: Mapping[bytes, int], unlocked: Mapping[bytes, int]) -> list[str]:
    """Check that no key remains after all clients have cleaned up.

    `created` has the create revision of each remaining key. `Unlock` cannot delete a key whose
    write is still on its way, and the member that would withdraw it may have crashed since.
    """
    return [
        f"{key.decode()} remains after its client has cleaned up"
        for key, revision in created.items()
        if revision <= unlocked.get(key, revision)
    ]


def leases(losses: Iterable[Loss], service: Sequence[Sequence[Span]]) -> list[str]:
    """Check that no lease was lost although a member was serving while its renewal was due."""
    problems = []
    for loss in losses:
        due = Span(max(loss.granted, loss.lost - retry_seconds(loss.ttl_seconds)), loss.lost)
        served = _longest_service(service, due, _RENEWAL_GAP_SECONDS)
        if served >= RENEWAL_SECONDS:
            problems.append(
                f"a lease of {loss.ttl_seconds} s was lost, although a member served for"
                f" {served:.1f} s while its renewal was due"
            )
    return problems


def freshness(views: Iterable[View], service: Sequence[Sequence[Span]]) -> list[str]:
    """Check that no view stayed behind for long while a member was serving."""
    problems = []
    for view in views:
        for delay in view.delays:
            if _longest_service(service, delay, _CATCH_UP_GAP_SECONDS) >= CATCH_UP_SECONDS:
                seconds = delay.end - delay.start
                problems.append(f"{view.name} fell behind by {seconds:.0f} s while a member served")
                break
    return problems


def _longest_service(service: Sequence[Sequence[Span]], period: Span, gap_seconds: float) -> float:
    """Return the longest time within `period` for which one member served without interruption."""
    longest = 0.0
    for writes in service:
        inside = [span for span in writes if period.start <= span.start and span.end <= period.end]
        since = None
        for previous, write in pairwise(inside):
            if write.end - previous.start > gap_seconds:
                since = None
                continue
            since = previous.end if since is None else since
            longest = max(longest, write.start - since)
    return longest


def events(streams: Iterable[Stream], changes: Sequence[tuple[int, bytes]]) -> list[str]:
    """Check that each watch delivered the `changes` once and in order, up to where it stopped."""
    problems = []
    for stream in streams:
        expected = [change for change in changes if change[0] > stream.after]
        for index, event in enumerate(stream.events):
            if [event] != expected[index : index + 1]:
                problems.append(f"a watch delivered {event}, not {expected[index : index + 1]}")
                break
    return problems
