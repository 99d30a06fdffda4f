"""The pause of cluster time after an election prolongs leases, but shifts no timestamps."""

import asyncio

import pytest

from pyetcd.protocol.messages.history import MomentRequest
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.v3.machine.clocks import SECOND
from scripts.sim.bootstrap.site import Site
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.support.virtual_time import virtual


def cluster_with_lease(ttl, start_seconds=3):
    cluster = SimulatedCluster(start_seconds=start_seconds)
    Client(cluster, cluster.leader).ask("Lease.LeaseGrant", LeaseGrantRequest(TTL=ttl, ID=1))
    return cluster


def has_lease(cluster):
    return cluster.leader.v3_state.store.leases.get(1) is not None


def change_leader(cluster):
    successor = cluster.followers[0]
    cluster.leader.process.core.transfer_leadership(successor.server.member_id)
    cluster.leader.process.arm()
    cluster.run(0.05)
    assert cluster.leader is successor


def test_lease_lasts_one_second_longer_after_an_election():
    cluster = cluster_with_lease(3)
    change_leader(cluster)
    cluster.run(3.9)
    assert has_lease(cluster)
    cluster.run(0.2)
    assert not has_lease(cluster)


def test_lease_expires_during_a_series_of_quick_elections():
    cluster = cluster_with_lease(2)
    for _ in range(8):
        change_leader(cluster)
        cluster.run(0.7)
        Client(cluster, cluster.leader).ask("KV.Put", PutRequest(b"k"))
    assert not has_lease(cluster)


@pytest.mark.parametrize(
    "phase", [0.4, *(pytest.param(phase, marks=pytest.mark.slow) for phase in (0, 0.2, 0.6, 0.8))]
)
def test_revisions_during_and_after_the_pause_have_the_time_of_their_write(phase):
    cluster = cluster_with_lease(60, start_seconds=3 + phase)
    change_leader(cluster)
    client, clock = Client(cluster, cluster.followers[0]), cluster.leader.server.wall_clock
    seconds = {}
    for _ in range(20):
        began = clock()
        revision = client.ask("KV.Put", PutRequest(b"k")).header.revision
        seconds[revision] = began // SECOND, clock() // SECOND
        cluster.run(0.11)
    times = client.member.v3_state.revision_times
    for revision, possible in seconds.items():
        assert times.time_of(revision) in possible
    for second in {began for began, _ in seconds.values()}:
        found = client.ask("History.Moment", MomentRequest(time=second)).revision
        assert seconds[found][0] <= second
        assert found + 1 not in seconds or seconds[found + 1][1] > second


def test_idle_leader_corrects_its_clock_after_the_pause_and_then_writes_nothing():
    cluster = SimulatedCluster(start_seconds=3.5)
    Client(cluster, cluster.leader).ask("KV.Put", PutRequest(b"k"))
    change_leader(cluster)
    server, times = cluster.leader.server, cluster.leader.v3_state.revision_times
    index = server.raft_index
    cluster.run(5)
    assert abs(server.node.core.cluster_time() + times.offset - server.wall_clock()) < SECOND / 100
    assert server.raft_index <= index + 2


@pytest.mark.slow
@virtual
async def test_complete_member_pauses_for_one_second(tmp_path):
    async with Site(tmp_path, 3) as site:
        await site.settle()
        await asyncio.sleep(2)
        await site.leader.kill()
        assert await site.wait(lambda: site.leader)
        core = site.leader.server.node.core
        began = core.cluster_time()
        await asyncio.sleep(3)
        assert (core.cluster_time() - began) / SECOND == pytest.approx(2, abs=0.1)
