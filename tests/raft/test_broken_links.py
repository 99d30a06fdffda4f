"""Programs that use `raft.Server` also get relaying."""

import asyncio

import pytest

from raft.testing import Cluster, virtual_time


class Counter:
    def __init__(self) -> None:
        self.count = 0

    def apply(self, command: bytes) -> int:
        self.count += 1
        return self.count

    def capture(self):
        return [b"%d" % self.count]

    def restore(self, chunks) -> None:
        self.count = int(b"".join(chunks))


@pytest.mark.slow
@pytest.mark.every_build
@virtual_time
async def test_proposal_in_flight_survives_the_loss_of_the_link_to_the_leader() -> None:
    async with Cluster(Counter) as cluster:
        leader = (await cluster.leader()).leader
        far = next(server_id for server_id in cluster.servers if server_id != leader)
        await asyncio.sleep(2)
        cluster.network.cut([(leader, far), (far, leader)])
        assert await cluster.servers[far].propose(b"", timeout=2) == 1
        await asyncio.sleep(10)
        assert await cluster.servers[far].propose(b"", timeout=0.1) == 2
        assert {server.leader for server in cluster.servers.values()} == {leader}


@pytest.mark.slow
@pytest.mark.every_build
@virtual_time
async def test_new_server_joins_through_a_relay() -> None:
    async with Cluster(Counter, snapshot_entries=5) as cluster:
        leader = await cluster.leader()
        for _ in range(30):
            await leader.propose(b"")
        helper = next(server for server in cluster.servers.values() if server is not leader)
        cluster.network.cut([(leader.leader, 4), (4, leader.leader)])
        new = await cluster.start(4)
        await helper.add_server(4, cluster.url(4))
        assert await new.propose(b"") == 31
