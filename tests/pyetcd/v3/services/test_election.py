from itertools import count

import pytest

from pyetcd.base.scheduler import SLICE_SECONDS, finish
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.election import (
    CampaignRequest,
    LeaderKey,
    LeaderRequest,
    ProclaimRequest,
    ResignRequest,
)
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseRevokeRequest
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RangeRequest
from pyetcd.protocol.v3_errors import LEASE_NOT_FOUND, NO_LEADER, UNKNOWN
from pyetcd.server.server import MemberServer
from pyetcd.v3.services.election import NO_ELECTED_LEADER, NOT_LEADER
from pyetcd.v3.services.leader_check import STREAM_TIMEOUTS
from pyetcd.v3.store.keys import PAGE_KEYS
from pyetcd.v3.store.ranges import PAGE_BYTES
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client, RecordedCall


def start() -> tuple[SimulatedCluster, Client]:
    """Start a cluster with the leases 1 and 2."""
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for lease_id in (1, 2):
        client.ask("Lease.LeaseGrant", LeaseGrantRequest(1000, lease_id))
    return cluster, client


def campaign(client: Client, lease_id: int, value: bytes) -> LeaderKey:
    leader: LeaderKey = client.ask(
        "Election.Campaign", CampaignRequest(b"e", lease_id, value)
    ).leader
    return leader


def values(call: RecordedCall) -> list[bytes]:
    """Return the leaders' values since the last call of this function."""
    return [message.kv.value for message in call.take()]


def test_observer_receives_each_value_of_each_leader():
    cluster, client = start()
    observer = client.begin("Election.Observe", LeaderRequest(b"e"))
    canceled = client.begin("Election.Observe", LeaderRequest(b"e"))
    cluster.run(0.1)
    assert values(observer) == []
    first = campaign(client, 1, b"one")
    assert values(observer) == values(canceled) == [b"one"]
    canceled.cancel()
    client.begin("Election.Campaign", CampaignRequest(b"e", 2, b"two"))
    client.ask("Election.Proclaim", ProclaimRequest(first, b"one again"))
    client.ask("Election.Resign", ResignRequest(first))
    assert values(observer) == [b"one again", b"two"]
    client.ask("Lease.LeaseRevoke", LeaseRevokeRequest(2))
    campaign(client, 1, b"three")
    assert values(observer) == [b"three"]
    assert values(canceled) == []


@pytest.mark.slow
@pytest.mark.every_build
def test_new_observer_on_a_lagging_member_sees_no_former_leader():
    cluster = SimulatedCluster(3)
    client, follower = Client(cluster, cluster.leader), Client(cluster, cluster.followers[0])
    former = campaign(client, 0, b"former")
    cluster.run(0.1)
    cluster.block(client.member, follower.member)
    client.ask("Election.Resign", ResignRequest(former))
    campaign(client, 0, b"current")
    observer = follower.begin("Election.Observe", LeaderRequest(b"e"))
    cluster.heal()
    cluster.run(1)
    assert values(observer) == [b"current"]


def test_only_an_observer_that_requires_a_raft_leader_is_closed_without_one(monkeypatch):
    cluster, client = start()
    observers = [
        client.begin("Election.Observe", LeaderRequest(b"e"), hasleader=is_required)
        for is_required in ("true", "")
    ]
    cluster.run(0.1)
    with monkeypatch.context() as patch:
        patch.setattr(MemberServer, "_is_reachable", lambda *_: False)
        cluster.run(STREAM_TIMEOUTS + 1)
        assert client.ask("KV.Range", RangeRequest(b"e", serializable=True)).header
    assert [observer.ended for observer in observers] == [NO_LEADER, None]
    campaign(client, 1, b"one")
    assert [values(observer) for observer in observers] == [[], [b"one"]]


def test_thousands_of_observers_are_notified_over_several_iterations():
    cluster, client = start()
    leader = campaign(client, 1, b"one")
    observers = [client.begin("Election.Observe", LeaderRequest(b"e")) for _ in range(200)]
    cluster.run(0.1)
    assert {value for observer in observers for value in values(observer)} == {b"one"}
    # Ten answers need the time of a turn.
    client.member.server.scheduler.clock = count(step=SLICE_SECONDS / 10).__next__
    turns: list[int] = [0]

    def note(_: Message) -> None:
        if turns[-1] == 0:
            client.member.server.call_later(0, lambda: turns.append(0))
        turns[-1] += 1

    for observer in observers:
        observer.send = note
    client.ask("Election.Proclaim", ProclaimRequest(leader, b"two"))
    cluster.run(0.1)
    assert sum(turns) == len(observers)
    assert max(turns) <= 12


@pytest.mark.parametrize("leases", [(1, 2), (2, 1)])
def test_leader_is_the_first_candidate_whatever_its_key_and_its_later_values(leases):
    cluster, client = start()
    for neighbor in (b"e", b"e.", b"e0"):
        client.ask("KV.Put", PutRequest(neighbor))
    leader = campaign(client, leases[0], b"first")
    rival = client.begin("Election.Campaign", CampaignRequest(b"e", leases[1], b"rival"))
    client.ask("Election.Proclaim", ProclaimRequest(leader, b"still first"))
    observer = client.begin("Election.Observe", LeaderRequest(b"e"))
    found = client.ask("Election.Leader", LeaderRequest(b"e")).kv
    cluster.run(0.1)
    assert (found.key, found.lease) == (leader.key, leases[0])
    assert (values(observer), rival.ended) == ([b"still first"], None)
    client.store.install(finish(client.store.restore_in_steps(client.store.capture())))
    cluster.run(0.1)
    assert (values(observer), rival.ended) == ([], None)
    for call in (observer, rival):
        call.cancel()
    assert client.store.watcher_count == 0


def test_second_campaign_of_leader_changes_its_value():
    _, client = start()
    first = campaign(client, 1, b"one")
    assert campaign(client, 1, b"two") == first
    response = client.ask("Election.Leader", LeaderRequest(b"e"))
    assert (response.kv.key, response.kv.value, response.kv.lease) == (first.key, b"two", 1)


def test_large_value_of_a_leader_is_returned_and_leaves_no_pin():
    _, client = start()
    value = bytes(2 * PAGE_BYTES)
    assert campaign(client, 1, value) == campaign(client, 1, value)
    assert client.ask("Election.Leader", LeaderRequest(b"e")).kv.value == value
    assert client.store.reader_count == 0


@pytest.mark.slow
@pytest.mark.every_build
def test_leader_is_found_among_many_deleted_keys():
    """Other reads in the order of creation are answered in parts then."""
    _, client = start()
    leader = campaign(client, 1, b"one")
    for number in range(PAGE_KEYS):
        client.ask("KV.Put", PutRequest(b"%d" % number))
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"0", b":"))
    assert client.ask("Election.Leader", LeaderRequest(b"e")).kv.key == leader.key
    assert client.store.reader_count == 0


def test_stale_leader_key_cannot_resign_or_proclaim_in_a_later_term():
    _, client = start()
    former = campaign(client, 1, b"one")
    client.ask("Election.Resign", ResignRequest(former))
    assert client.ask("Election.Leader", LeaderRequest(b"e")) == NO_ELECTED_LEADER
    leader = campaign(client, 1, b"two")
    assert leader.key == former.key
    client.ask("Election.Proclaim", ProclaimRequest(leader, b"two"))
    for revision in (0, former.rev, leader.rev - 1, leader.rev + 1):
        stale = LeaderKey(former.name, former.key, revision, former.lease)
        assert client.ask("Election.Proclaim", ProclaimRequest(stale, b"late")) == NOT_LEADER
        assert client.ask("Election.Resign", ResignRequest(stale)).header
    assert client.ask("Election.Leader", LeaderRequest(b"e")).kv.value == b"two"


def test_candidate_whose_lease_has_expired_does_not_lead():
    cluster, client = start()
    leader = campaign(client, 1, b"one")
    candidate = client.begin("Election.Campaign", CampaignRequest(b"e", 2, b"two"))
    cluster.run(0.1)
    client.ask("Lease.LeaseRevoke", LeaseRevokeRequest(2))
    client.ask("Election.Resign", ResignRequest(leader))
    assert candidate.ended == NOT_LEADER


def test_candidate_is_elected_even_if_the_leaders_last_changes_arrive_in_one_batch():
    """It learns of the last changes together, because a very large revision delays them."""
    cluster, client = start()
    leader = campaign(client, 1, b"one")
    candidate = client.begin("Election.Campaign", CampaignRequest(b"e", 2, b"two"))
    cluster.run(0.1)
    store = client.store
    [watcher] = store.watchers
    store.suspend(watcher)
    store.put(PutRequest(leader.key, b"one at last", 1))
    store.delete_range(DeleteRangeRequest(leader.key))
    watcher.on_outdated()
    cluster.run(0.1)
    assert candidate.take()[0].leader.lease == 2


def test_campaign_with_unknown_lease_is_refused():
    _, client = start()
    error = client.ask("Election.Campaign", CampaignRequest(b"e", 3, b"v"))
    assert error == (UNKNOWN, LEASE_NOT_FOUND[1])


def test_proclaim_without_a_lease_grants_a_new_one():
    _, client = start()
    leader = campaign(client, 0, b"one")
    assert leader.lease != 0
    renamed = LeaderKey(leader.name, leader.key, leader.rev)
    client.ask("Election.Proclaim", ProclaimRequest(renamed, b"two"))
    assert client.ask("Election.Leader", LeaderRequest(b"e")).kv.lease not in (0, leader.lease)
