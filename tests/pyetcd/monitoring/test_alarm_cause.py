"""NOSPACE can be due to one member's memory limit, which no flag shows."""

import pytest

from pyetcd.monitoring.quorum import Observed
from pyetcd.monitoring.report import Report
from pyetcd.monitoring.verdict import judge


@pytest.mark.parametrize(
    ("alarm", "memory_limit", "ending"),
    [
        ("NOSPACE", 128 << 20, "m2 has a quota of 42 MB and a memory limit of 134 MB."),
        ("NOSPACE", 0, "It was raised for m2."),
        ("CORRUPT", 128 << 20, "It was raised for m2."),
    ],
)
def test_alarm_cause_names_the_members_limits(alarm: str, memory_limit: int, ending: str) -> None:
    leader = Report(id=1, leader=1, responsive=[1, 2], alarms=[alarm], alarm_owners=[f"{alarm} 2"])
    small = Report(
        id=2, leader=1, responsive=[1, 2], quota_bytes=40 << 20, memory_limit=memory_limit
    )
    members = [Observed(1, "m1", report=leader), Observed(2, "m2", report=small)]
    (issue,) = judge(leader, members).issues
    assert issue.text.endswith(ending)


def test_small_machine_is_not_described_as_a_container() -> None:
    report = Report(id=1, leader=1, responsive=[1], alarms=["NOSPACE"], alarm_owners=["NOSPACE 1"])
    report.memory_bytes, report.memory_limit = 180_000_000, 230_000_000
    report.machine_memory = 360_000_000
    issues = judge(report, [Observed(1, "m1", report=report)]).issues
    assert [issue.check for issue in issues] == ["alarm", "memory"]
    for issue in issues:
        assert "a machine with 360 MB of memory" in issue.text
        assert "limit" not in issue.text + issue.remedy
