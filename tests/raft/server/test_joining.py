"""A new server that has received a part of the log, but not yet the entry that adds it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest

from raft import PeerRejected
from raft.testing import Cluster
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual

pytestmark = pytest.mark.slow


@asynccontextmanager
async def joining() -> AsyncIterator[Cluster[Counter]]:
    """Let server 2, which is no founder, add server 3 over a slow network."""
    async with Cluster(Counter, 1, timeout_seconds=60) as cluster:
        first = await cluster.leader()
        for _ in range(8):
            await first.propose(b"1" + b" " * 1_000_000)
        second = await cluster.start(2)
        await first.add_server(2, cluster.url(2))
        new = await cluster.start(3)
        cluster.slow_down(0.2, 0.2)
        adding = asyncio.create_task(second.add_server(3, cluster.url(3)))
        await new.wait_until(lambda: new.urls)
        assert list(new.urls) == [1]
        yield cluster
        await adding


@virtual
async def test_it_answers_the_server_that_adds_it(caplog: pytest.LogCaptureFixture) -> None:
    async with joining():
        pass
    assert "another cluster" not in caplog.text


@virtual
async def test_it_rejects_the_invitation_of_a_stranger() -> None:
    async with joining() as cluster:
        stranger = await cluster.start(9)
        with pytest.raises(PeerRejected, match="another cluster"):
            await stranger._find_run().transport.ask(3, cluster.url(3), "add_server")
        await cluster.stop(9)


@virtual
async def test_it_asks_for_no_comparison_of_the_states() -> None:
    async with joining() as cluster:
        new = cluster.servers[3]
        with patch.object(new._find_run()._states, "ask") as ask:
            await new.wait_until(lambda: 3 in new.urls)
        ask.assert_not_called()
