"""Uses the members' reports to determine which members can commit writes and how many can fail."""

from collections.abc import Sequence
from typing import NamedTuple

from pyetcd.monitoring.report import STOPPED, Report
from pyetcd.monitoring.tolerance import failure_tolerance


class Observed(NamedTuple):
    """One member's state, as observed by the member that evaluates the cluster's health."""

    id: int
    # Empty if the member has never started
    name: str
    is_learner: bool = False
    report: Report | None = None
    # Whether the member responded, but runs a release that does not support reports
    is_outdated: bool = False
    # Lower and upper bounds, in seconds, on how far the member's clock is ahead of the observer's
    clock_ahead: tuple[float, float] = (0.0, 0.0)
    # Whether the member exchanges Raft messages with the evaluating member
    is_connected: bool = True
    # Whether the member's host accepted a connection, but its process did not respond
    is_frozen: bool = False

    @property
    def label(self) -> str:
        return self.name or f"member {self.id:x}"


class Quorum(NamedTuple):
    """The state of the quorum, with the member IDs grouped by condition."""

    # The leader's report if available, otherwise that of the best-informed member
    newest: Report
    # 0 if there is no leader
    leader: int
    voters: set[int]
    up: set[int]
    full: set[int]
    stalled: set[int]
    behind: set[int]
    # How many more voters can fail; -1 if writes have stopped
    tolerance: int = -1

    @property
    def is_reachable(self) -> bool:
        """Whether a quorum of voters is up, regardless of the state of their disks."""
        return 2 * len(self.voters & self.up) > len(self.voters)

    @property
    def working(self) -> set[int]:
        """The voters that are making entries durable."""
        return (self.voters & self.up) - self.full - self.stalled - self.behind


def assess(own: Report, members: Sequence[Observed]) -> Quorum:
    """Return the state of the quorum, as seen by the member whose report is `own`."""
    reports = [own, *(it.report for it in members if it.report is not None)]
    # Use the best-informed report: this member may be cut off from the leader while a peer is not.
    newest = max(reports, key=lambda it: (it.term, it.leader == it.id, _leader_of(it)))
    leader = _leader_of(newest)
    if leader == newest.id:
        up = set(newest.responsive)
    else:
        up = {it.id for it in members if it.is_connected and (it.report or it.is_outdated)}
        up.add(leader)
    quorum = Quorum(
        newest,
        leader,
        voters={it.id for it in members if not it.is_learner},
        up=up,
        full={*newest.full, *(it.id for it in reports if it.id in it.full)},
        stalled={*newest.stalled, *(it.id for it in reports if it.id in it.stalled)},
        behind=set(newest.lagging),
    )
    # Release 1.2 does not report stalled disks, so `quorum.working` may include stalled members. As
    # a second check, see whether the reports agree that writes have stopped.
    writes = {it.writes for it in reports if it.leader == leader and it.writes}
    # Writes need a quorum of working voters that reach the leader, whose own disk need not work.
    working = quorum._replace(up=up | set(newest.responsive)).working
    cut_off = {it.id for it in reports if leader not in it.responsive}
    spare = failure_tolerance(len(quorum.voters), len(working - cut_off))
    if not leader or writes == {STOPPED} or spare < 0:
        return quorum
    if own.id in cut_off:
        # This member sees too little of the cluster to promise more.
        return quorum._replace(tolerance=0)
    # The leader may fail next, so count only the voters that are fast enough to elect a new one.
    electors = quorum.working - {it.id for it in reports if it.is_too_slow_to_vote}
    return quorum._replace(tolerance=min(spare, max(_tolerance(quorum, electors, reports), 0)))


def _leader_of(report: Report) -> int:
    """Return the reported leader, or 0 if the member (usually a learner) cannot reach it."""
    return report.leader if report.leader in report.responsive else 0


def _tolerance(quorum: Quorum, working: set[int], reports: Sequence[Report]) -> int:
    """Return how many voters can fail while some surviving voter can still reach a quorum."""
    voters = len(quorum.voters)
    reached = {member: set(working) for member in working}
    for report in reports:
        if report.id in working:
            for other in working - set(report.responsive):
                reached[report.id].discard(other)
                reached[other].discard(report.id)
    # To survive n failures, the cluster needs a voter that can still lead after losing n peers. It
    # needs n + 1 such voters, because n of them could be the ones that fail.
    spare = sorted((failure_tolerance(voters, len(it)) for it in reached.values()), reverse=True)
    return sum(count >= failures for failures, count in enumerate(spare)) - 1
