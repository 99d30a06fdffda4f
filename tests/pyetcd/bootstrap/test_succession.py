"""When a newly bootstrapped cluster yields to an earlier one that counts on its machines."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from pyetcd.bootstrap.identity import Identity
from pyetcd.bootstrap.succession import find_rival, is_superseded
from pyetcd.bootstrap.succession_watch import SuccessionWatch
from pyetcd.config import parse
from pyetcd.server.membership import Member, Membership
from raft.testing import virtual_time
from raft.transport.handshake import Hello
from tests.pyetcd.bootstrap.network import FakeNetwork


def cluster_on(cluster_id: int, hosts: str) -> Membership:
    members = [
        Member(cluster_id + at, host, (f"http://{host}:2380",), (f"http://{host}:2379",))
        for at, host in enumerate(hosts)
    ]
    return Membership(cluster_id, {member.id: member for member in members})


@pytest.mark.parametrize(
    ("hosts", "running", "yields"),
    [("abcd", "cd", False), ("acd", "cd", True), ("abcdef", "def", True), ("abcdxf", "dxf", False)],
)
@virtual_time
async def test_member_yields_only_to_a_rival_cluster_with_a_quorum_or_as_many_machines(
    hosts: str, running: str, yields: bool
) -> None:
    ours, rival = cluster_on(100, "axy"), cluster_on(200, hosts)
    urls = tuple(f"http://{host}:2380" for host in running)
    network = FakeNetwork()
    network.serve(rival, *urls)
    hello = Hello(rival.id, sender=202, recipient=200, text="", peer_urls=urls[:1])
    assert bool(await find_rival(hello, ours.members[100], ours, network.network())) == yields


@virtual_time
async def test_rival_that_was_too_small_is_checked_again() -> None:
    ours, rival = cluster_on(100, "axy"), cluster_on(200, "acd")
    config = parse(["--name=a", "--data-dir=memory:"], {})
    failures: list[BaseException] = []
    server: Any = SimpleNamespace(cluster=ours, config=config, is_ready=True, fail=failures.append)
    identity = Identity(100, ours.id, "a", "", False, tuple(ours.in_order()))
    network = FakeNetwork()
    watch = SuccessionWatch(
        server, identity, Mock(), network.network(), has_client_data=lambda: True, fail=Mock()
    )
    hello = Hello(rival.id, sender=201, recipient=200, text="", peer_urls=("http://c:2380",))
    for host, is_stopped in (("c", False), ("d", True)):
        network.serve(rival, f"http://{host}:2380")
        watch.on_other_cluster(hello)
        await asyncio.sleep(10)
        assert bool(failures) == is_stopped
    assert "expects its member a here" in str(failures[0])


@pytest.mark.parametrize(("cluster_id", "expected"), [(100, True), (200, False)])
@virtual_time
async def test_removed_member_is_superseded_only_within_its_own_cluster(
    cluster_id: int, expected: bool
) -> None:
    """A superseded member gives up its log, which an unrelated cluster must not cause."""
    ours, network = cluster_on(100, "abc"), FakeNetwork()
    network.serve(Membership(cluster_id, cluster_on(200, "abc").members), "http://b:2380")
    config = parse(["--name=a", "--data-dir=memory:"], {})
    assert await is_superseded(ours.members[100], ours, config, network.network()) == expected
