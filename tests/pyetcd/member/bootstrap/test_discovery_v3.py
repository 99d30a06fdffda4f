"""Tests of the discovery through the keys of a running cluster."""

import asyncio
from collections.abc import Iterator

import pytest

from pyetcd.config import DiscoveryV3, parse
from pyetcd.member.bootstrap.discovery_v3 import join
from pyetcd.server.startup.identity import BootstrapError, ClusterFull
from pyetcd.testing import Server

SIZE = "/_etcd/registry/t/_config/size"
URLS = {name: (f"http://{name}:2380",) for name in "abc"}


@pytest.fixture(scope="module")
def running() -> Iterator[Server]:
    with Server() as server:
        yield server


@pytest.fixture
def server(running: Server) -> Server:
    """A cluster of etcd 3 without keys."""
    running.reset()
    return running


def flags(server: Server, *more: str) -> DiscoveryV3:
    found = parse(
        [f"--discovery-endpoints={server.url}", "--discovery-token=t", *more], {}
    ).discovery_v3
    assert found is not None
    return found


def test_members_find_each_other(server: Server) -> None:
    server.client.put(SIZE, "3")

    async def scenario() -> None:
        found = await asyncio.gather(*(join(flags(server), name, URLS[name]) for name in URLS))
        assert found == [URLS] * 3
        # After a crash.
        assert await join(flags(server), "a", URLS["a"]) == URLS
        with pytest.raises(ClusterFull, match="use a new --discovery-token"):
            await join(flags(server), "d", ("http://d:1",))

    asyncio.run(scenario())


@pytest.mark.parametrize(("size", "reason"), [(None, "not found"), ("many", "bad")])
def test_missing_size_is_refused_with_the_command(
    server: Server, size: str | None, reason: str
) -> None:
    if size is not None:
        server.client.put(SIZE, size)
    with pytest.raises(BootstrapError, match=rf"{reason}.*etcdctl put {SIZE} 3"):
        asyncio.run(join(flags(server), "a", URLS["a"]))
