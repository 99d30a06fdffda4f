"""`Server.run_as_leader`."""

import asyncio
import threading
from contextlib import suppress
from functools import partial

import pytest

from raft import InvalidRequest
from raft.server.leader_task import LeaderThread
from raft.testing import Cluster
from tests.raft.server.applications import Counter
from tests.support.polling import until
from tests.support.virtual_time import virtual


@virtual
async def test_task_moves_with_the_leadership_and_starts_with_the_whole_state() -> None:
    running = {}

    async def work(server) -> None:
        running[server] = server.application.total
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await asyncio.sleep(0.5)
        del running[server]

    async with Cluster(Counter) as cluster:
        tasks = [server.run_as_leader(partial(work, server)) for server in cluster.servers.values()]
        first = await cluster.leader()
        await asyncio.sleep(0.5)
        assert running == {first: 0}
        await first.propose(b"5")
        cluster.partition([first.server_id])
        await asyncio.sleep(5)
        second = await cluster.leader()
        assert running == {second: 5}
        cluster.heal()
        await asyncio.sleep(3)
        await second.transfer_leadership(first.server_id)
        await asyncio.sleep(1)
        assert running == {first: 5}
        await first.stop()
        assert first not in running
        await cluster.stop(first.server_id)
    assert [task.result() for task in tasks] == [None] * 3


@virtual
async def test_failing_task_is_logged_and_repeated_slowly_until_it_is_cancelled(caplog) -> None:
    async def fail() -> None:
        raise ValueError("a bug")

    async with Cluster(Counter, 1) as cluster:
        server = await cluster.leader()
        for mistake in None, server.status, partial(server.status):
            with pytest.raises(InvalidRequest, match="`async` function"):
                server.run_as_leader(mistake)
        task = server.run_as_leader(lambda: fail())
        await asyncio.sleep(2.5)
        task.cancel()
        await asyncio.sleep(3)
        assert task.cancelled()
    assert caplog.text.count("ValueError: a bug") == 3


@pytest.mark.asyncio
async def test_thread_of_a_later_term_waits_for_the_one_before() -> None:
    calls, may_return = [], threading.Event()
    thread = LeaderThread(lambda must_stop: (calls.append(must_stop), may_return.wait()))
    first = asyncio.create_task(thread._call())
    await until(lambda: calls)
    first.cancel()
    second = asyncio.create_task(thread._call())
    await asyncio.sleep(0.02)
    assert [must_stop.is_set() for must_stop in calls] == [True]
    may_return.set()
    await second
    assert len(calls) == 2


@virtual
async def test_call_that_is_cancelled_from_within_is_repeated() -> None:
    calls = []

    async def cancel_itself() -> None:
        calls.append(asyncio.current_task().cancel())
        await asyncio.sleep(0)

    async with Cluster(Counter, 1) as cluster:
        (await cluster.leader()).run_as_leader(cancel_itself)
        await asyncio.sleep(2.5)
    assert len(calls) == 3


@virtual
async def test_server_stops_even_if_its_task_does_not() -> None:
    async def linger() -> None:
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await asyncio.sleep(100)

    async with Cluster(Counter, 1) as cluster:
        task = (await cluster.leader()).run_as_leader(linger)
        await asyncio.sleep(0.5)
        await (await cluster.leader()).stop()
        assert not task.done()
        await cluster.stop(1)
        await task


@pytest.mark.asyncio
async def test_thread_blocks_neither_an_early_stop_nor_its_own_nor_the_exit(caplog) -> None:
    thread = LeaderThread(lambda _: thread._join(30))
    thread._join(30)
    await thread._call()
    assert thread._thread.daemon
    assert "has failed" not in caplog.text
