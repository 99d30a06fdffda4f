"""A stream that requires a leader survives every outage that it survives on etcd."""

import pytest

from pyetcd.protocol.messages.election import LeaderRequest
from pyetcd.protocol.messages.health import HealthCheckRequest
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, PutRequest
from pyetcd.protocol.v2_errors import NotSent, RaftInternal
from pyetcd.protocol.v3_errors import NO_LEADER, NOT_SENT, V3Error
from pyetcd.server.serving import BEHIND
from pyetcd.v3.machine.commands import RenewLeases
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client

GO_CLIENT = {"user-agent": "grpc-go/1.79.3", "hasleader": "true"}


def cluster_with_timeout(seconds):
    return SimulatedCluster(tick_us=seconds * 100_000, start_seconds=4 * seconds)


def open_streams(client):
    return [
        client.open("Watch.Watch", hasleader="true")[0],
        client.open("Lease.LeaseKeepAlive", hasleader="true")[0],
        client.begin("Election.Observe", LeaderRequest(b"e"), hasleader="true"),
        client.begin("Health.Watch", HealthCheckRequest(), hasleader="true"),
    ]


def kill_others(cluster, member):
    for other in cluster.running():
        if other is not member:
            cluster.kill(other)
    member.process.campaign()  # As a real follower does when its leader's connection is closed


def test_stream_that_is_opened_during_an_election_survives():
    cluster = cluster_with_timeout(1)
    client = Client(cluster, cluster.followers[0])
    cluster.kill(cluster.leader)
    cluster.run(0.02)
    assert client.member.server.leader == 0
    streams = open_streams(client)
    cluster.run(10)
    assert [stream.ended for stream in streams] == [None] * len(streams)


def test_other_libraries_calls_wait_for_an_election_but_not_for_an_outage():
    cluster = cluster_with_timeout(1)
    client, put = Client(cluster, cluster.followers[0]), PutRequest(b"k")
    cluster.kill(cluster.leader)
    cluster.run(0.02)
    assert client.ask("KV.Put", put, hasleader="true") == NO_LEADER
    assert client.ask("KV.Put", put, **GO_CLIENT).header
    kill_others(cluster, client.member)
    cluster.run(2.5)
    assert client.begin("KV.Put", put, **GO_CLIENT).ended == NO_LEADER


@pytest.mark.slow
@pytest.mark.parametrize("timeout", [1, 4])
@pytest.mark.parametrize("fault", [kill_others, SimulatedCluster.isolate])
@pytest.mark.parametrize("is_leader", [False, True])
def test_every_outage_closes_the_streams_after_five_election_timeouts(timeout, fault, is_leader):
    cluster = cluster_with_timeout(timeout)
    for _ in range(2):
        client = Client(cluster, cluster.leader if is_leader else cluster.followers[0])
        streams = open_streams(client)
        cluster.run(1)
        fault(cluster, client.member)
        cluster.run(1.7 * timeout)
        streams.append(client.open("Watch.Watch", hasleader="true")[0])
        cluster.run(0.8 * timeout)
        with pytest.raises(V3Error, match="no leader"):
            client.open("Watch.Watch", hasleader="true")
        cluster.run(2.2 * timeout)
        assert [stream.ended for stream in streams] == [None] * len(streams)
        cluster.run(0.8 * timeout)
        assert [stream.ended for stream in streams] == [NO_LEADER] * len(streams)
        cluster.heal()
        cluster.restart()
        cluster.run(6 * timeout)


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("timeout", [1, 4])
@pytest.mark.parametrize("fault", [kill_others, SimulatedCluster.isolate])
def test_renewal_of_an_unknown_lease_fails_over_after_three_election_timeouts(timeout, fault):
    cluster = cluster_with_timeout(timeout)
    client = Client(cluster, cluster.followers[0])
    stream, requests = client.open("Lease.LeaseKeepAlive", **GO_CLIENT)
    fault(cluster, client.member)
    cluster.run(timeout)
    requests.on_message(LeaseKeepAliveRequest(1))
    cluster.run(1.7 * timeout)
    assert stream.ended is None
    cluster.run(0.8 * timeout)
    assert stream.ended is not None


def renewing(ttls, *, is_leader=False, metadata=GO_CLIENT):
    """Return a client and its stream, three seconds after granting leases with their TTL as ID."""
    cluster = SimulatedCluster(start_seconds=4)
    client = Client(cluster, cluster.leader if is_leader else cluster.followers[0])
    for ttl in ttls:
        client.ask("Lease.LeaseGrant", LeaseGrantRequest(TTL=ttl, ID=ttl))
    cluster.run(3)
    return client, *client.open("Lease.LeaseKeepAlive", **metadata)


@pytest.mark.slow
@pytest.mark.parametrize("fault", [kill_others, SimulatedCluster.isolate])
@pytest.mark.parametrize("is_leader", [False, True])
@pytest.mark.parametrize(("ttls", "seconds"), [([10], 3), ([11], 4), ([15], 5), ([60, 10], 3)])
def test_renewals_keep_their_stream_while_all_their_leases_have_time(
    fault, is_leader, ttls, seconds
):
    client, stream, requests = renewing(ttls, is_leader=is_leader)
    fault(client.cluster, client.member)
    client.cluster.run(0.5)
    for ttl in ttls:
        requests.on_message(LeaseKeepAliveRequest(ttl))
    client.cluster.run(seconds - 0.8)
    assert stream.ended is None
    client.cluster.run(0.8)
    assert stream.ended is not None


def test_renewal_of_a_long_lease_succeeds_after_each_short_outage():
    client, stream, requests = renewing([4, 15])
    cluster = client.cluster
    requests.on_message(LeaseKeepAliveRequest(4))  # Once it is renewed, it no longer counts.
    cluster.run(0.1)
    stream.take()
    for _ in range(2):
        kill_others(cluster, client.member)
        cluster.run(2.2)
        requests.on_message(LeaseKeepAliveRequest(15))
        cluster.run(1.6)
        cluster.restart()
        client.member.process.campaign()
        cluster.run(2)
        assert (stream.ended, [response.ID for response in stream.take()]) == (None, [15])


@pytest.mark.parametrize(
    ("metadata", "is_single_call"),
    [({"user-agent": "grpc-node"}, False), ({"hasleader": "true"}, False), (GO_CLIENT, True)],
)
def test_renewal_fails_over_early_if_that_ends_no_session(metadata, is_single_call):
    client, stream, requests = renewing([60], metadata=metadata)
    kill_others(client.cluster, client.member)
    client.cluster.run(0.5)
    requests.on_message(LeaseKeepAliveRequest(60))
    if is_single_call:
        requests.on_end()
    client.cluster.run(3)
    assert stream.ended is not None


@pytest.mark.slow
def test_member_that_is_behind_sends_even_long_leases_elsewhere():
    client, stream, requests = renewing([60])
    client.member.server.node.read_index = lambda done: None
    for _ in range(40):
        if not client.member.server.reasons((BEHIND,)):
            client.cluster.run(0.25)
    requests.on_message(LeaseKeepAliveRequest(60))
    client.cluster.run(0.3)
    assert stream.ended == NOT_SENT


@pytest.mark.slow
@pytest.mark.every_build
def test_member_that_is_behind_rejects_new_streams_without_waiting_for_an_election():
    cluster = cluster_with_timeout(1)
    client = Client(cluster, cluster.followers[0])
    client.member.server.node.read_index = lambda done: None
    for _ in range(40):
        if not client.member.server.reasons((BEHIND,)):
            cluster.run(0.25)
    with pytest.raises(V3Error, match="no leader"):
        client.open("Watch.Watch", hasleader="true")


@pytest.mark.slow
@pytest.mark.parametrize("error", [NotSent, RaftInternal])
def test_each_stream_of_a_failed_batch_waits_only_if_it_was_unsent_and_has_time(error):
    (client, *_), proposals = renewing([5, 60]), []
    kill_others(client.cluster, client.member)
    client.member.server.propose = lambda command, done, *_: proposals.append((command, done))
    streams = [client.open("Lease.LeaseKeepAlive", **GO_CLIENT) for _ in range(3)]
    for (_, requests), lease in zip(streams, (60, 5, 60), strict=True):
        requests.on_message(LeaseKeepAliveRequest(lease))
    client.cluster.run(0.1)
    proposals.pop()[1](error("failed"))
    client.cluster.run(0.1)
    waits = error is NotSent
    assert [stream.ended is None for stream, _ in streams] == [waits, False, waits]
    assert [command for command, _ in proposals] == [RenewLeases((60, 60))] * waits
