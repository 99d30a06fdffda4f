"""Derives from a driver's reports what its clients have noticed of a fault."""

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple


class Report(NamedTuple):
    """A line from a driver, with the time of its arrival and the first word of its detail."""

    time: float
    client: int
    kind: str
    detail: str = ""


class Observation(NamedTuple):
    """The period that counts, and what the cluster had stored at its end."""

    began: float
    ended: float
    # The version that every watch must reach, or None for a library without watches
    version: int | None = None
    # The clients whose lease has expired, whether or not they have noticed
    expired: frozenset[int] = frozenset()


class Outcome(NamedTuple):
    """The longest pauses among a library's clients, in seconds, and their total losses."""

    # From the start of a request until that operation next succeeds
    pause: float = 0.0
    # Between two events
    watch_pause: float = 0.0
    lost_leases: int = 0
    # Closed, or still silent at the end
    ended_watches: int = 0
    # Skipped, repeated or out of order
    missed_events: int = 0
    failed_requests: int = 0
    # A lower bound, because a failed put that was applied anyway hides a lost one
    lost_writes: int = 0


def outcome_of(reports: Sequence[Report], observation: Observation) -> Outcome:
    """Return the outcome for all clients of a driver."""
    outcomes = [
        _client_outcome([report for report in reports if report.client == client], observation)
        for client in {report.client for report in reports}
    ]
    pauses, watch_pauses, *counts = zip(*outcomes, strict=True)
    total = Outcome(round(max(pauses), 2), round(max(watch_pauses), 2), *map(sum, counts))
    return total._replace(lost_writes=_lost_writes(reports, observation))


def _lost_writes(reports: Sequence[Report], observation: Observation) -> int:
    """All clients of a driver write one key, whose version also counts the trial's final put."""
    if observation.version is None:
        return 0
    timely = [
        (report.kind, report.detail) for report in reports if report.time <= observation.ended
    ]
    return max(0, timely.count(("ok", "put")) + 1 - observation.version)


def _client_outcome(reports: list[Report], observation: Observation) -> Outcome:
    began, ended, final_version, expired = observation
    timely = [report for report in reports if report.time <= ended]
    kinds = [report.kind for report in timely]
    outcome = Outcome(
        pause=_longest_pause(timely, began, ended),
        lost_leases=int("lease-lost" in kinds or reports[0].client in expired),
        failed_requests=kinds.count("failed"),
    )
    if final_version is None:
        return outcome
    events = [report for report in reports if report.kind == "event"]
    times = [began, *(event.time for event in events if began < event.time < ended), ended]
    versions = [int(event.detail) for event in events]
    skipped = max(versions) - min(versions) + 1 - len(set(versions))
    return outcome._replace(
        watch_pause=max(later - earlier for earlier, later in pairwise(times)),
        ended_watches=int("watch-ended" in kinds or max(versions) < final_version),
        missed_events=skipped + sum(later <= earlier for earlier, later in pairwise(versions)),
    )


def _longest_pause(reports: list[Report], began: float, ended: float) -> float:
    waiting_since: dict[str, float] = {}
    pauses = [0.0]
    for time, _, kind, operation in reports:
        if kind == "request":
            waiting_since.setdefault(operation, max(time, began))
        elif kind == "ok":
            pauses.append(time - waiting_since.pop(operation))
    return max(pauses + [ended - since for since in waiting_since.values()])
