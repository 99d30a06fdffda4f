"""A removed member keeps running while the others may need it to learn of its removal."""

import asyncio
from unittest.mock import Mock

import pytest

from pyetcd.server.cluster.removal import REMOVAL_SECONDS, Removal
from tests.support.virtual_time import virtual

OWN, CONNECTED, SILENT = 1, 2, 3


@pytest.mark.parametrize("sign", ["new leader", "refusal", "refusal before it has noticed"])
@virtual
async def test_member_stops_only_once_another_knows_of_its_removal(sign: str) -> None:
    node, peers, stop = Mock(), Mock(active_since={CONNECTED: 0.0}.get), Mock()
    removal = Removal(node, peers, Mock(), stop, asyncio.get_running_loop().call_later)
    if sign != "refusal before it has noticed":
        removal.begin()
    for leader in (OWN, 0, SILENT):
        node.leadership.leader = leader
        await asyncio.sleep(20 * REMOVAL_SECONDS)
    stop.assert_not_called()
    if sign == "new leader":
        node.leadership.leader = CONNECTED
    else:
        removal.on_refused()
    await asyncio.sleep(3 * REMOVAL_SECONDS)
    stop.assert_called_once()
