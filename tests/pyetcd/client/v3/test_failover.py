"""The client with clusters whose members fail."""

import asyncio
import io
import sys
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from pyetcd.client import AsyncClient, Compare, Get, Txn, Unavailable
from pyetcd.client.endpoints import Ranked
from pyetcd.ctl.main import run
from pyetcd.testing import Cluster, Server
from tests.pyetcd.client.v3.servers import ROUTES, SERVERS, command_of
from tests.support.other_servers import running_haproxy

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

WAIT_SECONDS = 30


@pytest.fixture(params=SERVERS)
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with Cluster(3, command=command_of(request.param)) as running:
        yield running


@pytest.fixture(params=ROUTES)
def members(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[dict[str, Server]]:
    """The cluster's members, by the URL at which a client reaches them."""
    with ExitStack() as proxies:
        urls = cluster.endpoints
        if request.param == "haproxy":
            urls = [proxies.enter_context(running_haproxy([url])) for url in urls]
        yield dict(zip(urls, cluster.members, strict=True))


async def test_watch_and_lock_survive_loss_of_their_member(
    cluster: Cluster, members: dict[str, Server]
) -> None:
    async with (
        asyncio.timeout(WAIT_SECONDS),
        AsyncClient([*members]) as client,
        client.lock("l", ttl_seconds=5) as lock,
        client.watch_prefix("w/") as events,
    ):
        victim = members[client._endpoints.preferred]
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


# Only clusters in this process can be partitioned.
@pytest.mark.parametrize("cluster", ["pyetcd"], indirect=True)
async def test_watch_and_lock_fail_over_from_a_member_without_a_leader(
    cluster: Cluster, members: dict[str, Server]
) -> None:
    async with (
        asyncio.timeout(WAIT_SECONDS),
        AsyncClient([*members]) as client,
        client.lock("l") as lock,
        client.watch("w") as events,
    ):
        isolated = members[client._endpoints.preferred]
        number = cluster.members.index(isolated)
        cluster.partition([number])
        async with AsyncClient(cluster.leader.url) as writer:
            await writer.put("w", "1")
            assert (await anext(events)).kv.value == b"1"
            assert members[client._endpoints.preferred] is not isolated
            assert (await writer.txn([lock.condition], [Get("w")])).succeeded


async def test_graceful_stop_of_a_member_fails_no_write() -> None:
    async def write(key: str) -> int:
        count = 0
        while not stopping.done():
            await client.put(key, "")
            count += 1
        return count

    with Cluster(3) as cluster:
        urls = [member.url for member in cluster.followers]
        async with AsyncClient(Ranked(urls), timeout_seconds=WAIT_SECONDS) as client:
            await client.put("connected", "")
            stopping = asyncio.create_task(asyncio.to_thread(cluster.followers[0].stop))
            counts = await asyncio.gather(*(write(f"k/{number:02}") for number in range(20)))
            assert [kv.version for kv in (await client.get_prefix("k/")).kvs] == counts
            assert client._endpoints.preferred == urls[1]


async def test_transaction_needs_a_quorum_unless_its_reads_are_serializable(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def pyetcdctl(version: int, timeout: str) -> tuple[int, str]:
        monkeypatch.setattr(sys, "stdin", io.StringIO(f'ver("k") = "{version}"\n\n\n\n'))
        code = run([f"--endpoints={survivor.url}", f"--command-timeout={timeout}", "txn"])
        return code, capsys.readouterr().out

    survivor, *others = cluster.members
    survivor.client.put("k", "")
    assert [pyetcdctl(1, "20s"), pyetcdctl(2, "20s")] == [(0, "SUCCESS\n"), (0, "FAILURE\n")]
    for member in others:
        member.kill()
    exists = Compare("k", "version", "==", 1)
    async with AsyncClient(survivor.url, timeout_seconds=1) as client:
        outcomes = await asyncio.gather(
            client.txn([exists], []),
            client.txn([], []),
            client.txn([exists], [Txn([], [])]),
            client.txn([], [Txn([exists], [])]),
            return_exceptions=True,
        )
    assert [type(outcome) for outcome in outcomes] == [Unavailable] * 4
    assert not any(outcome.maybe_done for outcome in outcomes)
    assert pyetcdctl(1, "1s") == (1, "")
    assert survivor.client.txn([exists], [Get("k", serializable=True)]).succeeded
