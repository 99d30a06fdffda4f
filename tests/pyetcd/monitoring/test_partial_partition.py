"""The verdict while some links between running members are down."""

from typing import Any

import pytest

from pyetcd.monitoring.quorum import Observed
from pyetcd.monitoring.report import STOPPED, WORKING, Report
from pyetcd.monitoring.verdict import judge


@pytest.mark.parametrize(
    ("reached_by_follower", "text"),
    [
        ([1, 2, 3], "m3 is connected to m2, but not to the leader."),
        ([1, 2], "m3 is down or unreachable."),
    ],
)
def test_verdict_names_the_cause_of_a_partial_partition(
    reached_by_follower: list[int], text: str
) -> None:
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


def cluster(size: int = 3, **changes: dict[str, Any]) -> list[Observed]:
    """Return members led by m1, whose reports are healthy except for the changes, by name."""
    healthy = {"term": 2, "leader": 1, "writes": WORKING, "responsive": [*range(1, size + 1)]}
    reports = [Report(id, **healthy | changes.get(f"m{id}", {})) for id in range(1, size + 1)]
    return [Observed(report.id, f"m{report.id}", report=report) for report in reports]


M1_RELAYED = {"responsive": [1, 2], "relayed": [[3, 2]]}
M3_RELAYED = {"responsive": [2, 3], "relayed": [[1, 2]]}


@pytest.mark.parametrize(
    ("members", "ends", "links"),
    [
        (cluster(m1=M1_RELAYED, m3=M3_RELAYED), "between m1 and m3", [(1, 3, 2), (3, 1, 2)]),
        (cluster(m1=M1_RELAYED), "from m1 to m3", [(1, 3, 2)]),
        (cluster(m3=M3_RELAYED), "from m3 to m1", [(3, 1, 2)]),
    ],
)
def test_every_member_warns_of_a_relayed_link_and_allows_for_losing_the_relay(members, ends, links):
    for own in members:
        verdict = judge(own.report, members)
        assert (verdict.status, verdict.writable, verdict.failure_tolerance) == ("warning", True, 0)
        assert [(issue.check, issue.text) for issue in verdict.issues] == [
            ("link_relayed", f"The link {ends} is down, so m2 relays its messages.")
        ]
        assert verdict.links == links


def test_relay_with_a_hung_disk_keeps_writes_working():
    members = cluster(m1=M1_RELAYED | {"stalled": [2]}, m3=M3_RELAYED)
    verdict = judge(members[2].report, members)
    assert (verdict.writable, verdict.failure_tolerance) == (True, 0)


def test_one_relayed_link_does_not_lower_the_tolerance_of_five_members():
    members = cluster(5, m1={"responsive": [1, 2, 4, 5], "relayed": [[3, 2]]})
    assert judge(members[0].report, members).failure_tolerance == 2


def test_one_way_link_without_a_relay_is_reported_with_its_direction():
    members = cluster(m2={"responsive": [1, 2]}, m3={"responsive": [1, 3], "one_way": [2]})
    verdict = judge(members[0].report, members)
    assert [issue.text for issue in verdict.issues] == ["m3 cannot reach m2."]
    assert verdict.links == [(3, 2, 0)]

    members = cluster(m1={"responsive": [1, 2], "one_way": [3]}, m3={"responsive": [2, 3]})
    (issue,) = judge(members[0].report, members).issues
    assert issue.text.endswith("one-way partition. m1 cannot reach m3.")


def test_link_that_only_completes_handshakes_is_down_in_both_directions():
    """In an MTU black hole, each end has an incoming stream, but distrusts its outgoing one."""
    peer = {"responsive": [1, 2], "one_way": [3]}
    members = cluster(m1=peer, m2=peer, m3={"responsive": [3], "one_way": [1, 2], "leader": 0})
    verdict = judge(members[0].report, members)
    (issue,) = verdict.issues
    assert issue.text == "m3 is running, but does not respond to the leader."
    assert "MTU" in issue.remedy
    assert (verdict.failure_tolerance, len(verdict.links)) == (0, 4)


def test_member_that_cannot_reach_the_leader_says_so():
    leader, other, own = cluster(m3={"responsive": [2, 3], "leader": 0, "writes": STOPPED})
    verdict = judge(own.report, [leader._replace(report=None, is_connected=False), other, own])
    assert (verdict.status, verdict.writable, verdict.failure_tolerance) == ("critical", False, -1)
    assert verdict.summary == "m3 cannot reach the leader, so writes through it have stopped."
    # This name makes `pyetcdctl health`, in earlier releases too, ask the other members.
    assert (verdict.issues[0].check, verdict.issues[0].member) == ("no_leader", "m3")
