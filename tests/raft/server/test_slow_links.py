"""Whole servers keep their leader on links with little bandwidth or a long round trip."""

import asyncio

import pytest

from raft.testing import Cluster
from raft.testing.network import _End
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual

pytestmark = pytest.mark.slow

BYTES_PER_SECOND = 5_000_000 // 8
RECORD_BYTES = 16 * 1024


@pytest.fixture
def _five_megabits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Deliver the data of each connection in small records, at a limited rate."""
    send, free_at = _End._send, dict[_End, float]()

    def send_slowly(end: _End, data: bytes) -> None:
        loop = asyncio.get_running_loop()
        for start in range(0, len(data) or 1, RECORD_BYTES):
            record = data[start : start + RECORD_BYTES]
            begin = max(free_at.get(end, 0), loop.time())
            free_at[end] = begin + (len(record) + 1) / BYTES_PER_SECOND
            loop.call_at(free_at[end], send, end, record)

    monkeypatch.setattr(_End, "_send", send_slowly)


@pytest.mark.usefixtures("_five_megabits")
@pytest.mark.parametrize("is_forwarded", [False, True])
@virtual
async def test_large_commands_on_a_slow_link_cause_no_election(is_forwarded: bool) -> None:
    async with Cluster(Counter) as cluster:
        leader = await cluster.leader()
        await leader.propose(b"0")
        term = leader.status().term
        followers = [server for server in cluster.servers.values() if server is not leader]
        command = b"1".ljust(1_900_000)
        proposers = followers if is_forwarded else [leader, leader]
        totals = await asyncio.gather(
            *(server.propose(command, timeout=60) for server in proposers)
        )
        assert sorted(totals) == [1, 2]
        await asyncio.sleep(5)
        assert (leader.status().role, leader.status().term) == ("leader", term)


@virtual
async def test_cluster_forms_with_a_round_trip_of_several_seconds() -> None:
    cluster = Cluster(Counter, heartbeat_seconds=3)
    cluster.slow_down(1.5, 1.5)
    async with cluster, asyncio.timeout(300):
        leader = await cluster.leader()
        assert await leader.propose(b"1", timeout=60) == 1
