"""Background renewals share a log entry, and no caller that waits is slowed."""

import pickle
from itertools import product

import pytest

from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, PutRequest
from pyetcd.protocol.renewals import MAX_DELAY_SECONDS
from pyetcd.protocol.v3_errors import PERMISSION_REFUSED
from pyetcd.v3.services.renewal_delay import RecentResponses, delay_seconds
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.services.secured import REVOCATION, secured

OURS = {"pyetcd-background": "true"}
GO = {"user-agent": "grpc-go/1.79.3", "hasleader": "true"}


@pytest.fixture
def client():
    cluster = SimulatedCluster(1)
    return Client(cluster, cluster.leader)


class Holder:
    """A lease with a stream of its own."""

    def __init__(self, client, metadata, ttl=10):
        self.id = client.ask("Lease.LeaseGrant", LeaseGrantRequest(ttl), **metadata).ID
        self.call, self.requests = client.open("Lease.LeaseKeepAlive", **metadata)
        self.cluster = client.cluster

    def send(self):
        self.requests.on_message(LeaseKeepAliveRequest(self.id))

    def delay_after(self, seconds):
        """Renew after a pause, and return the whole tenths of a second until the response."""
        self.cluster.run(seconds)
        self.send()
        for tenths in range(20):
            self.cluster.run(0.1)
            if self.call.take():
                return tenths
        raise AssertionError("no response")


@pytest.mark.sampled
def test_only_known_background_renewals_are_delayed(client):
    for metadata, first, later in (
        (OURS, 4, 4),
        (GO, 0, 4),
        ({"user-agent": "grpc-java-netty/1.70.0", "hasleader": "true"}, 0, 4),
        ({"user-agent": "grpc-node-js/1.14.0"}, 0, 4),
        ({"user-agent": "grpc-go/1.79.3"}, 0, 0),
        ({"user-agent": "tonic/0.12.3", "hasleader": "true"}, 0, 0),
        ({"user-agent": "grpc-python/1.86.1"}, 0, 0),
        ({}, 0, 0),
    ):
        holder = Holder(client, metadata)
        assert [holder.delay_after(3) for _ in range(3)] == [first, later, later], metadata


@pytest.mark.parametrize(
    ("ttl", "pause", "tenths"),
    [(10, 1, 0), (10, 4.5, 3), (10, 5.5, 0), (5, 1.7, 1), (3, 1.1, 0), (30, 10, 4)],
)
def test_delay_is_a_small_part_of_a_lease_that_is_due_and_not_in_danger(client, ttl, pause, tenths):
    assert Holder(client, OURS, ttl).delay_after(pause) == tenths


@pytest.mark.parametrize("count", [10, 50])
def test_number_of_entries_does_not_grow_with_the_fleet(client, count):
    holders = [Holder(client, OURS, 20) for _ in range(count)]
    client.cluster.run(5.5)
    before = client.member.server.raft_index
    for holder in holders:
        holder.send()
        client.cluster.run(0.7 / count)
    client.cluster.run(0.5)
    assert [holder.call.messages[0].TTL for holder in holders] == [20] * count
    assert client.member.server.raft_index - before == 2


def test_waiting_caller_takes_the_delayed_renewals_along(client):
    background, waiting, later = Holder(client, OURS), Holder(client, {}), Holder(client, OURS)
    client.cluster.run(3)
    background.send()
    assert waiting.delay_after(0.1) == 0
    assert background.call.messages
    assert later.delay_after(0) == 4


@pytest.mark.parametrize(("metadata", "is_marked"), [(OURS | GO, True), (GO, False)])
def test_loop_is_delayed_only_once_unless_its_streams_are_marked(client, metadata, is_marked):
    holders = [Holder(client, metadata, 30) for _ in range(5)]
    for holder in holders:
        holder.send()
    client.cluster.run(8)
    waits = []
    for holder in holders:
        started = client.member.server.loop_time()
        holder.send()
        while len(holder.call.messages) < 2:
            client.cluster.run(0.01)
        waits.append(client.member.server.loop_time() - started)
    assert [seconds > 0.1 for seconds in waits] == [True] + [is_marked] * 4


def test_delay_ends_when_the_client_disconnects(client):
    holder = Holder(client, OURS)
    client.cluster.run(3)
    holder.send()
    holder.requests.on_cancel()
    client.cluster.run(0.1)
    assert client.store.renewed_leases == 1


@pytest.mark.slow
@pytest.mark.every_build
def test_permission_that_is_revoked_during_the_delay_stops_only_its_own_renewal():
    world = secured()
    client = world.client
    alice, root = (Holder(client, {**OURS, "token": token}) for token in (world.alice, world.root))
    client.ask("KV.Put", PutRequest(b"a", lease=alice.id), token=world.alice)
    client.cluster.run(3)
    alice.send()
    root.send()
    client.ask("Auth.RoleRevokePermission", REVOCATION, token=world.root)
    client.cluster.run(1)
    assert alice.call.ended == PERMISSION_REFUSED
    assert (len(root.call.messages), client.store.renewed_leases) == (1, 1)


def test_delayed_renewals_survive_a_stall(client):
    holder = Holder(client, GO)
    holder.delay_after(0)
    client.cluster.run(3.8)
    client.member.process.storage.hangs = True
    assert max(holder.delay_after(2) for _ in range(8)) < 10


def test_marked_stream_is_delayed_even_right_after_a_response_on_its_connection(client):
    marked, library = Holder(client, OURS), Holder(client, GO)
    client.cluster.run(3)
    library.send()
    while not library.call.messages:
        client.cluster.run(0.01)
    assert marked.delay_after(0) == 4


@pytest.mark.parametrize("ttls", [(4, 6), (6, 4)])
def test_batch_leaves_when_its_most_urgent_renewal_is_due(client, ttls):
    first, second = (Holder(client, OURS, ttl) for ttl in ttls)
    client.cluster.run(1.5)
    first.send()
    assert second.delay_after(0.01) == 0
    assert first.call.messages


def test_delay_is_a_tenth_of_the_time_that_a_lease_can_spare():
    for ttl, tenths in product((2, 3, 5, 10, 60), range(-1, 12)):
        left = ttl * (tenths / 10)
        spare = max(left - 2, 0) if 5 <= tenths <= 8 else 0
        assert delay_seconds(ttl, left) == pytest.approx(min(spare / 10, MAX_DELAY_SECONDS))


def test_response_is_recent_for_a_twentieth_of_a_second_and_is_then_forgotten():
    recent = RecentResponses()
    for step in range(100):
        recent.add(str(step), step * 0.02)
        found = [other for other in range(100) if recent.has(str(other), step * 0.02)]
        assert found == [*range(step + 1)][-3:]
    assert len(pickle.dumps(recent)) < 300
