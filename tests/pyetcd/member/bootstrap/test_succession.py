"""When a newly bootstrapped cluster yields to an earlier one that counts on its machines."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from pyetcd.config import parse
from pyetcd.member.bootstrap.succession import find_rival, is_superseded
from pyetcd.member.bootstrap.succession_watch import SuccessionWatch
from pyetcd.server.cluster.membership import MAX_ID, Member, Membership
from pyetcd.server.startup.identity import Identity
from raft.transport.handshake import Hello
from tests.pyetcd.member.bootstrap.network import FakeNetwork
from tests.support.virtual_time import virtual


def cluster_on(cluster_id: int, hosts: str) -> Membership:
    members = [
        Member(cluster_id + at, host, (f"http://{host}:2380",), (f"http://{host}:2379",))
        for at, host in enumerate(hosts)
    ]
    return Membership(cluster_id, {member.id: member for member in members})


@pytest.mark.parametrize(
    ("hosts", "running", "yields"),
    [
        ("abcd", "cd", False),
        ("acd", "cd", True),
        ("acd", "", False),
        ("abcdef", "def", True),
        ("abcdxf", "dxf", False),
    ],
)
@virtual
async def test_member_yields_only_to_a_rival_cluster_with_a_quorum_or_as_many_machines(
    hosts: str, running: str, yields: bool
) -> None:
    ours, rival = cluster_on(100, "axy"), cluster_on(200, hosts)
    urls = tuple(f"http://{host}:2380" for host in running)
    network = FakeNetwork()
    network.serve(rival, *urls)
    hello = Hello(rival.id, sender=202, recipient=200, text="", peer_urls=urls[:1])
    assert bool(await find_rival(hello, ours.members[100], ours, network.network())) == yields


async def yields_to(lists: dict[str, Member | None]) -> bool:
    """Return whether the sole member `a` yields to a cluster whose first host dials it.

    `lists` has the entry that each running host of that cluster has for `a`.
    """
    ours, others, network = cluster_on(100, "a"), cluster_on(200, "".join(lists)), FakeNetwork()
    for host, entry in lists.items():
        members = others.members | ({entry.id: entry} if entry else {})
        network.serve(Membership(others.id, members), f"http://{host}:2380")
    host, entry = next(iter(lists.items()))
    assert entry is not None
    hello = Hello(others.id, 200, entry.id, text="", peer_urls=(f"http://{host}:2380",))
    return bool(await find_rival(hello, ours.members[100], ours, network.network()))


# An entry for `a` that has not published its client URLs
ENTRY = Member(300, "a", ("http://a:2380",))
PUBLISHED = ENTRY._replace(client_urls=("http://a:2379",))
ENTRIES = {
    "published": (PUBLISHED, True),
    "published, with a computed ID": (PUBLISHED._replace(id=MAX_ID), True),
    "published learner": (PUBLISHED._replace(is_learner=True), True),
    "unfinished replacement": (ENTRY._replace(is_learner=True), True),
    "unfinished automatic bootstrap or restore": (ENTRY, True),
    "only listed in a restore or a static bootstrap": (ENTRY._replace(id=MAX_ID), False),
    "added but never started": (ENTRY._replace(name=""), False),
    "added as a learner but never started": (ENTRY._replace(name="", is_learner=True), False),
    "another name": (PUBLISHED._replace(name="z"), False),
    "another URL": (PUBLISHED._replace(peer_urls=("http://z:2380",)), False),
}


@pytest.mark.parametrize(("entry", "yields"), ENTRIES.values(), ids=ENTRIES)
@virtual
async def test_member_yields_only_to_a_cluster_that_its_machine_has_belonged_to(
    entry: Member, yields: bool
) -> None:
    assert await yields_to({"b": entry, "c": entry}) == yields


@pytest.mark.parametrize(
    ("others", "yields"),
    [
        ([None], False),
        ([None, None], False),
        ([PUBLISHED, None], True),
        ([ENTRY._replace(id=301, is_learner=True)] * 2, True),
    ],
)
@virtual
async def test_member_yields_only_if_most_running_voters_list_it(
    others: list[Member | None], yields: bool
) -> None:
    """A voter that has missed the removal of a machine must not stop its next cluster."""
    assert await yields_to({"b": PUBLISHED, **dict(zip("cd", others, strict=False))}) == yields


@virtual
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
@virtual
async def test_removed_member_is_superseded_only_within_its_own_cluster(
    cluster_id: int, expected: bool
) -> None:
    """A superseded member gives up its log, which an unrelated cluster must not cause."""
    ours, network = cluster_on(100, "abc"), FakeNetwork()
    network.serve(Membership(cluster_id, cluster_on(200, "abc").members), "http://b:2380")
    config = parse(["--name=a", "--data-dir=memory:"], {})
    assert await is_superseded(ours.members[100], ours, config, network.network()) == expected
