"""A follower that hears the leader, but cannot send to it."""

import pytest

from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from pyetcd.protocol.v3_errors import NO_LEADER, NOT_SENT
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client


@pytest.mark.slow
@pytest.mark.every_build
def test_member_reports_no_leader_until_it_can_send_again():
    cluster = SimulatedCluster()
    leader, (member, other) = cluster.leader, cluster.followers
    client, bystander = Client(cluster, member), Client(cluster, other)
    streams = [
        each.open("Lease.LeaseKeepAlive", hasleader="true")[0] for each in (client, bystander)
    ]
    cluster.block(member, leader)
    write = client.begin("KV.Put", PutRequest(b"k"))
    read = client.begin("KV.Range", RangeRequest(b"k"))
    cluster.run(4)
    assert member.server.node.core.leader == leader.server.member_id
    assert (write.ended, read.ended) == (NOT_SENT, NO_LEADER)
    cluster.run(1.5)
    assert [stream.ended for stream in streams] == [NO_LEADER, None]
    assert client.ask("KV.Put", PutRequest(b"k"), hasleader="true") == NO_LEADER
    assert (member.server.leader, other.server.leader) == (0, leader.server.member_id)

    cluster.heal()
    cluster.run(1)
    assert member.server.leader == leader.server.member_id
    assert client.ask("KV.Range", RangeRequest(b"k"), hasleader="true").kvs == []
    assert client.ask("KV.Put", PutRequest(b"k"), hasleader="true").header


@pytest.mark.slow
@pytest.mark.every_build
def test_brief_interruption_goes_unnoticed():
    cluster = SimulatedCluster()
    member = cluster.followers[0]
    client = Client(cluster, member)
    stream, _ = client.open("Lease.LeaseKeepAlive", hasleader="true")
    cluster.block(member, cluster.leader)
    write = client.begin("KV.Put", PutRequest(b"k"))
    cluster.run(1.5)
    cluster.heal()
    cluster.run(5)
    assert (stream.ended, write.ended) == (None, "OK")
