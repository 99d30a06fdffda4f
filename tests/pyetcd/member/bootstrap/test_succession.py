"""When a newly bootstrapped cluster yields to an earlier one that counts on its machines."""

import asyncio
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from pyetcd.config import parse
from pyetcd.member.bootstrap.succession import (
    find_conflict,
    find_rival,
    may_have_rival,
)
from pyetcd.member.bootstrap.succession_watch import SuccessionWatch
from pyetcd.server.cluster.membership import MAX_EXACT_ID, MAX_ID, Member, Membership
from pyetcd.server.startup.identity import Identity
from raft.transport.handshake import Hello
from tests.pyetcd.member.bootstrap.network import FakeNetwork
from tests.support.virtual_time import virtual


def cluster_on(cluster_id: int, hosts: str, learners: str = "") -> Membership:
    members = [
        Member(cluster_id + at, host, (f"http://{host}:2380",), (f"http://{host}:2379",))
        for at, host in enumerate(hosts)
    ]
    members = [member._replace(is_learner=member.name in learners) for member in members]
    return Membership(cluster_id, {member.id: member for member in members})


@pytest.mark.sampled
@pytest.mark.parametrize("our_learners", ["", "y", "xy", "axy"])
@pytest.mark.parametrize(("hosts", "learners"), [("bcxa", ""), ("bcxa", "ab"), ("bcdxfa", "")])
@virtual
async def test_member_yields_only_to_a_rival_cluster_with_a_quorum_or_as_many_machines(
    our_learners: str, hosts: str, learners: str
) -> None:
    ours, rival = cluster_on(100, "axy", our_learners), cluster_on(200, hosts, learners)
    views = {"lists us": rival, "has removed us": cluster_on(200, hosts[:-1], learners)}
    voters = {*hosts} - {*learners}
    hello = Hello(rival.id, sender=202, recipient=200, text="", peer_urls=("http://x:2380",))
    for chosen in product([*views, "is down"], repeat=4):
        states, network = dict(zip("bcdx", chosen, strict=True)), FakeNetwork()
        for host, state in states.items():
            if state in views:
                network.serve(views[state], f"http://{host}:2380")
        ayes, noes = ({host for host in voters if states.get(host) == state} for state in views)
        is_large = 2 * len(ayes) > len(voters) or len(ayes - {"x"}) >= (3 - len(our_learners) or 1)
        yields = states["x"] == "lists us" and len(ayes) > len(noes) and is_large
        found = await find_rival(hello, ours.members[100], ours, network.network())
        assert (found != "") == yields


def test_only_a_cluster_whose_ids_are_all_random_can_have_a_rival() -> None:
    for ids in product((MAX_EXACT_ID, MAX_EXACT_ID + 1), repeat=2):
        members = tuple(Member(number, "", ()) for number in ids)
        assert may_have_rival(Identity(1, 1, "a", "", False, members)) == ({*ids} == {MAX_EXACT_ID})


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
    "highest random ID": (ENTRY._replace(id=MAX_EXACT_ID), True),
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


def watched(ours: Membership, network: FakeNetwork, *flags: str, has_data: bool = True):
    """Return the watch of member `a`, and a mock of its server and its disk."""
    member = Mock(cluster=ours)
    own_url = "--initial-advertise-peer-urls=http://a:2380"
    member.config = parse(["--name=a", own_url, *flags], {})
    identity = Identity(100, ours.id, "a", "", False, tuple(ours.in_order()))
    watch = SuccessionWatch(
        member,
        identity,
        member,
        network.network(),
        has_client_data=lambda: has_data,
        fail=member.end,
    )
    return watch, member


@pytest.mark.sampled
@pytest.mark.parametrize(("hosts", "learners"), [("a", ""), ("ax", ""), ("ax", "x")])
@pytest.mark.parametrize("is_ready", [False, True])
@pytest.mark.parametrize("has_data", [False, True])
@virtual
async def test_member_gives_up_its_log_for_a_rival_only_if_its_cluster_is_certainly_empty(
    tmp_path: Path, hosts: str, learners: str, is_ready: bool, has_data: bool
) -> None:
    ours, network = cluster_on(100, hosts, learners), FakeNetwork()
    network.serve(cluster_on(200, "acd"), "http://c:2380", "http://d:2380")
    watch, member = watched(ours, network, f"--data-dir={tmp_path}", has_data=has_data)
    member.is_ready = is_ready
    member.config.member_dir.mkdir()
    watch.on_other_cluster(Hello(200, 201, 200, text="", peer_urls=("http://c:2380",)))
    await asyncio.sleep(10)
    is_empty = hosts == "a" and is_ready and not has_data
    assert member.record_log_lost.called == is_empty
    for stop in (member.fail, member.end):
        assert ("gives way" if is_empty else "two clusters claim") in str(stop.call_args)
    assert ("expects its member" in find_conflict(member.config)) != is_empty


@pytest.mark.sampled
@pytest.mark.parametrize("informant", "bcd")
@virtual
async def test_removed_member_gives_up_its_log_only_for_a_successor_in_its_own_cluster(
    informant: str,
) -> None:
    ours = cluster_on(100, "abc")
    flags = "--data-dir=memory:", "--initial-cluster=a=http://a:2380,d=http://d:2380"
    for cluster_id, entry_id, name, host, delay in product(
        (100, 200), (100, 300), ("a", "", "z"), "az", (0, 3.5)
    ):
        network = FakeNetwork()
        network.serve(ours, "http://b:2380")  # It has not heard of the removal yet.
        members = cluster_on(50, "bc").members
        network.serve(Membership(100, members), "http://a:2380")
        if not delay and informant != "b":  # Now b lacks only the successor.
            network.serve(Membership(100, members), "http://b:2380")
        entry = Member(entry_id, name, (f"http://{host}:2380",))
        watch, member = watched(ours, network, *flags)
        watch.on_removed(member.shut_down)
        await asyncio.sleep(delay)
        network.serve(
            Membership(cluster_id, members | {entry_id: entry}), f"http://{informant}:2380"
        )
        await asyncio.sleep(10)
        expected = (cluster_id, entry_id, host) == (100, 300, "a") and name != "z"
        assert watch.is_superseded == member.record_log_lost.called == expected
        assert member.shut_down.called
