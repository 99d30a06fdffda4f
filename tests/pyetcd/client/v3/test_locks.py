"""Locks and elections whose keys and leases disappear, are replaced, or come back."""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from random import Random
from socket import gethostname

import pytest
import pytest_asyncio

from pyetcd.client import (
    AsyncClient,
    Client,
    ClientError,
    Compare,
    Delete,
    KeyValue,
    LeaseLost,
    Lock,
    Put,
    Refused,
    Unavailable,
)
from pyetcd.testing import Cluster, Server

pytestmark = pytest.mark.asyncio

WAIT_SECONDS = 20


@pytest_asyncio.fixture
async def client(etcd: Server) -> AsyncIterator[AsyncClient]:
    async with asyncio.timeout(WAIT_SECONDS), AsyncClient(etcd.url) as client:
        yield client


async def revoke(client: AsyncClient, kv: KeyValue) -> None:
    await client.lease_revoke(kv.lease)


async def delete(client: AsyncClient, kv: KeyValue) -> None:
    await client.delete(kv.key)


async def replace(client: AsyncClient, kv: KeyValue) -> None:
    """Delete a key, and create it again with its lease."""
    await client.delete(kv.key)
    await put_again(client, kv)


async def put_again(client: AsyncClient, kv: KeyValue) -> None:
    try:
        await client.put(kv.key, "", lease=kv.lease)
    except Refused as error:
        assert "lease not found" in str(error)  # noqa: PT017 (the program has given up)


async def found(client: AsyncClient, lock: Lock) -> KeyValue:
    kv = await client.get(lock.key)
    assert kv is not None
    return kv


Loss = Callable[[AsyncClient, KeyValue], Awaitable[None]]
losses = pytest.mark.parametrize("lose", [delete, replace, revoke])


class Program:
    """A program that waits for the lock, and owns it until `leave`."""

    def __init__(self, client: AsyncClient, inside: list[str], name: str) -> None:
        self.entered = asyncio.Event()
        self.leave = asyncio.Event()
        self.task = asyncio.create_task(self._run(client, inside, name))

    async def _run(self, client: AsyncClient, inside: list[str], name: str) -> None:
        async with client.lock("l", value=name):
            inside.append(name)
            assert inside == [name], "two owners"
            self.entered.set()
            await self.leave.wait()
            inside.remove(name)


@pytest.mark.slow
@pytest.mark.every_build
@losses
async def test_waiter_that_loses_its_queue_position_never_owns_the_lock(
    client: AsyncClient, lose: Loss
) -> None:
    inside: list[str] = []
    async with client.watch_prefix("l/") as events:
        programs = []
        for name in "abc":
            programs.append(Program(client, inside, name))
            created = (await anext(events)).kv
            if name == "b":
                second = created
        first, waiting, last = programs
        await lose(client, second)
        first.leave.set()
        await last.entered.wait()
        last.leave.set()
        with pytest.raises(LeaseLost):
            await waiting.task
        await asyncio.gather(first.task, last.task)


async def test_lock_value_defaults_to_the_process_identity(client: AsyncClient) -> None:
    async with client.lock("l") as lock, client.lock("m", value="") as other:
        assert (await found(client, lock)).value.decode() == f"{gethostname()}:{os.getpid()}"
        assert (await found(client, other)).value == b""


@losses
async def test_owner_learns_on_exit_that_the_lock_was_lost(client: AsyncClient, lose: Loss) -> None:
    async def hold() -> None:
        async with client.lock("l") as lock:
            await lose(client, await found(client, lock))

    with pytest.raises(LeaseLost):
        await hold()


async def test_lock_is_not_acquired_if_its_key_is_refused(
    etcd: Server, client: AsyncClient
) -> None:
    etcd.disturb_next_write("refused", key="l/", prefix=True)
    with pytest.raises(Refused, match="too many requests"):
        async with client.lock("l"):
            raise AssertionError("entered without a key")


async def test_lock_is_lost_if_its_ttl_passes_while_the_event_loop_is_blocked(
    client: AsyncClient,
) -> None:
    with pytest.raises(LeaseLost):  # noqa: PT012
        async with client.lock("l", ttl_seconds=1000) as lock:
            lock.lease._renewal.stop()
            assert not lock.is_held


async def test_adopted_lease_is_no_longer_held_after_its_lock(client: AsyncClient) -> None:
    async with client.lock("l", lease=await client.lease_grant(1000)) as lock:
        assert lock.lease.is_held
    assert not lock.lease.is_held


async def test_waiter_does_not_poll_continuously(client: AsyncClient) -> None:
    await client.put("l/holder", "")
    requests: list[str] = []
    client._endpoints._trace = requests.append
    with pytest.raises(TimeoutError):
        async with client.lock("l", ttl_seconds=1000, wait_seconds=0.05):
            pass
    # One transaction creates the key, and one reads the queue.
    assert sum("kv/txn" in request for request in requests) <= 2


async def test_decorated_function_owns_the_lock_during_each_call(
    etcd: Server, client: AsyncClient
) -> None:
    @client.lock("l")  # type: ignore[operator]
    async def count() -> int:
        return len((await client.get_prefix("l/")).kvs)

    assert [await count(), await count()] == [1, 1]
    assert (await client.get_prefix("l/")).kvs == ()

    def call_twice() -> list[int]:
        with Client(etcd.url) as blocking:

            @blocking.lock("l")  # type: ignore[operator]
            def count() -> int:
                return len(blocking.get_prefix("l/").kvs)

            return [count(), count()]

    assert await asyncio.to_thread(call_twice) == [1, 1]


async def test_leader_that_puts_its_value_without_lease_leaves_no_key(client: AsyncClient) -> None:
    async with client.campaign("e", "old") as leadership:
        await client.put(leadership.key, "new")
    assert await client.leader("e") is None


@pytest.mark.slow
@pytest.mark.every_build
async def test_lock_is_acquired_after_history_was_compacted(
    etcd: Server, client: AsyncClient
) -> None:
    async with client.lock("l"), client.watch_prefix("l/") as events:
        waiting = Program(client, [], "b")
        await anext(events)
        etcd.kill()
        etcd.start()
        async with AsyncClient(etcd.url) as other:
            await other.compact(await other.put("k", "v"))
    await waiting.entered.wait()
    waiting.leave.set()
    await waiting.task


@pytest.mark.slow
@pytest.mark.every_build
async def test_observer_sees_the_leader_after_compaction(etcd: Server, client: AsyncClient) -> None:
    async with client.campaign("e", "one") as first, client.observe("e") as leaders:
        assert value_of(await anext(leaders)) == b"one"
        etcd.kill()
        etcd.start()
        revision = await client.put(first.key, "two", lease=first.lease)
        await client.compact(revision)
        assert value_of(await anext(leaders)) == b"two"


async def test_observer_and_condition_detect_that_the_leader_was_replaced(
    client: AsyncClient,
) -> None:
    async def lead() -> Lock:
        async with client.campaign("e", "one") as lock:
            async with client.observe("e") as leaders:
                assert value_of(await anext(leaders)) == b"one"
                await client.txn([], [Delete(lock.key)])
                assert await anext(leaders) is None
                await client.txn([], [Put(lock.key, "other")])
                assert value_of(await anext(leaders)) == b"other"
            assert not (await client.txn([lock.condition], [])).succeeded
        return lock

    with pytest.raises(LeaseLost):
        await lead()


def value_of(leader: KeyValue | None) -> bytes:
    assert leader is not None
    return leader.value


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_lock_has_one_owner_while_waiters_lose_their_keys(seed: int) -> None:
    """Also while answers are lost, and leaders change."""
    random = Random(seed)
    inside: list[int] = []
    entered = 0

    async def work(number: int, endpoints: list[str]) -> None:
        nonlocal entered
        async with AsyncClient(endpoints) as client:
            while entered < 10:
                try:
                    async with client.lock("l", value=str(number)):
                        inside.append(number)
                        assert len(inside) == 1, "two owners"
                        await asyncio.sleep(random.uniform(0, 0.02))
                        inside.remove(number)
                        entered += 1
                except ClientError:
                    assert number not in inside

    async def delete_waiting_key(client: AsyncClient) -> None:
        candidates = sorted((await client.get_prefix("l/")).kvs, key=lambda kv: kv.create_revision)
        if len(candidates) > 1:
            owner, victim = candidates[0], random.choice(candidates[1:])
            # The condition is that the victim still waits.
            is_owned = Compare(owner.key, "create_revision", "==", owner.create_revision)
            deleted = await client.txn([is_owned], [Delete(victim.key)])
            if deleted.succeeded and random.random() < 0.5:
                await put_again(client, victim)

    async def interfere(client: AsyncClient) -> None:
        while True:
            await asyncio.sleep(random.uniform(0, 0.03))
            with suppress(Unavailable):
                await delete_waiting_key(client)

    with Cluster(3) as cluster:
        direct = cluster.endpoints
        cluster.inject_faults(seed)
        async with AsyncClient(direct) as client:
            tasks = [asyncio.create_task(work(number, cluster.endpoints)) for number in range(6)]
            tasks.append(asyncio.create_task(interfere(client)))
            # The faults come at a fixed rate, so a busy machine may not reach all ten owners.
            await asyncio.wait(tasks, timeout=WAIT_SECONDS, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
    assert not [
        worker.exception() for worker in tasks if not worker.cancelled() and worker.exception()
    ]
    assert entered > 1
