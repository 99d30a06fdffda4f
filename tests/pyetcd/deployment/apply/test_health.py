"""Which differences between two verdicts count as a change for the worse."""

import re

import pytest

from pyetcd.deployment.apply.health import Health, Issue, find_regressions
from pyetcd.monitoring.quorum import Observed
from pyetcd.monitoring.report import Report
from pyetcd.monitoring.verdict import judge
from scripts.harness.releases import ROOT

NEARLY_FULL = Issue("warning", "quota", "The data uses 85% of the quota, at which writes stop.")
OVERFULL = Issue("warning", "quota", "The data uses 130% of the quota.", "a")
ALARM = Issue("critical", "alarm", "The alarm NOSPACE is active.", "b")


def issue(check: str, member: str = "", severity: str = "warning") -> Issue:
    return Issue(severity, check, "", member)


@pytest.mark.parametrize(
    ("before", "after", "is_worse"),
    [
        (None, NEARLY_FULL, True),
        (NEARLY_FULL, NEARLY_FULL._replace(member="b"), False),
        (NEARLY_FULL, OVERFULL, True),
        (NEARLY_FULL, ALARM, True),
        (ALARM, NEARLY_FULL, False),
        (ALARM, ALARM, False),
        (None, ALARM._replace(member="faulty"), True),
        (issue("memory", "b"), ALARM, True),
        (issue("memory"), issue("backup"), True),
        (None, issue("member_down", "b"), True),
        (None, issue("member_down", "faulty"), False),
        (issue("member_down", "b"), issue("disk_full", "b"), False),
        (issue("backup_space", "b"), issue("disk_full", "b"), False),
        (issue("slow_disk", "b"), issue("member_down", "b"), True),
        (issue("memory", "a"), issue("backup", "a"), True),
        (issue("backup", "b"), issue("backup", "a"), True),
        (issue("certificate", "a"), issue("certificate", "a", "critical"), True),
        (issue("certificate", "a", "critical"), issue("certificate", "a"), False),
    ],
)
def test_only_a_new_or_more_severe_issue_counts(
    before: Issue | None, after: Issue, is_worse: bool
) -> None:
    known = issue("backup", "c")
    earlier = Health("", "", 1, (known, before) if before else (known,))
    later = Health("", "", 1, (known, after))
    assert find_regressions(earlier, later, "a", ["faulty"]) == ([after] if is_worse else [])


def test_every_documented_check_counts_unless_no_change_is_to_blame_for_it() -> None:
    table = (ROOT / "pyetcd/monitoring/health.md").read_text().partition("| `check` |")[2]
    checks = re.findall(r"\w+", " ".join(re.findall(r"^\| (`.*?) \|", table, re.MULTILINE)))
    healthy = Health("", "", 1)
    issues = tuple(issue(check, "a") for check in checks)
    found = find_regressions(healthy, healthy._replace(issues=issues))
    excused = {"mixed_versions", "crl_mismatch", "slow_disk", "clock_skew", "backup_space"}
    excused |= {"disk_space", "cpu", "member_copy", "auth_disabled", "backup_encryption"}
    assert {*checks} - {regression.check for regression in found} == excused


@pytest.mark.parametrize(("data_bytes", "stops_writes"), [(99, False), (100, True), (130, True)])
def test_the_share_of_the_quota_is_read_from_the_real_verdict(
    data_bytes: int, stops_writes: bool
) -> None:
    report = Report(id=1, data_bytes=data_bytes, quota_bytes=100)
    issues = judge(report, [Observed(1, "a", report=report)]).issues
    [found] = [found for found in issues if found.check == "quota"]
    assert Issue(found.severity, found.check, found.text).stops_writes == stops_writes
