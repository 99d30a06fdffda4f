"""A leader hands over only to a member that can lead, and reports the true outcome."""

import asyncio
from itertools import product
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from pyetcd.config import parse
from pyetcd.server.leadership.handover import Handover
from raft import RaftError
from tests.support.virtual_time import virtual

OWN = 1
STATES = "current", "behind", "learner", "silent", "impaired", "disconnected"


@virtual
async def test_stopping_leader_chooses_the_healthy_voter_with_the_longest_log() -> None:
    node, peers = Mock(transfer_leadership=AsyncMock()), Mock()
    node.leadership.role, node.core.leader = "leader", OWN
    handover = Handover(OWN, parse([], {}), node, peers)
    for pair in product(STATES, repeat=2):
        states = dict(enumerate(pair, OWN + 1))
        node.core.configuration.voters = [OWN, *(id for id in states if states[id] != "learner")]
        peers.active_since = {id: 0.0 for id in states if states[id] != "disconnected"}.get
        node.core.status().followers = {
            id: SimpleNamespace(
                match_index=5 if state == "behind" else 9,
                recent_active=state != "silent",
                is_impaired=state == "impaired",
            )
            for id, state in states.items()
        }
        node.transfer_leadership.reset_mock()
        await handover.before_stop()
        chosen = [states[call.args[0]] for call in node.transfer_leadership.call_args_list]
        assert chosen == [state for state in ("current", "behind") if state in pair][:1]


@pytest.mark.parametrize(
    ("error", "leader"), [(None, 0), (None, 2), (None, 3), (TimeoutError, OWN), (RaftError, OWN)]
)
@virtual
async def test_move_succeeds_only_if_the_requested_member_leads(error, leader: int) -> None:
    node, results = Mock(transfer_leadership=AsyncMock(side_effect=error)), asyncio.Queue()
    node.core.leader = leader
    handover = Handover(OWN, parse([], {}), node, Mock())
    handover.move_leader(2, results.put_nowait)
    assert await results.get() == (leader == 2)
