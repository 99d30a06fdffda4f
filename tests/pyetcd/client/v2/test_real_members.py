"""The client with real members that are killed."""

import asyncio
from contextlib import suppress

import pytest

from pyetcd.client.v2 import Client, Lock, Unavailable, Watcher
from pyetcd.protocol.v2_errors import EventIndexCleared
from pyetcd.testing import Cluster, Server
from tests.pyetcd.client.v2.fake_member import InOrder
from tests.pyetcd.client.v3.servers import command_of
from tests.support.polling import until

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

WAIT_SECONDS = 30


def pinned(cluster: Cluster, client: Client) -> Server:
    """Return the member that the client asks first."""
    url = client.endpoints[client._endpoints._pinned]
    return next(member for member in cluster.members if member.url == url)


async def test_client_survives_loss_of_its_first_endpoint(etcd_cluster: Cluster) -> None:
    async with Client(etcd_cluster.endpoints[:1]) as client:
        await client.sync()
        assert len(client.endpoints) == 3
        await client.set("/a", "1")
        pinned(etcd_cluster, client).kill()
        async with asyncio.timeout(WAIT_SECONDS):
            # A follower may not have applied the write yet.
            assert (await client.get("/a", quorum=True)).node.value == "1"
            event = await client.set("/a", "2", prev_value="1")
        assert event.prev_node is not None
        assert event.prev_node.value == "1"


async def test_watch_returns_every_event_when_its_member_is_killed(etcd_cluster: Cluster) -> None:
    victim = etcd_cluster.followers[0]
    urls = [member.url for member in etcd_cluster.members if member is not victim]
    async with (
        Client(urls) as writing,
        Client([victim.url, *urls], rng=InOrder()) as watching,
    ):
        begin = (await writing.set("/w/begin", "")).etcd_index
        seen: list[str] = []

        async def watch() -> None:
            async for event in Watcher(watching, "/w", recursive=True, after_index=begin):
                seen.append(event.node.key)
                if len(seen) == 100:
                    return

        task = asyncio.create_task(watch())
        for number in range(100):
            if number == 50:
                assert pinned(etcd_cluster, watching) is victim
                victim.kill()
            await writing.set(f"/w/{number}", "")
        await asyncio.wait_for(task, WAIT_SECONDS)
        assert seen == [f"/w/{number}" for number in range(100)]


async def test_polled_watch_fails_over_from_a_member_without_a_leader(
    etcd_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyetcd.client.v2.watch.CHECK_SECONDS", 0.1)
    monkeypatch.setattr("pyetcd.client.v2.health._ELECTION_SECONDS", 0.1)
    async with (
        asyncio.timeout(WAIT_SECONDS),
        Client(etcd_cluster.endpoints, rng=InOrder()) as client,
    ):
        watcher = Watcher(client, "/w", after_index=(await client.set("/w", "old")).etcd_index)
        etcd_cluster.partition([0], [1, 2])
        async with Client(etcd_cluster.leader.url) as writer:
            await writer.set("/w", "new")
        event = None
        while event is None:
            with suppress(TimeoutError):
                event = await asyncio.wait_for(anext(watcher), 0.01)
        assert event.node.value == "new"


async def test_watch_leaves_an_unhealthy_member_that_still_delivers_events(
    etcd_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = etcd_cluster.members[0]

    async def reports_health(_: object, url: str) -> bool:
        return url != first.url

    monkeypatch.setattr("pyetcd.client.v2.health.Health._reports_health", reports_health)
    monkeypatch.setattr("pyetcd.client.v2.watch.CHECK_SECONDS", 1)
    async with (
        asyncio.timeout(WAIT_SECONDS),
        Client(etcd_cluster.endpoints, rng=InOrder()) as client,
    ):
        watcher = Watcher(client, "/w", after_index=(await client.set("/w", "")).etcd_index)
        assert pinned(etcd_cluster, client) is first
        while pinned(etcd_cluster, client) is first:
            written = await client.set("/w", "")
            assert (await anext(watcher)).node.modified_index == written.node.modified_index


async def test_holder_notices_that_its_directory_was_deleted(etcd: Server) -> None:
    async with Client(etcd.url) as client, Lock(client, "l", ttl_seconds=600) as lock:
        await until(etcd.watched)
        await client.delete(lock.directory, recursive=True)
        await asyncio.wait_for(lock.lost.wait(), WAIT_SECONDS)
        assert not lock.held


async def test_watch_notices_that_the_cluster_has_lost_its_history() -> None:
    with Server(command=command_of("etcd")) as etcd:
        async with asyncio.timeout(WAIT_SECONDS), Client(etcd.url) as client:
            for _ in range(10):
                await client.set("/w", "old")
            watcher = Watcher(client, "/w")
            task = asyncio.create_task(anext(watcher))
            await until(lambda: watcher._events._fetch.__self__._reached)
            # A new process without data
            etcd.reset()
            with pytest.raises((EventIndexCleared, Unavailable)):
                await task
            with pytest.raises(EventIndexCleared):
                await anext(watcher)


async def wait_refreshed(client: Client, directory: str) -> None:
    """Wait until a directory has two keys, both with most of a TTL of 30 seconds left."""
    async with asyncio.timeout(WAIT_SECONDS):
        while True:
            nodes = (await client.get(directory, quorum=True)).node.nodes
            if sum((node.ttl or 0) > 25 for node in nodes) == 2:
                return
            await asyncio.sleep(0.02)


@pytest.mark.parametrize("name", ["/job", "job/", "a//b"])
async def test_lock_name_may_have_extra_slashes(etcd, name: str) -> None:
    async with Client(etcd.url) as client, Lock(client, name) as lock:
        assert lock.held
