"""`wait_until`, and the queues and locks that wait with it."""

import asyncio
import collections

import pytest

import raft
from raft.objects import Dict, Lock, Objects, Queue
from raft.testing import Cluster
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual


async def roles(cluster):
    leader = await cluster.leader()
    return leader, next(server for server in cluster.servers.values() if server is not leader)


@virtual
async def test_wait_returns_the_value_as_soon_as_it_is_true() -> None:
    async with Cluster(Counter) as cluster:
        server = await cluster.leader()
        waiting = asyncio.create_task(server.wait_until(lambda: server.application.total // 5))
        await server.propose(b"4")
        await asyncio.sleep(1)
        assert not waiting.done()
        await server.propose(b"6")
        assert await asyncio.wait_for(waiting, 0.001) == 2
        assert await server.wait_until(lambda: "already", timeout=0) == "already"


@virtual
async def test_wait_notices_the_loss_of_the_leader_and_a_snapshot() -> None:
    async with Cluster(Counter) as cluster:
        leader, follower = await roles(cluster)
        await follower.read_barrier()
        cluster.partition([follower.server_id])
        await follower.wait_until(lambda: not follower.leader, timeout=5)
        await leader.propose(b"7")
        waiting = asyncio.create_task(follower.wait_until(lambda: follower.application.total))
        await asyncio.sleep(0.01)
        meta = raft.SnapshotMeta(1, 1, raft.Configuration())
        follower._run.state.restore(meta, [*leader._run.state.capture()])
        assert await asyncio.wait_for(waiting, 0.001) == 7
        await cluster.stop(follower.server_id)


@virtual
async def test_wait_ends_with_a_timeout_an_error_or_the_server() -> None:
    async with Cluster(Counter, 1) as cluster:
        server = await cluster.leader()
        with pytest.raises(raft.TimedOut, match="still false after 2 s"):
            await server.wait_until(lambda: False, timeout=2)
        with pytest.raises(raft.InvalidRequest, match="ordinary function"):
            await server.wait_until(server.read_barrier)
        with pytest.raises(raft.InvalidRequest, match="not a coroutine"):
            await server.wait_until(lambda: server.read_barrier())
        failing = asyncio.create_task(server.wait_until(lambda: 0 / (1 - server.application.total)))
        endless = asyncio.create_task(server.wait_until(lambda: False))
        await server.propose(b"1")
        with pytest.raises(ZeroDivisionError):
            await asyncio.wait_for(failing, 0.001)
        await cluster.stop(1)
        with pytest.raises(raft.Stopped):
            await asyncio.wait_for(endless, 0.001)


@virtual
async def test_item_costs_one_take_however_many_calls_wait() -> None:
    async with Cluster(Objects, 1) as cluster:
        server = await cluster.leader()
        queue, commands = Queue(server, "jobs"), server.application.state["answer"]
        takes = [asyncio.create_task(queue.take(block=True)) for _ in range(10)]
        await asyncio.sleep(1)
        for number in range(10):
            await queue.put(number)
            await asyncio.sleep(0.1)
        assert sorted(take.result() for take in takes) == [*range(10)]
        assert len(commands) == 30


@virtual
async def test_waiter_gets_the_item_if_another_take_fails() -> None:
    async def drop(*_, **__):
        await asyncio.sleep(0.3)
        raise raft.ProposalDropped("no leader")

    async with Cluster(Objects, 1) as cluster:
        server = await cluster.leader()
        queue, failing = Queue(server, "jobs"), Queue(server, "jobs")
        failing._change = drop
        waiting = asyncio.create_task(queue.take(block=True))
        await asyncio.sleep(0.1)
        await asyncio.gather(failing.take(), queue.put(7), return_exceptions=True)
        assert await asyncio.wait_for(waiting, 0.05) == 7


@virtual
async def test_waiting_for_a_lock_writes_nothing_while_its_owner_renews_it() -> None:
    async with Cluster(Objects, 1) as cluster:
        server = await cluster.leader()
        second = Lock(server, "job")
        async with Lock(server, "job", 6):
            waiting = asyncio.create_task(second.acquire())
            await asyncio.sleep(9)
            assert len(server.application.state["answer"]) == 2 + 4  # Two attempts, four renewals
        await asyncio.wait_for(waiting, 0.05)
        await second.release()


@pytest.mark.slow
@virtual
async def test_follower_gets_its_share_of_a_busy_lock() -> None:
    turns = collections.Counter()

    async def contend(server) -> None:
        while turns.total() < 60:
            async with Lock(server, "job"):
                turns[server] += 1
                await asyncio.sleep(0.3)
            await asyncio.sleep(0.2)

    async with Cluster(Objects) as cluster:
        leader, follower = await roles(cluster)
        await asyncio.gather(*map(contend, [leader, leader, follower]))
    assert turns[follower] >= 10


@virtual
async def test_wait_for_a_lock_lasts_until_its_timeout_or_the_expiry_of_the_lease() -> None:
    async with Cluster(Objects, 1) as cluster:
        server = await cluster.leader()
        await asyncio.sleep(3)
        abandoned, lock = Lock(server, "job", 3), Lock(server, "job")
        await abandoned.acquire()
        abandoned._renewing.cancel()
        with pytest.raises(raft.TimedOut, match="another owner"):
            await asyncio.wait_for(lock.acquire(timeout=1), 1.1)
        await asyncio.wait_for(lock.acquire(), 2.3)
        await lock.release()


@virtual
async def test_conditions_read_objects_locally_and_cannot_ask_the_cluster() -> None:
    async with Cluster(Objects) as cluster:
        _, server = await roles(cluster)
        flags, jobs = Dict(server, "flags"), Queue(server, "jobs")
        visits = raft.objects.Counter(server, "visits")

        def read():
            return flags.local_get("on"), flags.local_copy(), jobs.local_size(), visits.local_get()

        assert read() == (None, {}, 0, 0)
        with pytest.raises(raft.InvalidRequest, match="use `local_get`"):
            await server.wait_until(lambda: flags.get("on") == [1], timeout=5)
        waiting = server.wait_until(lambda: read() == ([1], {"on": [1]}, 1, 2), timeout=5)
        await asyncio.gather(waiting, flags.set("on", [1]), jobs.put("job"), visits.add(2))
