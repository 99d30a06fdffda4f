"""A follower learns from the leader's report whether full disks have stopped writes."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from pyetcd.monitoring.full_disks import FullDisks
from pyetcd.monitoring.report import Report
from pyetcd.server.cluster.peer_pages import Answer, Unreachable
from tests.pyetcd.fake_server import FIRST, SECOND, THIRD, FakeServer
from tests.support.virtual_time import virtual

OWN, LEADER, OTHER = FIRST.id, SECOND.id, THIRD.id


def follower(get: AsyncMock, *, is_connected: bool = True) -> FullDisks:
    learner = THIRD._replace(id=0xD, is_learner=True)
    server = FakeServer(leader=LEADER, is_leader=False, members=(FIRST, SECOND, THIRD, learner))
    server.config = Mock(election_milliseconds=1000)
    if is_connected:
        server.transport.peers[LEADER] = None
    return FullDisks(server, get)


def report(**fields: list[int]) -> Answer:
    fields.setdefault("responsive", [OWN, LEADER, OTHER])
    return Answer(200, "", Report(LEADER, **fields).encode())


async def check(disks: FullDisks, callers: int = 1) -> list[bool]:
    results: list[bool] = []
    for _ in range(callers):
        disks.check(results.append)
    await asyncio.sleep(1)
    return results


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"full": [LEADER, OTHER], "lagging": [OTHER]}, True),
        ({"full": [OWN], "responsive": [OWN, LEADER]}, True),
        ({"full": [OWN], "stalled": [OTHER]}, True),
        ({"full": [OWN], "stalled": [LEADER, OTHER]}, False),
        ({"full": [OTHER], "stalled": [OWN], "responsive": [OWN, LEADER]}, False),
        ({"stalled": [LEADER, OTHER]}, False),
        # Release 1.2 does not report hung disks.
        ({}, False),
    ],
)
@virtual
async def test_full_disks_are_the_cause_only_if_space_would_restore_the_quorum(fields, expected):
    assert await check(follower(AsyncMock(return_value=report(**fields)))) == [expected]


@virtual
async def test_each_burst_shares_one_new_request_even_after_one_has_failed():
    get = AsyncMock(side_effect=[report(full=[OWN, OTHER]), Unreachable(), report(full=[OWN])])
    disks = follower(get)
    assert [await check(disks, 2) for _ in range(3)] == [[True] * 2, [False] * 2, [True] * 2]


@virtual
async def test_disconnected_leader_is_not_asked():
    get = AsyncMock(return_value=report(full=[OWN, OTHER]))
    assert await check(follower(get, is_connected=False)) == [False]
