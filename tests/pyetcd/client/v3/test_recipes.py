"""Semaphores, read-write locks and locks on an existing lease, on both pyetcd and etcd."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, ExitStack
from typing import Any

import pytest
import pytest_asyncio

from pyetcd.client import AsyncClient, Client, LeaseLost, Lock, Put
from pyetcd.testing import Server

pytestmark = pytest.mark.slow

WAIT_SECONDS = 30
# So long that only a watch, and not the periodic check, can wake a waiter or holder in time
LONG_TTL = 1000


@pytest_asyncio.fixture
async def client(any_server: Server) -> AsyncIterator[AsyncClient]:
    any_server.client.delete_prefix("")
    async with AsyncClient(any_server.url) as opened:
        yield opened


class Queue:
    """Programs that queue for the name "q" one after the other, and hold it until told to leave."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._holders: dict[str, Lock] = {}

    async def join(self, name: str, manager: AbstractAsyncContextManager[Lock]) -> None:
        async def hold() -> None:
            async with manager as self._holders[name]:
                await asyncio.Event().wait()

        async with self._client.watch_prefix("q/", wait_seconds=WAIT_SECONDS) as events:
            self._tasks[name] = asyncio.create_task(hold())
            await anext(events)

    async def leave(self, *names: str) -> None:
        for name in names:
            self._tasks[name].cancel()
            await asyncio.wait([self._tasks[name]])

    async def expect(self, *names: str) -> None:
        """Wait until exactly these programs hold the lock, and give the others time to err."""

        def holders() -> set[str]:
            return {name for name, lock in self._holders.items() if lock.is_held}

        async with asyncio.timeout(WAIT_SECONDS):
            while not holders() >= {*names}:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        await asyncio.sleep(0.05)
        assert holders() == {*names}


def is_free(manager: Any) -> bool:
    try:
        with manager:
            return True
    except TimeoutError:
        return False


@pytest.mark.asyncio
async def test_semaphore_admits_the_next_waiter_whichever_holder_leaves(client: AsyncClient):
    queue = Queue(client)
    for name in "abcdef":
        await queue.join(name, client.semaphore("q", 3, ttl_seconds=LONG_TTL))
    await queue.expect("a", "b", "c")
    await queue.leave("b")
    await queue.expect("a", "c", "d")
    await queue.leave("e")
    await queue.expect("a", "c", "d")
    await queue.leave("a")
    await queue.expect("c", "d", "f")
    await queue.leave("c", "d", "f")
    assert await client.count_prefix("q/") == 0


@pytest.mark.asyncio
@pytest.mark.parametrize("prefix", ["", "app/"])
async def test_readers_share_a_lock_and_do_not_overtake_a_writer(client: AsyncClient, prefix: str):
    client = client.namespace(prefix) if prefix else client
    queue = Queue(client)
    for name in ("r1", "r2", "w1", "r3", "r4", "w2"):
        acquire = client.read_lock if name.startswith("r") else client.lock
        await queue.join(name, acquire("q", ttl_seconds=LONG_TTL))
    await queue.expect("r1", "r2")
    await queue.leave("r2")
    await queue.expect("r1")
    await queue.leave("r1")
    await queue.expect("w1")
    await queue.leave("w1")
    await queue.expect("r3", "r4")
    await queue.leave("r3", "r4")
    await queue.expect("w2")
    await queue.leave("w2")


@pytest.mark.parametrize("key", ["q/1", "q/read", "q/read.", "q/z"])
def test_reader_waits_for_every_key_that_is_not_a_reader(any_client, key: str):
    any_client.put(key, "")
    assert not is_free(any_client.read_lock("q", wait_seconds=0))
    any_client.delete(key)
    with any_client.read_lock("q"):
        assert is_free(any_client.read_lock("q", wait_seconds=0))
        assert not is_free(any_client.lock("q", wait_seconds=0))


def test_each_holder_of_a_semaphore_has_its_own_fence(any_client):
    with any_client.semaphore("q", 2) as first:
        with any_client.semaphore("q", 2) as second:
            assert second.token > first.token
            with (
                pytest.raises(TimeoutError, match=r"did not get the semaphore q within 0\.05 s"),
                any_client.semaphore("q", 2, wait_seconds=0.05),
            ):
                pass
            assert is_free(any_client.semaphore("q", 3, wait_seconds=0))
            assert any_client.txn([first.condition, second.condition], []).succeeded
        assert (first.is_held, second.is_held) == (True, False)
        assert any_client.txn([first.condition], []).succeeded
        assert not any_client.txn([second.condition], []).succeeded


def test_campaign_gives_up_after_wait_seconds(any_client):
    with any_client.campaign("q", "first"):
        assert not is_free(any_client.campaign("q", "second", wait_seconds=0.05))
        assert [kv.value for kv in any_client.get_prefix("q/").kvs] == [b"first"]


@pytest.mark.parametrize("by_id", [False, True])
def test_locks_on_one_lease_exclude_each_other_and_leave_the_lease(any_client, by_id: bool):
    with any_client.lease(LONG_TTL) as lease:
        shared = lease.id if by_id else lease
        any_client.put("other", "", lease=lease)
        with any_client.lock("q", lease=shared) as lock:
            assert any_client.get(lock.key).lease == lease.id
            assert lock.lease.ttl_seconds == LONG_TTL
            assert not is_free(any_client.lock("q", lease=shared, wait_seconds=0))
            assert not is_free(any_client.campaign("q", "", lease=shared, wait_seconds=0.05))
            assert [kv.key for kv in any_client.get_prefix("q/").kvs] == [lock.key]
        assert (lock.is_held, lease.is_held) == (False, True)
        assert any_client.lease_time_to_live(lease, with_keys=True).keys == ("other",)


def test_lock_on_an_expired_lease_is_rejected(any_client):
    with any_client.lease() as lease:
        pass
    for ended in (lease, lease.id):
        with pytest.raises(LeaseLost):
            is_free(any_client.lock("q", lease=ended))


def test_lease_id_is_renewed_only_while_its_lock_is_held(any_server: Server):
    client = any_server.client
    lease = client.lease_grant(3)
    with client.lock("q", lease=lease) as lock:
        assert not client.wait_lost(lock, wait_seconds=3.5)
        assert client.txn([lock.condition], [Put("k", "", lease)]).succeeded
    assert client.wait_lost(lock.lease, wait_seconds=0)


def test_deleting_the_key_loses_the_lock_but_not_the_shared_lease(any_server: Server):
    client = any_server.client
    with client.lease(LONG_TTL) as lease, client.lock("other", lease=lease) as other:
        with pytest.raises(LeaseLost), ExitStack() as stack:  # noqa: PT012
            lock = stack.enter_context(client.lock("q", lease=lease))
            assert not client.wait_lost(lock, wait_seconds=0.5)
            client.delete(lock.key)
            assert client.wait_lost(lock, wait_seconds=WAIT_SECONDS)
            assert not lock.is_held
        assert (lease.is_held, other.is_held) == (True, True)


@pytest.mark.asyncio
async def test_lock_is_lost_when_its_lease_context_exits(client: AsyncClient):
    entered = asyncio.Event()

    async def hold(lease) -> None:
        async with client.lock("q", lease=lease):
            entered.set()
            await asyncio.Event().wait()

    async with client.lease() as lease:
        holder = asyncio.create_task(hold(lease))
        await entered.wait()
        waiting = asyncio.create_task(client.wait_lost(lease))
    # The holder is cancelled before the revocation, so it never overlaps with the next one.
    assert waiting.result()
    with pytest.raises(LeaseLost):
        await holder


@pytest.mark.asyncio
async def test_loss_of_a_lease_and_its_lock_cancels_their_task_cleanly(client: AsyncClient):
    with pytest.raises(LeaseLost):  # noqa: PT012
        async with client.lease(2) as lease, client.lock("q", lease=lease):
            await client.lease_revoke(lease)
            await asyncio.Event().wait()
    assert asyncio.current_task().cancelling() == 0


def test_lease_of_another_client_can_be_used_but_not_waited_for(any_server: Server):
    with any_server.client.lease() as lease, Client(any_server.url) as other:
        with other.lock("q", lease=lease) as lock:
            assert not other.wait_lost(lock, wait_seconds=0)
        assert lease.is_held
        with pytest.raises(ValueError, match="belongs to another client"):
            other.wait_lost(lease)
