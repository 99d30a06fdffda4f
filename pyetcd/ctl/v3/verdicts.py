"""Combines the verdicts of several members into the one that `health` prints. Does no I/O."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, TypeAlias

from pyetcd.base.parsers.urls import endpoint_without_credentials
from pyetcd.ctl.v3.cluster_identity import Conflict
from pyetcd.ctl.v3.public_pages import Page

Issue: TypeAlias = dict[str, Any]

_STATUSES: Final = ("healthy", "warning", "critical")
# What a member that has lost touch with a working cluster says about the others, or about writes
_EFFECTS_OF_ISOLATION: Final = frozenset(
    (
        *("no_quorum", "no_leader", "no_progress", "overloaded"),
        *("member_down", "member_behind", "no_report", "disconnected", "link_relayed"),
    )
)


def sees_leader(verdict: Page) -> bool:
    return not any(issue["check"] in ("no_quorum", "no_leader") for issue in verdict["issues"])


def combine(verdicts: Mapping[str, Page], conflicts: Sequence[Conflict]) -> Page:
    """Return the most credible of the verdicts by URL, with the issues that only others have.

    No member sees every problem; for example, none can tell that its own peer port is blocked.
    """
    best, *others = sorted(verdicts.values(), key=_credibility, reverse=True)
    subjects = _by_subject(best["issues"])
    for other in others:
        issues = _of_isolated(other) if _is_isolated(other, best) else other["issues"]
        # Each member describes the same problem in other words, so keep one description.
        for subject, found in _by_subject(issues).items():
            subjects[subject] = max(subjects.get(subject, []), found, key=_weight)
    issues = [issue for found in subjects.values() for issue in found]
    combined = dict(best)
    if conflicts:
        issues.insert(0, _conflict_issue(verdicts, conflicts))
        if _is_critical(issues[0]):
            combined["summary"] = "The endpoints belong to different clusters."
    combined["issues"] = sorted(issues, key=_is_critical, reverse=True)
    if best["status"] in _STATUSES and issues:
        worst = "critical" if any(map(_is_critical, issues)) else "warning"
        combined["status"] = max(best["status"], worst, key=_STATUSES.index)
    return combined


def _credibility(verdict: Page) -> tuple[bool, bool, int]:
    """Return a sort key that is highest for the most credible verdict.

    First prefer verdicts from members that see a leader. Then prefer the lowest failure tolerance
    that is not negative (a negative one means that there is no quorum).
    """
    tolerance = verdict["failure_tolerance"]
    return sees_leader(verdict), tolerance >= 0, -tolerance


def _is_isolated(verdict: Page, best: Page) -> bool:
    """Return whether a member lacks the leader or the working writes that `best` has."""
    lacks_writes = verdict["failure_tolerance"] < 0 <= best["failure_tolerance"]
    return lacks_writes or (sees_leader(best) and not sees_leader(verdict))


def _of_isolated(verdict: Page) -> list[Issue]:
    """Return an isolated member's issues as warnings, with one for all that it cannot reach."""
    name = verdict.get("member", "")
    isolation = {
        "check": "disconnected",
        "text": f"{name} is running, but reports: {verdict.get('summary', '')}",
        "remedy": f"Its own clients cannot write. Read the log of {name}.",
        "member": name,
    }
    rest = [issue for issue in verdict["issues"] if issue["check"] not in _EFFECTS_OF_ISOLATION]
    return [issue | {"severity": "warning"} for issue in (isolation, *rest)]


def _by_subject(issues: Sequence[Issue]) -> dict[tuple[str, str], list[Issue]]:
    subjects: dict[tuple[str, str], list[Issue]] = {}
    for issue in issues:
        subjects.setdefault((issue["check"], issue.get("member", "")), []).append(issue)
    return subjects


def _weight(issues: Sequence[Issue]) -> tuple[bool, int]:
    return any(map(_is_critical, issues)), len(issues)


def _is_critical(issue: Issue) -> bool:
    return issue.get("severity") == "critical"


def _conflict_issue(verdicts: Mapping[str, Page], conflicts: Sequence[Conflict]) -> Issue:
    """Return the issue for several clusters, which is critical if two of them accept writes."""

    def label(url: str) -> str:
        return f"{endpoint_without_credentials(url)} ({verdicts[url]['member']})"

    are_both_working = any(
        all(verdicts[url]["failure_tolerance"] >= 0 for url in conflict.urls)
        for conflict in conflicts
    )
    text = " ".join(
        f"{' and '.join(map(label, conflict.urls))} are not in the same cluster:"
        f" {conflict.observation}."
        for conflict in conflicts
    )
    return {
        "severity": "critical" if are_both_working else "warning",
        "check": "different_clusters",
        "text": text,
        "remedy": "Clients with these endpoints see different data. Correct the endpoints, or stop"
        " the members that do not belong, but keep their data until you have compared it.",
        "member": "",
    }
