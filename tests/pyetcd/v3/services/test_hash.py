"""Users compare members by the hashes of their keys."""

import pytest

from pyetcd.protocol.messages.maintenance import HashKVRequest, HashRequest
from pyetcd.protocol.messages.rpc import CompactionRequest, DeleteRangeRequest, PutRequest
from pyetcd.protocol.v3_errors import COMPACTED, FUTURE_REVISION
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client


def hash_at(client: Client, revision: int) -> int:
    response = client.ask("Maintenance.HashKV", HashKVRequest(revision))
    assert response.hash_revision == (revision or client.store.revision)
    assert response.compact_revision == client.store.compact_revision
    digest: int = response.hash
    return digest


@pytest.mark.slow
@pytest.mark.every_build
def test_hash_of_a_revision_is_stable_across_members_and_over_time():
    cluster = SimulatedCluster(3)
    clients = [Client(cluster, member) for member in cluster.running()]
    # So much that the hash needs several steps
    for number in range(100):
        clients[0].begin("KV.Put", PutRequest(b"%d" % number, bytes(5000)))
    cluster.run(1)
    before = hash_at(clients[0], 0)
    clients[0].ask("KV.DeleteRange", DeleteRangeRequest(b"5"))
    cluster.run(0.1)
    assert {hash_at(client, 101) for client in clients} == {before}
    assert len({hash_at(client, 0) for client in clients} | {before}) == 2
    clients[0].ask("KV.Compact", CompactionRequest(50))
    cluster.run(0.1)
    assert {hash_at(client, 101) for client in clients} == {before}
    assert clients[0].ask("Maintenance.Hash", HashRequest()).hash == hash_at(clients[0], 0)


def test_compaction_keeps_the_hash_of_its_revision():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for number in range(6):
        client.ask("KV.Put", PutRequest(b"%d" % (number % 2), b"%d" % number))
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"1"))
    for revision in (5, 7, 8):
        before = hash_at(client, revision)
        client.ask("KV.Compact", CompactionRequest(revision))
        cluster.run(0.1)
        assert hash_at(client, revision) == before


def test_header_has_the_revision_of_the_hash_if_keys_change_meanwhile():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("KV.Put", PutRequest(b"a"))
    cluster.leader.server.read_index = lambda done, *_: done(None)
    call = client.begin("Maintenance.HashKV", HashKVRequest())
    client.store.put(PutRequest(b"a"))
    cluster.run(1)
    (response,) = call.take()
    assert response.header.revision == response.hash_revision == 2


@pytest.mark.usefixtures("collector_off")
def test_hashing_stops_when_its_client_disconnects():
    """Otherwise, the store would keep old versions for many clients that have given up."""
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("KV.Put", PutRequest(b"a"))
    cluster.leader.server.read_index = lambda done, *_: done(None)
    call = client.begin("Maintenance.HashKV", HashKVRequest())
    assert client.store.reader_count == 1
    call.cancel()
    cluster.run(1)
    assert call.ended is None
    assert client.store.reader_count == 0


def test_unknown_revision_has_no_hash():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("KV.Put", PutRequest(b"a"))
    client.ask("KV.Put", PutRequest(b"a"))
    client.ask("KV.Compact", CompactionRequest(3))
    assert client.ask("Maintenance.HashKV", HashKVRequest(2)) == COMPACTED
    assert client.ask("Maintenance.HashKV", HashKVRequest(4)) == FUTURE_REVISION
