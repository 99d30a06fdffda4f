"""The client with clusters whose members fail."""

import asyncio
from collections.abc import Iterator

import pytest

from pyetcd.client import AsyncClient, Get
from pyetcd.testing import Cluster, Server
from tests.pyetcd.client.v3.servers import SERVERS, command_of

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

WAIT_SECONDS = 30


@pytest.fixture(params=SERVERS)
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with Cluster(3, command=command_of(request.param)) as running:
        yield running


def member_of(client: AsyncClient, cluster: Cluster) -> Server:
    """Return the member that the client asks first."""
    endpoints = client._endpoints
    url = endpoints.urls[endpoints._pinned]
    return next(member for member in cluster.members if member.url == url)


async def test_watch_and_lock_survive_loss_of_their_member(cluster: Cluster) -> None:
    async with (
        asyncio.timeout(WAIT_SECONDS),
        AsyncClient(cluster.endpoints) as client,
        client.lock("l", ttl_seconds=5) as lock,
        client.watch_prefix("w/") as events,
    ):
        victim = member_of(client, cluster)
        if victim is cluster.leader:
            # Otherwise etcd could lose a write of the other client.
            victim.transfer_leadership(cluster.followers[0])
        others = [member.url for member in cluster.members if member is not victim]
        async with AsyncClient(others) as writer:
            for number in range(100):
                if number == 50:
                    victim.kill()
                await writer.put(f"w/{number}", "")
            seen = [(await anext(events)).kv.key for _ in range(100)]
            assert seen == [f"w/{number}" for number in range(100)]
            # Longer than the TTL
            with pytest.raises(TimeoutError):
                async with writer.lock("l", wait_seconds=lock.lease.ttl_seconds * 1.5):
                    raise AssertionError("two owners")
            assert lock.is_held


async def test_watch_and_lock_fail_over_from_a_member_without_a_leader() -> None:
    with Cluster(3) as cluster:
        async with (
            asyncio.timeout(WAIT_SECONDS),
            AsyncClient(cluster.endpoints) as client,
            client.lock("l") as lock,
            client.watch("w") as events,
        ):
            isolated = member_of(client, cluster)
            number = cluster.members.index(isolated)
            cluster.partition([number])
            async with AsyncClient(cluster.leader.url) as writer:
                await writer.put("w", "1")
                assert (await anext(events)).kv.value == b"1"
                assert member_of(client, cluster) is not isolated
                assert (await writer.txn([lock.condition], [Get("w")])).succeeded
