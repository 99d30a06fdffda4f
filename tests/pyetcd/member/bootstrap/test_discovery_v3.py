"""Tests of the discovery through the keys of a running cluster."""

import asyncio
import ssl
from collections.abc import Iterator
from contextlib import nullcontext
from itertools import permutations
from unittest.mock import ANY, patch

import pytest

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.tls import Certificates
from pyetcd.client import AsyncClient, BadSetting
from pyetcd.config import DiscoveryV3, parse
from pyetcd.member.bootstrap import discovery_v3
from pyetcd.member.bootstrap.discovery_v3 import join
from pyetcd.server.cluster.membership import member_id
from pyetcd.server.startup.identity import BootstrapError, ClusterFull
from pyetcd.testing import Server
from pyetcd.testing.certificates import Authority
from tests.pyetcd.base.certificates.helpers import handshake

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


@pytest.mark.slow
@pytest.mark.asyncio
async def test_members_that_race_agree_on_the_earliest_registrations(server: Server) -> None:
    """Registering again, or with a token that begins like this one, changes nothing."""
    keys = {name: f"/_etcd/registry/t/members/{member_id(URLS[name], 't'):x}" for name in URLS}
    async with AsyncClient(server.url) as client:
        for first, second, late in permutations(URLS):
            await client.delete_prefix("/_etcd/")
            await client.put(SIZE, "2")
            await client.put("/_etcd/registry/t2/members/1", "z=http://z:1")
            for name in (first, second, late, first):
                await client.put(keys[name], f"{name}={URLS[name][0]}")
            assert {*await join(flags(server), first, URLS[first])} == {first, second}
            with pytest.raises(ClusterFull):
                await join(flags(server), late, URLS[late])
        await client.put(keys[second], f"{first}=http://z:1")
        with pytest.raises(BootstrapError, match="two members have the same name"):
            await join(flags(server), first, URLS[first])
        await client.delete_prefix("/_etcd/")
        await client.put(SIZE, "1")
        assert {*await join(flags(server), "a", URLS["a"])} == {"a"}


@pytest.mark.slow
@pytest.mark.parametrize("skips", [False, True])
def test_discovery_cluster_is_verified_unless_that_is_turned_off(server, tmp_path, skips) -> None:
    ca, other = Authority(tmp_path), Authority(tmp_path, "other")
    cert, key = ca.issue("member")
    given = f"cacert={ca.path} cert={cert} key={key} user=u:p insecure-skip-tls-verify={skips}"
    settings = flags(server, *(f"--discovery-{word}" for word in given.split()))
    replaced = patch.object(discovery_v3, "AsyncClient", side_effect=BadSetting("stopped"))
    with replaced as client, pytest.raises(BootstrapError, match="stopped"):
        asyncio.run(join(settings, "a", URLS["a"]))
    client.assert_called_once_with(settings.endpoints, username="u", password="p", tls=ANY)
    context = client.call_args.kwargs["tls"]
    assert context.check_hostname != skips
    for issuer in (ca, other):
        with nullcontext() if skips or issuer is ca else pytest.raises(ssl.SSLError):
            handshake(Certificates(TlsFiles(*issuer.issue("server"), ca.path)).server, context)
