"""Reads work while the disks of a majority are full, also after a crash."""

import asyncio

import pytest

from raft import RaftError
from raft.testing import Cluster
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("crashed", [[1], [1, 2, 3]])
@pytest.mark.parametrize("full", [[2, 3], [1, 2, 3]])
@virtual
async def test_reads_work_after_a_crash_while_most_disks_are_full(
    full: list[int], crashed: list[int]
) -> None:
    async with Cluster(Counter, heartbeat_seconds=0.1) as cluster:
        leader = await cluster.leader()
        if leader.server_id != 1:
            await leader.transfer_leadership(1)
        confirmed = 0
        for server_id in full:
            cluster.fill_disk(server_id)
            # More than the log files can hold.
            writes = [cluster.servers[1].propose(b"1".ljust(20_000), timeout=3) for _ in range(30)]
            results = await asyncio.gather(*writes, return_exceptions=True)
            confirmed += sum(isinstance(result, int) for result in results)
        assert any(isinstance(result, RaftError) for result in results)
        for server_id in crashed:
            cluster.crash(server_id, lose_power=True)
        for server_id in crashed:
            await cluster.start(server_id)
        for server in cluster.servers.values():
            await server.read_barrier(timeout=60)
        cluster.heal()
        assert await cluster.servers[1].propose(b"1", timeout=60) > confirmed


@pytest.mark.slow
@virtual
async def test_snapshot_that_does_not_fit_replaces_no_log_file() -> None:
    async with Cluster(Counter, 1) as cluster:
        for _ in range(5):
            await cluster.servers[1].propose(b"1".ljust(100_000))
        cluster.fill_disk(1)
        with pytest.raises(RaftError, match="no snapshot was saved"):
            await cluster.servers[1].save_snapshot()
        await asyncio.sleep(1)
        cluster.heal()
        await cluster.stop(1)
        assert await (await cluster.start(1)).propose(b"1") == 6
