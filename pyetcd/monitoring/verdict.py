"""Evaluates the cluster's health from its members' reports, without any I/O.

The web UI and `pyetcdctl health` both display the resulting verdict, so they always agree.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from pyetcd.base.parsers.sizes import size_text
from pyetcd.monitoring import cpu_meter
from pyetcd.monitoring.links import BrokenLink
from pyetcd.monitoring.quorum import Observed, Quorum, assess
from pyetcd.monitoring.report import Report
from pyetcd.monitoring.tolerance import is_quorum
from pyetcd.protocol.majority import majority_of
from raft import STALL_SECONDS

HEALTHY: Final = "healthy"
# Writes work, but something needs attention.
WARNING: Final = "warning"
CRITICAL: Final = "critical"

# The next three thresholds match those in `alerts.yaml`.
_QUOTA_SHARE: Final = 0.8
_CERTIFICATE_SECONDS: Final = 14 * 86400
_FIRST_BACKUP_SECONDS: Final = 600
# The fraction of the memory limit at which to warn, shortly before `MemoryGuard` intervenes
_MEMORY_SHARE: Final = 0.7
_SLOW_DISK_SECONDS: Final = 0.1
# About the most by which one commit advances cluster time
_LATE_EXPIRY_SECONDS: Final = 0.6
_SKEW_SECONDS: Final = 1.0
# How long a dropped audit record causes a warning
_AUDIT_DROP_SECONDS: Final = 60

_ALARM_REMEDIES: Final = {
    "NOSPACE": "Delete keys, or raise --quota-backend-bytes or the available memory, whichever the"
    " log names. The alarm then clears automatically.",
    "CORRUPT": "Replace the member that `pyetcdctl alarm list` names, which clears the alarm.",
}
# By check, the remedies that differ on a cluster from `pyetcd init`
_INIT_REMEDIES: Final = {
    "certificate": "Run `pyetcd init renew` and `pyetcd apply`.",
    "crl_mismatch": "Run `pyetcd apply`.",
    "crl_unusable": "Run `pyetcd apply`; the member's log gives the reason.",
}
_CHECK_NETWORK: Final = "Check the network, the firewall, the MTU and the peer certificates."
# The checks that can fail merely because a member responds late
_DELAY_CHECKS: Final = (
    *("no_quorum", "no_leader", "no_progress", "overloaded"),
    *("member_down", "member_behind", "no_report", "disconnected", "link_relayed"),
)


class _Labels(dict[int, str]):
    """The members' names by ID, with a fallback for one whose addition is not applied here yet."""

    def __missing__(self, member_id: int) -> str:
        return Observed(member_id, "").label


class Issue(NamedTuple):
    """A problem that needs an operator's attention, and its remedy."""

    severity: str
    # A stable name for scripts, such as "member_down"
    check: str
    text: str
    remedy: str
    # The name of the affected member, or "" for a cluster-wide issue
    member: str = ""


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
    labels = _Labels({member.id: member.label for member in members})

    issues = [*_overload_issues(quorum, labels), *_cluster_issues(quorum, members, labels[own.id])]
    issues += _alarm_issues(newest, members)
    issues += _version_issues(members)
    for member in members:
        name, found = member.label, []
        if member.id not in up or member.waiting_reason:
            found.append(_down_issue(member, members, quorum, labels, is_from_init))
        else:
            found += _storage_issues(member, quorum)
            if quorum.leader:
                found += _replication_issues(member, quorum, labels)
        if member.report is not None:
            if member.report.problem:
                text = f"{name} does not serve clients: {member.report.problem}."
                found.append(Issue(WARNING, "not_ready", text, "If this lasts, read its log."))
            found += [*_resource_issues(name, member.report), *_backup_issues(name, member.report)]
            found += _log_issues(name, member.report)
            if member.report.low_directory and member.id not in quorum.full:
                found.append(_space_issue(name, member.report))
        issues += [issue._replace(member=name) for issue in found]
    issues += _relay_issues(quorum.links, labels)
    if "NOSPACE" not in newest.alarms:
        issues += _quota_issues(members)
    issues += _restore_issues(members)
    issues += _open_api_issues(members)
    issues += _crl_issues(members)
    issues += _clock_issues(members)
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
        _summary(quorum, labels[own.id]),
        quorum.tolerance,
        issues,
        [*_facts(reports or [own], quorum.tolerance), ("Leader", leader)],
        writable=quorum.tolerance >= 0 and not (newest.alarms or own.problem or is_learner),
        links=quorum.links,
        awaits_first_backup=any(
            report.is_backup_missing and not _is_backup_overdue(report) for report in reports
        ),
    )


def _with_cpu_remedy(issue: Issue, members: Sequence[Observed], observers: Sequence[int]) -> Issue:
    """Blame a delay on the CPU if the affected member, or one that observes it, is short of CPU."""
    affected = [member for member in members if issue.member in ("", member.label)]
    # A shortage elsewhere does not explain a member that is down, paused or without data.
    are_running = issue.check not in ("member_down", "no_quorum") or all(
        member.report for member in affected
    )
    names = [
        member.label
        for member in members
        if member.report and member.report.is_short_of_cpu
        if member in affected or member.id in observers
    ]
    if issue.check not in _DELAY_CHECKS or not are_running or not names:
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


def _overload_issues(quorum: Quorum, labels: _Labels) -> Iterator[Issue]:
    if quorum.is_overloaded:
        leader = labels[quorum.leader]
        text = (
            f"All followers are behind: the uplink of {leader} is too slow, or the load too high."
        )
        remedy = f"Check the network of {leader}, and look for heavy writers with `pyetcdctl top`."
        yield Issue(CRITICAL if quorum.tolerance < 0 else WARNING, "overloaded", text, remedy)


def _cluster_issues(quorum: Quorum, members: Sequence[Observed], own_name: str) -> Iterator[Issue]:
    if quorum.is_cut_off:
        text = f"{own_name} has no leader, although other members have one."
        remedy = f"Use another member's endpoint. {_CHECK_NETWORK}"
        yield Issue(CRITICAL, "no_leader", text, remedy, own_name)
    elif quorum.is_far_behind:
        text = f"{own_name} receives committed writes too late, or not at all."
        remedy = "Use another member's endpoint, and check this member's disk, CPU and network."
        if quorum.is_overloaded:
            remedy = "Use the leader's endpoint."
        yield Issue(CRITICAL, "no_progress", text, remedy, own_name)
    elif not quorum.is_reachable:
        remedy = "Start the missing members, or repair the network."
        with_data = {member.id for member in members if not (member.name and member.waiting_reason)}
        if not is_quorum(quorum.voters, with_data):
            remedy = "Too many members have no data, so restart them with their old disks."
        yield Issue(
            CRITICAL,
            "no_quorum",
            "No quorum is reachable from here.",
            f"{remedy} Only if they are lost for good, restart a survivor with"
            " --force-new-cluster, or restore a backup.",
        )
    elif not quorum.leader:
        remedy = "An election takes seconds. If this lasts, read the logs of the members."
        yield Issue(CRITICAL, "no_leader", "The cluster has no leader.", remedy)
    elif quorum.tolerance < 0 and is_quorum(quorum.voters, quorum.working):
        remedy = "Check the disks, the CPUs and the network of all members."
        yield Issue(CRITICAL, "no_progress", "Writes are not being committed.", remedy)


def _alarm_issues(newest: Report, members: Sequence[Observed]) -> Iterator[Issue]:
    for alarm in newest.alarms:
        owners = [member for member in members if f"{alarm} {member.id:x}" in newest.alarm_owners]
        text = f"The alarm {alarm} is active."
        if owners:
            text += f" It was raised for {', '.join(member.label for member in owners)}."
        for owner in owners:
            if alarm == "NOSPACE" and (report := owner.report) and report.memory_limit:
                quota = size_text(report.quota_bytes)
                text += f" {owner.label} has a quota of {quota} and {_memory_text(report)}."
        remedy = _ALARM_REMEDIES.get(alarm, "See `pyetcdctl alarm list`.")
        if alarm == "NOSPACE" and (names := _fragmented(owners)):
            remedy = f"{_restart_remedy(names)} The alarm then clears automatically."
        yield Issue(CRITICAL, "alarm", text, remedy, owners[0].label if len(owners) == 1 else "")


def _down_issue(
    member: Observed,
    members: Sequence[Observed],
    quorum: Quorum,
    labels: _Labels,
    is_from_init: bool,
) -> Issue:
    has_quorum = quorum.is_reachable
    peers = [other.label for other in members if other.report and member.id in other.report.reached]
    who = f"The learner {member.label}" if member.is_learner else member.label
    remove = f"`pyetcdctl member remove {member.id:x}`"
    lost = [(link.source, link.target) for link in quorum.links if not link.relay]
    one_way = [
        f"{labels[source]} cannot reach {labels[target]}."
        for source, target in lost
        if member.id in (source, target) and (target, source) not in lost
    ]
    if member.waiting_reason:
        text = f"{who} is running, but has no data and is waiting: {member.waiting_reason}."
        remedy = "If it had data before, check that its disk is mounted."
    elif member.is_frozen:
        text = f"{who} is down or unreachable: it accepts connections, but does not respond."
        remedy = "Its process is probably paused or starved of CPU. Resume or restart it."
    elif one_way:
        text = f"{who} is running, but is cut off by a one-way partition. {' '.join(one_way)}"
        remedy = _CHECK_NETWORK
    elif member.report or member.is_outdated:
        text, remedy = f"{who} is running, but does not respond to the leader.", _CHECK_NETWORK
    elif peers and quorum.newest.id == quorum.leader:
        text = f"{who} is connected to {', '.join(peers)}, but not to the leader."
        remedy = _CHECK_NETWORK
    elif not member.name:
        text = f"{who[0].upper()}{who[1:]} was added, but has never started."
        remedy = f"Start it, or run {remove}." if has_quorum else "Start it."
        if is_from_init:
            remedy = "Run `pyetcd apply`, which starts it or says how to remove it."
    else:
        text, remedy = f"{who} is down or unreachable.", "Start it, or check its network."
        if has_quorum and is_from_init:
            move = f"`pyetcd init move {member.name}=HOST`"
            remedy += f" To replace its machine, run {move} and `pyetcd apply`."
        elif has_quorum:
            remedy += f" If it is gone for good, run {remove}."
    return Issue(WARNING, "member_down", text, remedy)


def _storage_issues(member: Observed, quorum: Quorum) -> Iterator[Issue]:
    """Explain why a running member stores new entries slowly, or not at all."""
    name, report = member.label, member.report
    have_writes_stopped = quorum.tolerance < 0 and not quorum.is_far_behind
    severity = CRITICAL if have_writes_stopped and not member.is_learner else WARNING
    consequence = "" if member.is_learner else ", so it does not count towards the quorum"
    if member.id in quorum.full:
        text = f"The disk of {name} is full{consequence}."
        yield Issue(severity, "disk_full", text, "Free some space on it.")
    elif member.id in quorum.stalled:
        text = f"The disk of {name} hangs{consequence}."
        remedy = f"A write has taken over {STALL_SECONDS:g} s. Check the volume and the kernel log."
        yield Issue(severity, "disk_stalled", text, remedy)
    else:
        if member.id in quorum.behind and not quorum.is_overloaded:
            text = f"{name} is far behind the leader{consequence}."
            remedy = "If it does not catch up soon, check its disk, CPU and network, and the MTU."
            yield Issue(severity, "member_behind", text, remedy)
        if report is not None and report.disk_seconds > _SLOW_DISK_SECONDS:
            text = f"The disk of {name} is slow: a write takes {report.disk_seconds * 1000:.0f} ms."
            if member.id in quorum.too_slow and len(quorum.voters) > 1 and not member.is_learner:
                text += " That is too long to elect a new leader until all members are upgraded."
            if report.disk_seconds > _LATE_EXPIRY_SECONDS and not member.is_learner:
                text += " While commits take this long, leases and TTLs expire late."
            remedy = "Stop other heavy writers on it, or move --wal-dir to a faster disk."
            yield Issue(WARNING, "slow_disk", text, remedy)


def _replication_issues(member: Observed, quorum: Quorum, labels: _Labels) -> Iterator[Issue]:
    name, report = member.label, member.report
    lost = [link.target for link in quorum.links if link.source == member.id and not link.relay]
    if report is None:
        if not member.is_connected:
            text = f"{name} is unreachable from here, so it was not checked."
            yield Issue(WARNING, "no_report", text, _CHECK_NETWORK)
        elif not member.is_outdated:
            text = f"{name} did not report its state in time, so it was not checked."
            remedy = f"It may be overloaded or short of CPU. {_CHECK_NETWORK}"
            if member.is_frozen:
                remedy = (
                    "It accepts connections, so it is probably overloaded or short of CPU. If its"
                    " log shows neither, check the MTU."
                )
            yield Issue(WARNING, "no_report", text, remedy)
        return
    missing = [labels[target] for target in lost if target in quorum.up - report.reached]
    if missing and not report.problem:
        text = f"{name} cannot reach {', '.join(missing)}."
        yield Issue(WARNING, "disconnected", text, _CHECK_NETWORK)


def _relay_issues(links: Sequence[BrokenLink], labels: _Labels) -> Iterator[Issue]:
    """Warn about each relayed link, only once if both directions have the same relay."""
    for source, target, relay in links:
        if not relay:
            continue
        ends, member = f"from {labels[source]} to {labels[target]}", labels[source]
        if BrokenLink(target, source, relay) in links:
            if (labels[source], source) > (labels[target], target):
                continue
            ends, member = f"between {labels[source]} and {labels[target]}", ""
        text = f"The link {ends} is down, so {labels[relay]} relays its messages."
        remedy = f"{_CHECK_NETWORK} Keep {labels[relay]} running until the link is repaired."
        yield Issue(WARNING, "link_relayed", text, remedy, member)


def _version_issues(members: Sequence[Observed]) -> Iterator[Issue]:
    names: dict[str, list[str]] = {}
    for member in members:
        if member.report or member.is_outdated:
            version = member.report.version if member.report else "an earlier release"
            names.setdefault(version, []).append(member.label)
    if len(names) > 1:
        listed = "; ".join(
            f"{version} on {', '.join(labels)}" for version, labels in sorted(names.items())
        )
        remedy = "Finish the upgrade."
        if any(observed.is_outdated for observed in members):
            remedy += " Until then, the earlier members are only checked for being up."
        yield Issue(WARNING, "mixed_versions", f"The versions differ: {listed}.", remedy)


def _quota_issues(members: Sequence[Observed]) -> Iterator[Issue]:
    """Warn once for each setting that limits a nearly full member, naming those members."""
    shares: dict[str, list[tuple[str, float]]] = {}
    for member in members:
        if (report := member.report) and (share := _quota_share(report)) > _QUOTA_SHARE:
            shares.setdefault(_quota_setting(report), []).append((member.label, share))
    for setting, limited in shares.items():
        names, largest = [name for name, _ in limited], max(share for _, share in limited)
        text = f"The data uses {largest:.0%} of the quota, at which writes stop."
        remedy = f"Delete keys, or raise {setting} on {', '.join(names)}."
        if {*names} <= {*_fragmented(members)}:
            remedy = _restart_remedy(names)
        yield Issue(WARNING, "quota", text, remedy, names[0] if len(names) == 1 else "")


def _fragmented(members: Sequence[Observed]) -> list[str]:
    return [member.label for member in members if member.report and member.report.is_fragmented]


def _restart_remedy(names: Sequence[str]) -> str:
    order = ", one at a time," if len(names) > 1 else ""
    return f"Restart {', '.join(names)}{order} to get the full quota back."


def _quota_setting(report: Report) -> str:
    if report.quota_setting:
        return report.quota_setting
    return "--quota-backend-bytes" + (" or the memory limit" if report.memory_limit else "")


def _quota_share(report: Report) -> float:
    return report.data_bytes / report.quota_bytes if report.quota_bytes else 0.0


def _memory_text(report: Report) -> str:
    if report.machine_memory:
        return f"a machine with {size_text(report.machine_memory)} of memory"
    return f"a memory limit of {size_text(report.memory_limit)}"


def _space_issue(name: str, report: Report) -> Issue:
    free = size_text(report.low_free_bytes)
    text = f"The disk of {name} is nearly full: {report.low_directory} has {free} of space left."
    return Issue(WARNING, "disk_space", text, "Free some space on it, or enlarge it.")


def _memory_issue(name: str, report: Report) -> Issue:
    if report.is_fragmented:
        text = (
            f"The memory of {name} is fragmented: it uses {size_text(report.memory_bytes)} for"
            f" {size_text(report.data_bytes)} of data, and has lowered its quota to"
            f" {size_text(report.quota_bytes)}."
        )
        return Issue(WARNING, "memory", text, _restart_remedy([name]))
    if report.machine_memory:
        text = (
            f"{name} uses {size_text(report.memory_bytes)} on {_memory_text(report)}, which can"
            f" spare about {size_text(report.memory_limit)}. Near that amount, it delays or rejects"
            " writes."
        )
        return Issue(WARNING, "memory", text, "Add memory to the machine, or delete keys.")
    usage = _usage(report.memory_bytes, report.memory_limit)
    text = f"{name} uses {usage} of memory. Near the limit, it delays or rejects writes."
    return Issue(WARNING, "memory", text, "Raise its memory limit, or delete keys.")


def _resource_issues(name: str, report: Report) -> Iterator[Issue]:
    if report.cpu_starved_share:
        text = cpu_meter.describe_starvation(name, report.cpu_starved_share)
        yield Issue(WARNING, "cpu", text, cpu_meter.REMEDY)
    if report.is_fragmented or report.memory_bytes > _MEMORY_SHARE * report.memory_limit > 0:
        yield _memory_issue(name, report)
    if report.restart_problem:
        text = f"{name} could not start again, because {report.restart_problem}."
        remedy = "Before it restarts, install the program again, for example with pyetcd apply."
        yield Issue(WARNING, "program", text, remedy)
    if report.is_reload_failing:
        text = f"{name} cannot reload its certificates or CRLs, so it still uses the earlier ones."
        remedy = "Check the files and their disk; the member's log gives the reason."
        yield Issue(WARNING, "certificate_reload", text, remedy)
    left = report.certificate_expiry - report.now
    if report.certificate and left < _CERTIFICATE_SECONDS:
        yield Issue(
            WARNING if left > 0 else CRITICAL,
            "certificate",
            f"The certificate {report.certificate} of {name} {_expiry(left)}.",
            "Replace the file; the member reloads it without a restart.",
        )


def _is_overdue(report: Report, time: float, limit: float) -> bool:
    if time:
        return report.now - time > limit
    return report.backup_failures > 0 or report.uptime > _FIRST_BACKUP_SECONDS


def _is_backup_overdue(report: Report) -> bool:
    interval = report.backup_interval
    return bool(interval) and _is_overdue(report, report.backup_time, 2 * interval)


def _backup_issues(name: str, report: Report) -> Iterator[Issue]:
    def since(time: float) -> str:
        return f"for {_duration(report.now - time)}" if time else "since it started"

    location = report.backup_location or "--backup-dir"
    if report.is_pruning_failing:
        text = f"{name} cannot delete its expired backups from {location}."
        remedy = "Check the permissions and any retention lock; the member's log gives the reason."
        yield Issue(WARNING, "backup_space", text, remedy)
    remedy = f"Check {location}; the member's log gives the reason."
    if _is_backup_overdue(report):
        text = f"{name} has saved no backup {since(report.backup_time)}."
        yield Issue(WARNING, "backup", text, remedy)
    elif report.is_backup_missing:
        text = f"The --backup-dir of {name} has no backup of this cluster yet."
        yield Issue(WARNING, "backup", text, "Wait for the member to save one, or check its log.")
    elif report.changes_interval:
        if _is_overdue(report, report.changes_time, 60 + 2 * report.changes_interval):
            text = f"{name} has backed up no changes {since(report.changes_time)}."
            yield Issue(WARNING, "backup", text, remedy)
    remedy = (
        "If the backups of replaced branches take the space, delete them with `pyetcdctl snapshot"
        " prune DIR`. Otherwise, enlarge the disk, or move --backup-dir to another one."
    )
    if report.are_backups_paused:
        text = f"{name} has paused its backups for lack of disk space."
        yield Issue(WARNING, "backup_space", text, remedy)
    elif report.backups_shortened_to:
        period = _duration(max(report.now - report.backups_shortened_to, 0))
        text = (
            f"{name} deletes backups early for lack of disk space, so it can restore only the"
            f" last {period}."
        )
        yield Issue(WARNING, "backup_space", text, remedy)
    elif report.is_backup_space_low:
        text = f"{name} is low on disk space, and will delete backups early if it needs more."
        yield Issue(WARNING, "backup_space", text, remedy)


def _log_issues(name: str, report: Report) -> Iterator[Issue]:
    if report.is_log_failing:
        remedy = "Check the disk or the program that receives its --log-outputs, by default stderr."
        yield Issue(WARNING, "log", f"{name} cannot write its log.", remedy)
    dropped = f"has dropped {report.audit_drops} audit records since it started"
    if report.is_audit_failing:
        text = (
            f"{name} cannot write its audit log{f', and {dropped}' if report.audit_drops else ''}."
        )
        remedy = "Check --audit-log-output and its disk; the member's log gives the reason."
        yield Issue(WARNING, "audit_log", text, remedy)
    elif report.audit_drops and report.now - report.audit_drop_time < _AUDIT_DROP_SECONDS:
        remedy = "Look for a flood of requests in the audit log, or give it a faster output."
        yield Issue(WARNING, "audit_log", f"{name} {dropped}.", remedy)


def _restore_issues(members: Sequence[Observed]) -> Iterator[Issue]:
    if names := [
        member.label for member in members if member.report and member.report.is_restore_ambiguous
    ]:
        yield Issue(
            WARNING,
            "ambiguous_restore",
            f"The --backup-dir of {', '.join(names)} also holds backups of another cluster, so a"
            " restore would not choose this one.",
            "List them with `pyetcdctl snapshot status`. Restore them if this cluster has lost"
            " its data; otherwise, move them away.",
        )


def _open_api_issues(members: Sequence[Observed]) -> Iterator[Issue]:
    names: dict[str, list[str]] = {}
    for member in members:
        if member.report and member.report.open_api:
            names.setdefault(member.report.open_api, []).append(member.label)
    for warning, labels in names.items():
        text = f"Only one API requires a login on {', '.join(labels)}."
        yield Issue(WARNING, "open_api", text, warning[:1].upper() + warning[1:])


def _crl_issues(members: Sequence[Observed]) -> Iterator[Issue]:
    reports = [(member.label, member.report) for member in members if member.report]
    for port in ("client", "peer"):
        names: dict[str, list[str]] = {}
        for name, report in reports:
            if summary := report.client_crl if port == "client" else report.peer_crl:
                names.setdefault(summary, []).append(name)
            if port in report.unusable_crls:
                text = (
                    f"The --{port}-crl-file of {name} is unreadable, incomplete or outdated, so"
                    " earlier revocations still apply."
                )
                remedy = "Install the current, complete CRL; the member's log gives the reason."
                yield Issue(WARNING, "crl_unusable", text, remedy, name)
        if len(names) > 1:
            listed = "; ".join(f"{crl} on {', '.join(labels)}" for crl, labels in names.items())
            text = f"The members have different {port} CRLs: {listed}."
            remedy = f"Give every member the same --{port}-crl-file."
            yield Issue(WARNING, "crl_mismatch", text, remedy)


def _clock_issues(members: Sequence[Observed]) -> Iterator[Issue]:
    """Compare each member's clock with the median, allowing for network latency."""
    clocks = sorted(
        (observed for observed in members if observed.report),
        key=lambda observed: sum(observed.clock_ahead),
    )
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
    largest = max(reports, key=lambda report: report.memory_bytes)
    if largest.memory_bytes:
        yield "Memory", _usage(largest.memory_bytes, largest.machine_memory or largest.memory_limit)
    times = [
        (report.now, max(report.backup_time, report.changes_time))
        for report in reports
        if report.backup_interval
    ]
    if ages := [now - time for now, time in times if time]:
        yield "Last backup", f"{_duration(max(min(ages), 0))} ago"
    else:
        yield "Last backup", "none yet" if times else "not scheduled"
    if left := [report.certificate_expiry - report.now for report in reports if report.certificate]:
        yield "Certificate", _expiry(min(left))
    if drops := sum(report.audit_drops for report in reports):
        yield "Audit log", f"{drops} records dropped"


def _usage(used: int, limit: int) -> str:
    return f"{size_text(used)} of {size_text(limit)}" if limit else size_text(used)


def _expiry(left: float) -> str:
    return f"expires in {_duration(left)}" if left > 0 else f"expired {_duration(-left)} ago"


def _duration(seconds: float) -> str:
    for size, unit in (86400, "days"), (3600, "hours"), (60, "minutes"):
        if seconds >= 2 * size:
            return f"{seconds // size:.0f} {unit}"
    return f"{seconds:.0f} s"
