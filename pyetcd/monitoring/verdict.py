"""Evaluates the cluster's health from its members' reports, without any I/O.

The web UI and `pyetcdctl health` both display the resulting verdict, so they always agree.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from pyetcd.base.parsers.plain_text import plain_text
from pyetcd.monitoring import cpu_meter
from pyetcd.monitoring.issues.connections import (
    copy_issues,
    down_issue,
    fork_issues,
    relay_issues,
    replication_issues,
)
from pyetcd.monitoring.issues.issue import (
    CRITICAL,
    HEALTHY,
    WARNING,
    Issue,
    Labels,
    duration_text,
    expiry_text,
    usage_text,
)
from pyetcd.monitoring.issues.resources import (
    alarm_issues,
    quota_issues,
    quota_share,
    resource_issues,
    space_issue,
    storage_issues,
)
from pyetcd.monitoring.issues.upkeep import (
    backup_issues,
    clock_issues,
    crl_issues,
    file_issues,
    is_backup_overdue,
    log_issues,
    open_api_issues,
    restore_issues,
    version_issues,
)
from pyetcd.monitoring.issues.writes import cluster_issues, overload_issues
from pyetcd.monitoring.links import BrokenLink
from pyetcd.monitoring.quorum import Observed, Quorum, assess
from pyetcd.monitoring.report import Report
from pyetcd.protocol.majority import majority_of

# By check, the remedies that differ on a cluster from `pyetcd init`
_INIT_REMEDIES: Final = {
    "certificate": "Run `pyetcd init renew` and `pyetcd apply`.",
    "crl_mismatch": "Run `pyetcd apply`.",
    "crl_unusable": "Run `pyetcd apply`; the member's log gives the reason.",
}
# The checks that can fail merely because a member responds late
_DELAY_CHECKS: Final = (
    *("no_quorum", "no_leader", "no_progress", "overloaded"),
    *("member_down", "member_behind", "no_report", "disconnected", "link_relayed"),
)


class Verdict(NamedTuple):
    status: str
    summary: str
    failure_tolerance: int
    # Sorted with the most severe first
    issues: list[Issue]
    # Labeled figures that are shown even if nothing is wrong
    facts: list[tuple[str, str]]
    # Whether a write through the evaluating member would succeed
    writable: bool
    links: list[BrokenLink]
    # Whether a member has yet to save its first backup, which has not failed and is not overdue
    awaits_first_backup: bool


def judge(own: Report, members: Sequence[Observed], *, is_from_init: bool = False) -> Verdict:
    """Return the verdict as seen by the member whose report is `own`.

    On a cluster from `pyetcd init`, no remedy bypasses the administrator's folder.
    """
    reports = [observed.report for observed in members if observed.report is not None]
    quorum = assess(own, members)
    newest, up = quorum.newest, quorum.up
    labels = Labels({member.id: member.label for member in members})
    own_name = labels[own.id]

    issues = [*overload_issues(quorum, labels), *cluster_issues(quorum, members, own_name)]
    issues += alarm_issues(newest, members)
    issues += version_issues(members)
    for member in members:
        name, found = member.label, []
        if member.id not in up or member.waiting_reason:
            down = down_issue(member, members, quorum, labels, own_name, is_from_init=is_from_init)
            found.append(down)
        else:
            found += storage_issues(member, quorum)
            if quorum.leader:
                found += replication_issues(member, quorum, labels, own_name)
        if member.report is not None:
            if member.report.problem:
                text = f"{name} does not serve clients: {plain_text(member.report.problem)}."
                found.append(Issue(WARNING, "not_ready", text, "If this lasts, read its log."))
            found += [*resource_issues(name, member.report), *file_issues(name, member.report)]
            found += [*backup_issues(name, member.report), *log_issues(name, member.report)]
            if member.report.low_directory and member.id not in quorum.full:
                found.append(space_issue(name, member.report))
        issues += [issue._replace(member=name) for issue in found]
    issues += relay_issues(quorum.links, labels)
    issues += fork_issues(members)
    issues += copy_issues(members)
    if "NOSPACE" not in newest.alarms:
        issues += quota_issues(members)
    issues += restore_issues(members)
    issues += open_api_issues(members)
    issues += crl_issues(members)
    issues += clock_issues(members)
    issues = [_with_cpu_remedy(issue, members, (own.id, quorum.leader)) for issue in issues]
    if is_from_init:
        issues = [
            issue._replace(remedy=_INIT_REMEDIES.get(issue.check, issue.remedy)) for issue in issues
        ]
    issues.sort(key=lambda issue: issue.severity != CRITICAL)

    is_learner = any(member.is_learner for member in members if member.id == own.id)
    leader = labels[quorum.leader] if quorum.leader else "none"
    worst = issues[0].severity if issues else HEALTHY
    return Verdict(
        CRITICAL if quorum.tolerance < 0 else worst,
        _summary(quorum, own_name),
        quorum.tolerance,
        issues,
        [*_facts(reports or [own], quorum.tolerance), *_last_start(members), ("Leader", leader)],
        writable=quorum.tolerance >= 0 and not (newest.alarms or own.problem or is_learner),
        links=quorum.links,
        awaits_first_backup=any(
            report.is_backup_missing and not is_backup_overdue(report) for report in reports
        ),
    )


def _with_cpu_remedy(issue: Issue, members: Sequence[Observed], observers: Sequence[int]) -> Issue:
    """Blame a delay on the CPU if the affected member, or one that observes it, is short of CPU."""
    affected = [member for member in members if issue.member in ("", member.label)]
    # A shortage elsewhere does not explain a member that is down, paused or without data.
    are_running = issue.check not in ("member_down", "no_quorum") or all(
        member.report for member in affected
    )
    is_explained = issue.check == "no_report" and any(
        member.failure and not member.failure.may_be_delay for member in affected
    )
    names = [
        member.label
        for member in members
        if member.report and member.report.is_short_of_cpu
        if member in affected or member.id in observers
    ]
    if issue.check not in _DELAY_CHECKS or not are_running or is_explained or not names:
        return issue
    cause = f"The likely cause is a shortage of CPU on {', '.join(names)}."
    return issue._replace(remedy=f"{cause} {cpu_meter.REMEDY}")


def _summary(quorum: Quorum, own_name: str) -> str:
    if quorum.is_cut_off:
        return f"{own_name} cannot reach the leader, so writes through it have stopped."
    if quorum.is_far_behind:
        return f"{own_name} is far behind the leader, so writes through it have stopped."
    voters, count, tolerance = len(quorum.voters), len(quorum.voters & quorum.up), quorum.tolerance
    up = f"{count} of {voters} members {'is' if count == 1 else 'are'} up"
    if count == voters:
        up = {1: "The only member is up", 2: "Both members are up"}.get(
            voters, f"All {voters} members are up"
        )
    if not quorum.is_reachable:
        return f"{up}; writes have stopped, because they need {majority_of(voters)}."
    if tolerance < 0:
        return f"{up}, but writes have stopped, because {_obstacle(quorum)}."
    if quorum.newest.alarms:
        return f"{up}, but the alarm {quorum.newest.alarms[0]} blocks writes."
    if tolerance:
        return f"{up}; writes continue if {tolerance} {'fails' if tolerance == 1 else 'fail'}."
    if voters == 1:
        return f"{up}; writes stop if it fails."
    return f"{up}; one more failure stops writes."


def _obstacle(quorum: Quorum) -> str:
    running = quorum.voters & quorum.up
    if running & quorum.stalled:
        return "too few disks are working"
    if not quorum.leader:
        return "there is no leader"
    if quorum.is_overloaded:
        return "all followers are behind"
    return "too many disks are full" if running & quorum.full else "too few members store them"


def _last_start(members: Sequence[Observed]) -> Iterator[tuple[str, str]]:
    """Name the member that started last, which reveals one that keeps crashing."""
    if uptimes := [(member.report.uptime, member.label) for member in members if member.report]:
        uptime, name = min(uptimes)
        yield "Last start", f"{duration_text(max(uptime, 0))} ago ({name})"


def _facts(reports: Sequence[Report], tolerance: int) -> Iterator[tuple[str, str]]:
    yield "Failure tolerance", str(tolerance) if tolerance >= 0 else "none"
    fullest = max(reports, key=quota_share)
    yield "Data", usage_text(fullest.data_bytes, fullest.quota_bytes)
    largest = max(reports, key=lambda report: report.memory_bytes)
    if largest.memory_bytes:
        yield (
            "Memory",
            usage_text(largest.memory_bytes, largest.machine_memory or largest.memory_limit),
        )
    times = [
        (report.now, max(report.backup_time, report.changes_time))
        for report in reports
        if report.backup_interval
    ]
    if ages := [now - time for now, time in times if time]:
        yield "Last backup", f"{duration_text(max(min(ages), 0))} ago"
    else:
        yield "Last backup", "none yet" if times else "not scheduled"
    if left := [report.certificate_expiry - report.now for report in reports if report.certificate]:
        yield "Certificate", expiry_text(min(left))
    if drops := sum(report.audit_drops for report in reports):
        yield "Audit log", f"{drops} records dropped"
