"""A stream that requires a leader survives every outage that it survives on etcd."""

import pytest

from pyetcd.protocol.messages.election import LeaderRequest
from pyetcd.protocol.messages.health import HealthCheckRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, PutRequest
from pyetcd.protocol.v3_errors import NO_LEADER, V3Error
from pyetcd.server.serving import BEHIND
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client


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
    go_client = {"user-agent": "grpc-go/1.79.3", "hasleader": "true"}
    cluster.kill(cluster.leader)
    cluster.run(0.02)
    assert client.ask("KV.Put", put, hasleader="true") == NO_LEADER
    assert client.ask("KV.Put", put, **go_client).header
    kill_others(cluster, client.member)
    cluster.run(2.5)
    assert client.begin("KV.Put", put, **go_client).ended == NO_LEADER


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


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("timeout", [1, 4])
@pytest.mark.parametrize("fault", [kill_others, SimulatedCluster.isolate])
def test_pending_renewal_fails_over_after_three_election_timeouts(timeout, fault):
    cluster = cluster_with_timeout(timeout)
    client = Client(cluster, cluster.followers[0])
    stream, requests = client.open("Lease.LeaseKeepAlive", hasleader="true")
    fault(cluster, client.member)
    cluster.run(timeout)
    requests.on_message(LeaseKeepAliveRequest(1))
    cluster.run(1.7 * timeout)
    assert stream.ended is None
    cluster.run(0.8 * timeout)
    assert stream.ended is not None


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
