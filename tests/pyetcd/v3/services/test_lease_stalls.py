"""A stall of the disks costs no lease, and no response promises time that a lease does not have."""

from itertools import permutations

import pytest

from pyetcd.protocol.messages.lease import (
    LeaseGrantRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, PutRequest
from raft.consensus.leader import Leader
from raft.sim import MILLISECOND
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.services.secured import REVOCATION, secured

LEASE = 1


def start(size, **options):
    return SimulatedCluster(size, **options)


def stall(cluster, *, is_stalled=True):
    for member in cluster.running():
        member.process.storage.hangs = is_stalled


def with_lease(cluster, member, ttl=10):
    client = Client(cluster, member)
    assert ttl == client.ask("Lease.LeaseGrant", LeaseGrantRequest(ttl, LEASE)).TTL
    return client


def renew(client, seconds=0.7):
    """Send a renewal, and return the TTLs in the responses that arrive within `seconds`."""
    call, requests = client.open("Lease.LeaseKeepAlive")
    requests.on_message(LeaseKeepAliveRequest(LEASE))
    client.cluster.run(seconds)
    return [response.TTL for response in call.take()]


def lifetime(cluster):
    """Wait until the lease has expired, and return how long that took."""
    for step in range(300):
        if cluster.leader.v3_state.store.leases.get(LEASE) is None:
            return step / 10
        cluster.run(0.1)
    raise AssertionError("the lease does not expire")


@pytest.mark.slow
@pytest.mark.parametrize(("size", "position"), [(1, 0), (3, 0), (3, 1)])
def test_renewals_succeed_during_a_stall_and_the_lease_expires_afterwards(size, position):
    cluster = start(size)
    client = with_lease(cluster, [cluster.leader, *cluster.followers][position])
    cluster.run(3)
    stall(cluster)
    assert renew(client, 2) == [6]
    # The later ones do not wait, because the stall is known.
    assert [renew(client, 0.1) + renew(client, 3) for _ in range(10)] == [[6, 6]] * 10
    assert client.ask("Lease.LeaseTimeToLive", LeaseTimeToLiveRequest(LEASE)).TTL == 6
    stall(cluster, is_stalled=False)
    cluster.run(1)
    assert renew(client, 0.1) == [10]
    assert 9.8 <= lifetime(cluster) <= 10.3


@pytest.mark.sampled
def test_each_stall_gets_early_responses_whatever_came_before():
    cluster = start(1)
    client = with_lease(cluster, cluster.leader)
    for healthy_seconds in 0.2, 1:
        assert renew(client, healthy_seconds) == [10]
        stall(cluster)
        assert len(renew(client)) == 1
        stall(cluster, is_stalled=False)
        cluster.run(1)


@pytest.mark.slow
@pytest.mark.parametrize(("is_read_confirmed", "ttl"), [(True, 10), (False, 9)])
def test_grant_that_waits_for_a_stall_loses_no_time_and_responds_before_its_timeout(
    monkeypatch, is_read_confirmed, ttl
):
    cluster = start(1)
    stall(cluster)
    grant = Client(cluster, cluster.leader).begin("Lease.LeaseGrant", LeaseGrantRequest(10, LEASE))
    cluster.run(6)
    if not is_read_confirmed:
        monkeypatch.setattr(Leader, "read_index", lambda *_: None)
    stall(cluster, is_stalled=False)
    cluster.run(1.3)
    assert [response.TTL for response in grant.take()] == [ttl]


@pytest.mark.slow
def test_late_renewal_reports_a_lease_that_has_been_revoked_since():
    cluster = start(3)
    client = with_lease(cluster, cluster.followers[0])
    call, requests = client.open("Lease.LeaseKeepAlive")
    requests.on_message(LeaseKeepAliveRequest(LEASE))
    cluster.run(0.001)
    cluster.block(cluster.leader, client.member)
    cluster.run(0.3)
    Client(cluster, cluster.leader).ask("Lease.LeaseRevoke", LeaseRevokeRequest(LEASE))
    cluster.run(2)
    cluster.heal()
    cluster.run(2)
    assert [response.TTL for response in call.take()] == [0]


@pytest.mark.slow
def test_early_response_holds_if_the_renewal_is_lost():
    cluster = start(3)
    client = with_lease(cluster, cluster.followers[0])
    cluster.run(4)
    stall(cluster)
    (ttl,) = renew(client)
    for server in cluster.servers.values():
        server.stop(power=True)
    cluster.restart()
    cluster.run(3)
    assert ttl == 5
    assert lifetime(cluster) >= ttl - 3


@pytest.mark.sampled
@pytest.mark.parametrize("ttls", [*permutations((60, 5, 4, 0))], ids=str)
def test_each_renewal_of_a_batch_gets_one_response_about_its_own_lease(ttls):
    cluster = start(1)
    client = Client(cluster, cluster.leader)
    for ttl in filter(None, ttls):
        client.ask("Lease.LeaseGrant", LeaseGrantRequest(ttl, LEASE + ttl))
    # Only the longest lease will have enough time left for an early response.
    cluster.run(3.1)
    call, requests = client.open("Lease.LeaseKeepAlive")
    stall(cluster)
    for ttl in ttls:
        requests.on_message(LeaseKeepAliveRequest(LEASE + ttl))
    requests.on_end()
    cluster.run(2)
    assert [(response.ID, response.TTL) for response in call.take()] == [(LEASE + 60, 56)]
    stall(cluster, is_stalled=False)
    cluster.run(1)
    expected = [(LEASE + ttl, ttl) for ttl in ttls if ttl != 60]
    assert [(response.ID, response.TTL) for response in call.take()] == expected
    assert call.ended == "OK"


@pytest.mark.slow
@pytest.mark.parametrize(("ttl", "responses"), [(9, [3]), (10, [])])
def test_early_response_needs_a_third_of_the_ttl(ttl, responses):
    cluster = start(1)
    client = with_lease(cluster, cluster.leader, ttl)
    cluster.run(ttl - 3.9)
    stall(cluster)
    assert renew(client, 3) == responses


@pytest.mark.slow
def test_every_renewal_from_before_a_stall_is_noticed_gets_an_early_response():
    cluster = start(1)
    client = with_lease(cluster, cluster.leader)
    call, requests = client.open("Lease.LeaseKeepAlive")
    stall(cluster)
    for _ in range(3):
        requests.on_message(LeaseKeepAliveRequest(LEASE))
        cluster.run(0.1)
    assert call.take() == []
    cluster.run(0.5)
    assert len(call.take()) == 3


@pytest.mark.slow
def test_late_renewal_does_not_claim_a_lease_that_was_granted_after_it():
    cluster = start(3)
    call, requests = Client(cluster, cluster.followers[0]).open("Lease.LeaseKeepAlive")
    requests.on_message(LeaseKeepAliveRequest(LEASE))
    cluster.run(0.001)
    cluster.block(cluster.leader, cluster.followers[0])
    cluster.run(0.3)
    # Too little of it will be left for an early response.
    with_lease(cluster, cluster.leader, ttl=4)
    cluster.run(2.5)
    cluster.heal()
    cluster.run(1)
    assert [response.TTL for response in call.take()] == [0]


@pytest.mark.slow
def test_grant_keeps_its_deadline_when_a_change_of_permissions_repeats_it(monkeypatch):
    world = secured()
    cluster, client = world.cluster, world.client
    stall(cluster)
    client.begin("Auth.RoleRevokePermission", REVOCATION, token=world.root)
    grant = client.begin("Lease.LeaseGrant", LeaseGrantRequest(60, LEASE), token=world.alice)
    cluster.run(3)
    client.member.server.after_apply.append(lambda: stall(cluster))
    stall(cluster, is_stalled=False)
    cluster.run(2)
    assert client.store.leases.get(LEASE) is None
    client.member.server.after_apply.pop()
    monkeypatch.setattr(Leader, "read_index", lambda *_: None)
    stall(cluster, is_stalled=False)
    cluster.run(2.3)
    assert grant.ended == "OK"


@pytest.mark.slow
def test_member_that_cannot_confirm_its_leader_gives_no_early_response():
    cluster = start(3)
    client = with_lease(cluster, cluster.leader, ttl=60)
    cluster.isolate(client.member)
    assert renew(client, 10) == []


@pytest.mark.slow
@pytest.mark.parametrize("is_revoked", [False, True])
def test_early_response_needs_the_current_permission(is_revoked):
    world = secured(3)
    cluster = world.cluster
    world.client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, LEASE), token=world.alice)
    world.client.ask("KV.Put", PutRequest(b"a", lease=LEASE), token=world.alice)
    cluster.run(0.2)
    follower = Client(cluster, cluster.followers[0])
    cluster.block(cluster.leader, follower.member)
    if is_revoked:
        world.client.ask("Auth.RoleRevokePermission", REVOCATION, token=world.root)
    stall(cluster)
    call, requests = follower.open("Lease.LeaseKeepAlive", token=world.alice)
    requests.on_message(LeaseKeepAliveRequest(LEASE))
    cluster.heal()
    cluster.run(3)
    assert len(call.take()) == (0 if is_revoked else 1)


@pytest.mark.slow
def test_response_of_a_member_that_applies_late_states_the_time_that_is_left():
    cluster = start(3)
    client = with_lease(cluster, cluster.followers[0])
    call, requests = client.open("Lease.LeaseKeepAlive")
    requests.on_message(LeaseKeepAliveRequest(LEASE))
    grant = client.begin("Lease.LeaseGrant", LeaseGrantRequest(10, LEASE + 1))
    cluster.run(0.001)
    cluster.block(cluster.leader, client.member)
    cluster.run(3.2)
    cluster.heal()
    cluster.run(1)
    # The renewal's early response is rounded down.
    assert [response.TTL for response in (*call.take(), *grant.take())] == [6, 7]
    assert client.ask("Lease.LeaseTimeToLive", LeaseTimeToLiveRequest(LEASE)).TTL == 5


@pytest.mark.slow
@pytest.mark.parametrize(
    "options", [{"delay_us": 100 * MILLISECOND}, {"write_us": 200 * MILLISECOND}]
)
def test_lease_expires_punctually_under_load_in_a_slow_cluster(options):
    cluster = start(3, start_seconds=10, **options)
    client = with_lease(cluster, cluster.leader)
    began = cluster.world.clock.now, cluster.leader.process.core.cluster_time()
    for _ in range(500):
        client.begin("KV.Put", PutRequest(b"key"))
        cluster.run(0.02)
    elapsed = cluster.leader.process.core.cluster_time() - began[1]
    assert elapsed == pytest.approx((cluster.world.clock.now - began[0]) * 1000, rel=0.001)
    assert lifetime(cluster) < 1
