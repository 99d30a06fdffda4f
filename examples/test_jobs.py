"""Tests the queue of jobs.py on three servers in memory. Minutes pass in a fraction of a second."""

import asyncio

from examples.jobs import Jobs, call
from raft.testing import Cluster, virtual_time


@virtual_time
async def test_job_of_a_crashed_worker_is_taken_again():
    async with Cluster(Jobs) as cluster:
        leader = await cluster.leader()
        await call(leader, "add", "send mail 1")
        assert await call(leader, "take") == "send mail 1"
        cluster.crash(leader.server_id)
        other = await cluster.leader()
        assert await call(other, "take") is None
        await asyncio.sleep(30)
        assert await call(other, "take") == "send mail 1"


@virtual_time
async def test_each_job_is_done_once_while_servers_fail():
    done = []

    async def work(cluster, server_id):
        while len(done) < 100:
            job = await call(cluster.servers[server_id], "take")
            if job is not None:
                done.append(job)
                await call(cluster.servers[server_id], "done", job)
            await asyncio.sleep(1)

    async with Cluster(Jobs, seed=1, snapshot_entries=50) as cluster:
        await asyncio.gather(
            *(call(cluster.servers[1], "add", f"{number}") for number in range(100))
        )
        workers = [asyncio.create_task(work(cluster, 1)) for _ in range(5)]
        for server_id in (2, 3, 2, 3):
            cluster.crash(server_id, lose_power=True)
            await asyncio.sleep(5)
            await cluster.start(server_id)
            cluster.partition([1], [2, 3])
            await asyncio.sleep(5)
            cluster.heal()
        await asyncio.gather(*workers)
    assert sorted(done) == sorted(f"{number}" for number in range(100))
