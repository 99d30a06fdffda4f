"""Answers "Is my cluster healthy?" from the reports of its members, without any I/O.

The web UI and `pyetcdctl health` only display the result, so they always agree.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from pyetcd.monitoring.report import Report
from pyetcd.monitoring.tolerance import failure_tolerance
from pyetcd.parsers.sizes import size_text

HEALTHY: Final = "healthy"
# Writes work, but something needs attention.
WARNING: Final = "warning"
CRITICAL: Final = "critical"

# The first three match the alerts.
_QUOTA_SHARE: Final = 0.8
_CERTIFICATE_SECONDS: Final = 14 * 86400
_FIRST_BACKUP_SECONDS: Final = 600
# A little below the share at which `MemoryGuard` starts to refuse writes
_MEMORY_SHARE: Final = 0.7
_SLOW_DISK_SECONDS: Final = 0.1
_SKEW_SECONDS: Final = 1.0

_ALARM_REMEDIES: Final = {
    "NOSPACE": "Delete keys, or raise --quota-backend-bytes and the memory limit. The alarm then"
    " clears automatically.",
    "CORRUPT": "Replace the member that `pyetcdctl alarm list` names, which clears the alarm.",
}
_CHECK_NETWORK: Final = "Check the network, the firewall and the peer certificates."


class Observed(NamedTuple):
    """What the judging member has learned about one member."""

    id: int
    # "" if it has never started
    name: str
    is_learner: bool = False
    report: Report | None = None
    # It responded, but its release has no reports.
    is_outdated: bool = False
    # The bounds on how many seconds its clock is ahead of the judging member's
    clock_ahead: tuple[float, float] = (0.0, 0.0)

    @property
    def label(self) -> str:
        """The name for messages."""
        return self.name or f"member {self.id:x}"


class Issue(NamedTuple):
    """Something that needs attention."""

    severity: str
    # A stable name for scripts, such as "member_down"
    check: str
    text: str
    remedy: str
    # The name of the member that it concerns; "" for the whole cluster
    member: str = ""


class Verdict(NamedTuple):
    """The health of a cluster, as one member sees it."""

    status: str
    summary: str
    failure_tolerance: int
    # The most severe come first.
    issues: list[Issue]
    # Titles and values that are worth a look even if nothing is wrong
    facts: list[tuple[str, str]]


def judge(own: Report, members: Sequence[Observed]) -> Verdict:
    """Return the verdict of the member that made the report `own`."""
    reports = [it.report for it in members if it.report is not None]
    # A member that is cut off from the leader may still reach one that is not.
    newest = max([own, *reports], key=lambda it: (it.term, it.leader == it.id, it.leader))
    if newest.leader == newest.id:
        up = set(newest.responsive)
    else:
        up = {it.id for it in members if it.report or it.is_outdated} | {newest.leader}
    full = set(newest.full) | {it.id for it in reports if it.id in it.full}
    voters = {it.id for it in members if not it.is_learner}
    count = len(voters & up)
    tolerance = failure_tolerance(len(voters), len((voters & up) - full)) if newest.leader else -1

    issues = [*_cluster_issues(newest, len(voters), count), *_version_issues(members)]
    for member in members:
        name, found = member.label, []
        if member.id not in up:
            found.append(_down_issue(member, has_quorum=count > len(voters) // 2))
        elif newest.leader:
            found += _replication_issues(member, newest, [it for it in members if it.id in up])
        if member.id in full & up:
            severity = CRITICAL if tolerance < 0 else WARNING
            text = f"The disk of {name} is full, so it does not count towards the quorum."
            found.append(Issue(severity, "disk_full", text, "Free some space on it."))
        if member.report is not None:
            found += [*_resource_issues(name, member.report), *_backup_issues(name, member.report)]
        issues += [it._replace(member=name) for it in found]
    issues += _quota_issues(reports, newest)
    issues += _clock_issues(members)
    issues.sort(key=lambda it: it.severity != CRITICAL)

    worst = issues[0].severity if issues else HEALTHY
    return Verdict(
        CRITICAL if tolerance < 0 else worst,
        _summary(newest, len(voters), count, tolerance),
        tolerance,
        issues,
        [*_facts(reports or [own], tolerance)],
    )


def _summary(newest: Report, voters: int, count: int, tolerance: int) -> str:
    up = f"{count} of {voters} members {'is' if count == 1 else 'are'} up"
    if count == voters:
        up = {1: "The only member is up", 2: "Both members are up"}.get(
            voters, f"All {voters} members are up"
        )
    if count <= voters // 2:
        return f"{up}; writes have stopped, because they need {voters // 2 + 1}."
    if not newest.leader:
        return f"{up}, but writes have stopped, because there is no leader."
    if tolerance < 0:
        return f"{up}, but writes have stopped, because too many disks are full."
    if newest.alarms:
        return f"{up}, but the alarm {newest.alarms[0]} blocks writes."
    if tolerance:
        return f"{up}; writes continue if {tolerance} {'fails' if tolerance == 1 else 'fail'}."
    if voters == 1:
        return f"{up}; writes stop if it fails."
    return f"{up}; one more failure stops writes."


def _cluster_issues(newest: Report, voters: int, count: int) -> Iterator[Issue]:
    if count <= voters // 2:
        yield Issue(
            CRITICAL,
            "no_quorum",
            "No quorum is reachable from here.",
            "Start the missing members, or repair the network. Only if they are lost for good,"
            " restart a survivor with --force-new-cluster, or restore a backup.",
        )
    elif not newest.leader:
        remedy = "An election takes seconds. If this lasts, read the logs of the members."
        yield Issue(CRITICAL, "no_leader", "The cluster has no leader.", remedy)
    for alarm in newest.alarms:
        remedy = _ALARM_REMEDIES.get(alarm, "See `pyetcdctl alarm list`.")
        yield Issue(CRITICAL, "alarm", f"The alarm {alarm} is active.", remedy)


def _down_issue(member: Observed, *, has_quorum: bool) -> Issue:
    who = f"The learner {member.label}" if member.is_learner else member.label
    remove = f"`pyetcdctl member remove {member.id:x}`"
    if member.report or member.is_outdated:
        text, remedy = f"{who} is running, but does not respond to the leader.", _CHECK_NETWORK
    elif not member.name:
        text = f"{who[0].upper()}{who[1:]} was added, but has never started."
        remedy = f"Start it, or run {remove}." if has_quorum else "Start it."
    else:
        text, remedy = f"{who} is down or unreachable.", "Start it, or check its network."
        if has_quorum:
            remedy += f" If it is gone for good, run {remove}."
    return Issue(WARNING, "member_down", text, remedy)


def _replication_issues(
    member: Observed, newest: Report, up: Sequence[Observed]
) -> Iterator[Issue]:
    name, report = member.label, member.report
    if member.id in newest.lagging:
        remedy = "It catches up automatically. If this lasts, check its disk and network."
        yield Issue(WARNING, "member_behind", f"{name} is far behind the leader.", remedy)
    if report is None:
        if not member.is_outdated:
            text = f"{name} did not report its state in time, so it was not checked."
            yield Issue(WARNING, "no_report", text, f"It may be overloaded. {_CHECK_NETWORK}")
    elif report.problem:
        text = f"{name} does not serve clients: {report.problem}."
        yield Issue(WARNING, "not_ready", text, "If this lasts, read its log.")
    elif missing := [it.label for it in up if it.id not in report.responsive]:
        text = f"{name} cannot reach {', '.join(missing)}."
        yield Issue(WARNING, "disconnected", text, _CHECK_NETWORK)


def _version_issues(members: Sequence[Observed]) -> Iterator[Issue]:
    names: dict[str, list[str]] = {}
    for member in members:
        if member.report or member.is_outdated:
            version = member.report.version if member.report else "an earlier release"
            names.setdefault(version, []).append(member.label)
    if len(names) > 1:
        listed = "; ".join(f"{version} on {', '.join(it)}" for version, it in sorted(names.items()))
        remedy = "Finish the upgrade."
        if any(it.is_outdated for it in members):
            remedy += " Until then, the earlier members are only checked for being up."
        yield Issue(WARNING, "mixed_versions", f"The versions differ: {listed}.", remedy)


def _quota_issues(reports: Sequence[Report], newest: Report) -> Iterator[Issue]:
    # All members hold the same data, so only the smallest quota matters.
    fullest = max(reports, key=_quota_share, default=newest)
    if _quota_share(fullest) > _QUOTA_SHARE and "NOSPACE" not in newest.alarms:
        text = f"The data uses {_quota_share(fullest):.0%} of the quota, at which writes stop."
        yield Issue(WARNING, "quota", text, "Delete keys, or raise --quota-backend-bytes.")


def _quota_share(report: Report) -> float:
    return report.data_bytes / report.quota_bytes if report.quota_bytes else 0.0


def _resource_issues(name: str, report: Report) -> Iterator[Issue]:
    if report.memory_bytes > _MEMORY_SHARE * report.memory_limit > 0:
        yield Issue(
            WARNING,
            "memory",
            f"{name} uses {_usage(report.memory_bytes, report.memory_limit)} of memory, and refuses"
            " writes from 75% on.",
            "Raise its memory limit, or delete keys.",
        )
    if report.disk_seconds > _SLOW_DISK_SECONDS:
        yield Issue(
            WARNING,
            "slow_disk",
            f"The disk of {name} is slow: a write takes {report.disk_seconds * 1000:.0f} ms.",
            "Stop other heavy writers on it, or move --wal-dir to a faster disk.",
        )
    left = report.certificate_expiry - report.now
    if report.certificate and left < _CERTIFICATE_SECONDS:
        yield Issue(
            WARNING if left > 0 else CRITICAL,
            "certificate",
            f"The certificate {report.certificate} of {name} {_expiry(left)}.",
            "Replace the file; the member reloads it without a restart.",
        )


def _backup_issues(name: str, report: Report) -> Iterator[Issue]:
    def is_overdue(time: float, limit: float) -> bool:
        if time:
            return report.now - time > limit
        return report.backup_failures > 0 or report.uptime > _FIRST_BACKUP_SECONDS

    def since(time: float) -> str:
        return f"for {_duration(report.now - time)}" if time else "since it started"

    remedy = "Check --backup-dir; the member's log gives the reason."
    if report.backup_interval and is_overdue(report.backup_time, 2 * report.backup_interval):
        text = f"{name} has saved no backup {since(report.backup_time)}."
        yield Issue(WARNING, "backup", text, remedy)
    elif report.changes_interval:
        if is_overdue(report.changes_time, 60 + 2 * report.changes_interval):
            text = f"{name} has backed up no changes {since(report.changes_time)}."
            yield Issue(WARNING, "backup", text, remedy)


def _clock_issues(members: Sequence[Observed]) -> Iterator[Issue]:
    """Compare each clock with the median one, allowing for the delay of the network."""
    clocks = sorted((it for it in members if it.report), key=lambda it: sum(it.clock_ahead))
    for member in clocks:
        median = clocks[len(clocks) // 2]
        ahead = member.clock_ahead[0] - median.clock_ahead[1]
        behind = median.clock_ahead[0] - member.clock_ahead[1]
        if max(ahead, behind) > _SKEW_SECONDS:
            skew = f"{_duration(max(ahead, behind))} {'ahead of' if ahead > 0 else 'behind'}"
            yield Issue(
                WARNING,
                "clock_skew",
                f"The clock of {member.label} is {skew} that of {median.label}.",
                "Synchronize the clocks with NTP. Timestamps and backups depend on them.",
                member.label,
            )


def _facts(reports: Sequence[Report], tolerance: int) -> Iterator[tuple[str, str]]:
    yield "Failure tolerance", str(tolerance) if tolerance >= 0 else "none"
    fullest = max(reports, key=_quota_share)
    yield "Data", _usage(fullest.data_bytes, fullest.quota_bytes)
    largest = max(reports, key=lambda it: it.memory_bytes)
    if largest.memory_bytes:
        yield "Memory", _usage(largest.memory_bytes, largest.memory_limit)
    times = [(it.now, max(it.backup_time, it.changes_time)) for it in reports if it.backup_interval]
    if ages := [now - time for now, time in times if time]:
        yield "Last backup", f"{_duration(max(min(ages), 0))} ago"
    else:
        yield "Last backup", "none yet" if times else "not scheduled"
    if left := [it.certificate_expiry - it.now for it in reports if it.certificate]:
        yield "Certificate", _expiry(min(left))


def _usage(used: int, limit: int) -> str:
    return f"{size_text(used)} of {size_text(limit)}" if limit else size_text(used)


def _expiry(left: float) -> str:
    return f"expires in {_duration(left)}" if left > 0 else f"expired {_duration(-left)} ago"


def _duration(seconds: float) -> str:
    for size, unit in (86400, "days"), (3600, "hours"), (60, "minutes"):
        if seconds >= 2 * size:
            return f"{seconds // size:.0f} {unit}"
    return f"{seconds:.0f} s"
