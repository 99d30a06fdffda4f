import pytest

from pyetcd.protocol.messages.lease import (
    LeaseGrantRequest,
    LeaseLeasesRequest,
    LeaseTimeToLiveRequest,
)
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest
from pyetcd.protocol.v3_errors import (
    LEASE_EXISTS,
    LEASE_TTL_TOO_LARGE,
    NO_LEADER,
    NOT_SENT,
    UNAVAILABLE,
)
from pyetcd.v3.store.keys import PAGE_KEYS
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


@pytest.mark.slow
def test_leases_are_listed_by_expiration_and_then_by_id():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for lease_id, ttl in ((1, 90), (3, 60), (2, 60)):
        client.store.grant_lease(lease_id, ttl, now=0)
    listed = client.ask("Lease.LeaseLeases", LeaseLeasesRequest()).leases
    assert [status.ID for status in listed] == [2, 3, 1]


@pytest.mark.slow
@pytest.mark.sources_only("replaces the clocks of a member")
def test_time_to_live_is_exact_around_the_expiration_even_before_the_revocation(monkeypatch):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 1))
    for nanoseconds_left, ttl in ((10**9 + 1, 1), (10**9, 0), (0, 0), (-1, -1)):
        now = client.store.leases.get(1).expiration - nanoseconds_left
        for clock in ("cluster_time", "latest_cluster_time"):
            monkeypatch.setattr(client.member.server, clock, lambda now=now: now)
        assert ttl == client.ask("Lease.LeaseTimeToLive", LeaseTimeToLiveRequest(1)).TTL


@pytest.mark.slow
@pytest.mark.parametrize("is_patient", [False, True])
def test_each_stream_of_a_batch_gets_its_response_or_its_error(is_patient):
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.followers[0])
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 1))
    streams = [client.open("Lease.LeaseKeepAlive") for _ in range(3)]
    for call, requests in streams:
        call.is_patient = is_patient
        requests.on_message(LeaseKeepAliveRequest(1))
    cluster.run(1)
    assert [response.TTL for call, _ in streams for response in call.take()] == [60] * 3
    finished, requests = streams.pop()
    requests.on_end()
    assert finished.ended == "OK"
    cluster.isolate(client.member)
    for _, requests in streams:
        requests.on_message(LeaseKeepAliveRequest(1))
    cluster.run(20)
    assert [(call.ended[0], call.messages) for call, _ in streams] == [(UNAVAILABLE, [])] * 2


@pytest.mark.slow
def test_time_to_live_lists_more_keys_than_fit_into_a_page():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 1))
    keys = [b"%05d" % number for number in range(PAGE_KEYS + 1)]
    for key in keys:
        client.store.leases.attach(key, 1)
    assert client.ask("Lease.LeaseTimeToLive", LeaseTimeToLiveRequest(1, True)).keys == keys
