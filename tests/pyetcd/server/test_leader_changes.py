import pytest

from pyetcd.server.leadership.leader_changes import FIRST, REPLACED, UNREACHABLE, LeaderChanges
from tests.pyetcd.server.cluster import SimulatedCluster


def test_each_leader_change_records_its_reason_and_leaderless_time():
    now, reachable = 0.0, {1, 2, 3}
    changes = LeaderChanges(reachable.__contains__, lambda: int(now * 1e9), lambda: now)
    for now, term, leader in (
        (1.0, 1, 0),
        (2.0, 1, 1),
        (3.0, 2, 2),  # without a time between them
        (3.5, 2, 2),
        (4.0, 3, 0),
        (4.5, 3, 3),
        (5.0, 3, 0),
        (6.0, 3, 3),  # the same leader again
        (7.0, 4, 0),
        (7.25, 4, 1),
    ):
        if now == 4.0:
            reachable.remove(2)
        changes.note(term, leader)
    assert [change[1:] for change in changes.latest] == [
        (1, 1, 0.0, FIRST),
        (2, 2, 0.0, REPLACED),
        (3, 3, 0.5, UNREACHABLE),
        (4, 1, 0.25, REPLACED),
    ]


@pytest.mark.slow
def test_members_remember_the_leader_that_replaced_a_killed_one():
    cluster = SimulatedCluster(3)
    first = cluster.leader
    cluster.kill(first)
    cluster.run(5)
    for member in cluster.running():
        latest = member.server.leaders.latest
        assert [change.leader for change in latest][-2:] == [
            first.server.member_id,
            cluster.leader.server.member_id,
        ]
