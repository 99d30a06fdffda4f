import pytest

from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseTimeToLiveRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest
from pyetcd.protocol.v3_errors import LEASE_EXISTS, LEASE_TTL_TOO_LARGE, NO_LEADER, NOT_SENT
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client


def test_renewals_in_one_iteration_share_a_log_entry():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for lease_id in (1, 2):
        client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, lease_id))
    index = client.member.server.raft_index
    first, requests = client.open("Lease.LeaseKeepAlive")
    second, other_requests = client.open("Lease.LeaseKeepAlive")
    for lease_id in (1, 2, 3):
        requests.on_message(LeaseKeepAliveRequest(lease_id))
    other_requests.on_message(LeaseKeepAliveRequest(2))
    requests.on_end()
    assert first.ended is None
    cluster.run(0.1)
    assert client.member.server.raft_index == index + 1
    assert [(response.ID, response.TTL) for response in first.take()] == [(1, 60), (2, 60), (3, 0)]
    assert [(response.ID, response.TTL) for response in second.take()] == [(2, 60)]
    assert first.ended == "OK"
    assert second.ended is None


@pytest.mark.slow
@pytest.mark.every_build
def test_renewal_streams_fail_without_quorum():
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.followers[0])
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 1))
    cluster.isolate(client.member)
    cluster.run(3)
    call, requests = client.open("Lease.LeaseKeepAlive")
    canceled, canceled_requests = client.open("Lease.LeaseKeepAlive")
    for _ in range(2):
        requests.on_message(LeaseKeepAliveRequest(1))
        canceled_requests.on_message(LeaseKeepAliveRequest(1))
    canceled_requests.on_cancel()
    cluster.run(10)
    assert call.ended == NOT_SENT
    assert canceled.ended is None


@pytest.mark.slow
@pytest.mark.every_build
def test_renewals_that_require_a_leader_fail_without_one():
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.followers[0])
    call, _ = client.open("Lease.LeaseKeepAlive", hasleader="true")
    other, _ = client.open("Lease.LeaseKeepAlive")
    cluster.run(5)
    assert call.ended is None
    cluster.isolate(client.member)
    cluster.run(10)
    assert call.ended == NO_LEADER
    assert other.ended is None


def test_lease_without_id_gets_an_unused_one():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    # Both members of the API begin with the same id, because the time is the same.
    other = Client(cluster, cluster.leader)
    first = client.ask("Lease.LeaseGrant", LeaseGrantRequest(60)).ID
    second = other.ask("Lease.LeaseGrant", LeaseGrantRequest(60)).ID
    assert 0 < first < second < 2**53
    assert client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, first)) == LEASE_EXISTS


def test_ttl_has_a_minimum_and_a_maximum():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    assert client.ask("Lease.LeaseGrant", LeaseGrantRequest(-5)).TTL == 2
    assert client.ask("Lease.LeaseGrant", LeaseGrantRequest(9 * 10**9)).TTL == 9 * 10**9
    assert client.ask("Lease.LeaseGrant", LeaseGrantRequest(9 * 10**9 + 1)) == LEASE_TTL_TOO_LARGE


def test_time_to_live_counts_down():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(10, -7))
    cluster.run(4.5)
    response = client.ask("Lease.LeaseTimeToLive", LeaseTimeToLiveRequest(-7))
    assert (response.TTL, response.grantedTTL) == (5, 10)
    cluster.run(7)
    response = client.ask("Lease.LeaseTimeToLive", LeaseTimeToLiveRequest(-7))
    assert (response.TTL, response.grantedTTL) == (-1, 0)


def test_holders_of_revoked_leases_are_forgotten():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    service = client.open("Lease.LeaseKeepAlive")[1]._service
    for lease_id in range(1, 3000):
        client.store.grant_lease(lease_id, 60, now=0)
        service.note_holder(lease_id, "alice", "127.0.0.1:1")
        if lease_id > 1:
            client.store.revoke_lease(lease_id)
    assert 1 in service.holders
    assert len(service.holders) < 1500
