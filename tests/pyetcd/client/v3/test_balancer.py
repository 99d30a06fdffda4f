"""The client on the recommended cluster, behind one balanced address."""

import asyncio
from contextlib import suppress

import pytest

from pyetcd.client import AsyncClient, Compare, Lock, Put, Unavailable
from scripts.harness.init_cluster import InitCluster

pytestmark = [pytest.mark.slow, pytest.mark.asyncio, pytest.mark.timeout(120)]

TTL_SECONDS = 10


async def create(client: AsyncClient, lock: Lock, key: str) -> None:
    """Write a key once. With only one endpoint, the client leaves all retries to its caller."""
    while True:
        with suppress(Unavailable):
            await client.txn([lock.condition, Compare(key, "version", "==", 0)], [Put(key, "")])
            return
        await asyncio.sleep(0.1)


async def test_writes_watch_and_lock_survive_the_crash_of_each_member(
    init_cluster: InitCluster,
) -> None:
    """The balancer chooses the client's members, so the test kills all of them in turn."""
    with init_cluster.balancer() as url:
        async with (
            AsyncClient(url, tls=init_cluster.admin.tls) as client,
            client.lock("lock", ttl_seconds=TTL_SECONDS) as lock,
            client.watch_prefix("keys/", wait_seconds=30) as events,
        ):
            for member in init_cluster.members:
                member.kill()
                key = f"keys/{member.name}"
                await create(client, lock, key)
                assert (await anext(events)).kv.key == key
                await asyncio.to_thread(init_cluster.start)
            assert lock.is_held
            with pytest.raises(TimeoutError):
                async with client.lock("lock", wait_seconds=0):
                    pass
