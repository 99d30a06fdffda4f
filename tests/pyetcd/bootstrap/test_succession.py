"""When a newly bootstrapped cluster yields to an earlier one that counts on its machines."""

import pytest

from pyetcd.bootstrap.succession import find_rival
from pyetcd.server.membership import Member, Membership
from raft.testing import virtual_time
from raft.transport.handshake import Hello
from tests.pyetcd.bootstrap.network import FakeNetwork


def cluster_on(cluster_id: int, hosts: str) -> Membership:
    members = [
        Member(cluster_id + at, host, (f"http://{host}:2380",), (f"http://{host}:2379",))
        for at, host in enumerate(hosts)
    ]
    return Membership(cluster_id, {it.id: it for it in members})


@pytest.mark.parametrize(
    ("hosts", "running", "yields"), [("abcd", "cd", False), ("acd", "cd", True)]
)
@virtual_time
async def test_rival_needs_more_than_half_of_its_voters(
    hosts: str, running: str, yields: bool
) -> None:
    ours, rival = cluster_on(100, "axy"), cluster_on(200, hosts)
    urls = tuple(f"http://{host}:2380" for host in running)
    network = FakeNetwork()
    network.serve(rival, *urls)
    hello = Hello(rival.id, sender=202, recipient=200, text="", peer_urls=urls[:1])
    assert bool(await find_rival(hello, ours.members[100], ours, network.network())) == yields
