"""The leader's verdict on a member that only other followers can reach."""

import pytest

from pyetcd.monitoring.quorum import Observed
from pyetcd.monitoring.report import Report
from pyetcd.monitoring.verdict import judge


@pytest.mark.parametrize(
    ("reached_by_follower", "text"),
    [
        ([1, 2, 3], "m3 is connected to m2, but not to the leader."),
        ([1, 2], "m3 is down or unreachable."),
    ],
)
def test_cause_is_named(reached_by_follower: list[int], text: str) -> None:
    leader = Report(id=1, term=2, leader=1, responsive=[1, 2])
    follower = Report(id=2, term=2, leader=1, responsive=reached_by_follower)
    members = [
        Observed(1, "m1", report=leader),
        Observed(2, "m2", report=follower),
        Observed(3, "m3", is_connected=False),
    ]
    (issue,) = judge(leader, members).issues
    assert (issue.check, issue.member, issue.text) == ("member_down", "m3", text)
    assert ("member remove" in issue.remedy) == (3 not in reached_by_follower)
