"""Tests of the order in which members campaign after the start of a cluster."""

from types import SimpleNamespace
from typing import cast

import pytest

from pyetcd.server.interfaces import Peers, RaftNode
from pyetcd.server.startup.first_election import CHECKS_APART, FirstElection
from raft import Leadership

pytestmark = pytest.mark.asyncio


def campaigns(member_id: int, *connected: int, checks: int = 1, voters: int = 5) -> list[int]:
    """Return at which checks a member campaigns if it is connected to these peers."""
    calls: list[int] = []
    node = SimpleNamespace(
        check=0,
        leadership=Leadership(term=1, leader=0, role="follower"),
        core=SimpleNamespace(configuration=SimpleNamespace(voters=range(1, voters + 1))),
        campaign=lambda: calls.append(node.check),
    )
    peers = SimpleNamespace(is_connected=lambda peer: peer in connected)
    election = FirstElection(member_id, cast(RaftNode, node), cast(Peers, peers))
    for node.check in range(checks):
        election.check()
    election.stop()
    return calls


async def test_first_of_the_connected_members_campaigns_at_once() -> None:
    assert campaigns(1, 2, 3) == [0]
    assert campaigns(3, 4, 5) == [0]


async def test_other_members_campaign_one_after_the_other() -> None:
    assert campaigns(4, 3, 5, checks=CHECKS_APART + 1) == [CHECKS_APART]
    assert campaigns(5, 3, 4, checks=CHECKS_APART + 1) == []


async def test_member_without_a_quorum_does_not_campaign() -> None:
    assert campaigns(1, 2, checks=10 * CHECKS_APART) == []
    assert campaigns(1, 2, checks=10 * CHECKS_APART, voters=4) == []


@pytest.mark.slow
@pytest.mark.parametrize("later", range(-12 * CHECKS_APART, 12 * CHECKS_APART, CHECKS_APART // 2))
async def test_two_members_do_not_split_the_vote_repeatedly(later: int) -> None:
    first = campaigns(3, 4, 5, checks=50 * CHECKS_APART)
    second = [later + check for check in campaigns(4, 3, 5, checks=50 * CHECKS_APART)]
    begin = max(first[0], second[0])
    undisturbed = [
        check
        for check in first
        if check >= begin and all(abs(check - other) >= CHECKS_APART // 2 for other in second)
    ]
    assert undisturbed[0] <= begin + 15 * CHECKS_APART
