"""A restored member reports peers that were restored from different data."""

import asyncio
import json
from types import SimpleNamespace
from typing import Any

import pytest

from pyetcd.base.parsers.urls import parse_urls_map
from pyetcd.member.bootstrap.restored_peers import RestoredPeers
from pyetcd.server.branches.ancestry import Ancestry
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.cluster.peer_pages import Answer
from pyetcd.server.startup.readiness import COMPLAINT_SECONDS
from tests.pyetcd.member.bootstrap.network import FakeNetwork
from tests.support.virtual_time import virtual


@virtual
async def test_mismatch_is_logged_when_it_changes_and_periodically_until_the_member_stops(
    caplog: pytest.LogCaptureFixture,
) -> None:
    cluster = Membership.initial(parse_urls_map("a=http://a:1,b=http://b:1"), "token")
    applier, network = SimpleNamespace(ancestry=Ancestry(1, 5, 1, 5)), FakeNetwork()
    (own,) = (member for member in cluster.in_order() if member.name == "a")
    server: Any = SimpleNamespace(
        name="a", member_id=own.id, cluster=cluster, cluster_id=cluster.id, applier=applier
    )
    peers = RestoredPeers(server, network.network().get)
    peers.start()
    for revision, newest in ((4, "a"), (6, "b")):
        page = json.dumps({"cluster": 9, "ancestry": Ancestry(1, revision, 1, revision)})
        network.answers["http://b:1/ancestry"] = Answer(200, "", page.encode())
        caplog.clear()
        await asyncio.sleep(COMPLAINT_SECONDS / 2)
        (message,) = caplog.messages
        assert f"{newest} has the newest data" in message
    await asyncio.sleep(COMPLAINT_SECONDS)
    assert caplog.messages == [message] * 2
    network.answers.clear()
    await asyncio.sleep(2 * COMPLAINT_SECONDS)
    assert caplog.messages == [message] * 2
    peers.stop()
    network.asked.clear()
    await asyncio.sleep(COMPLAINT_SECONDS)
    assert network.asked == []
