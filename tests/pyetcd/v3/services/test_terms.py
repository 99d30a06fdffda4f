"""A response does not carry an older term than the member has reported, which Patroni rejects."""

from collections.abc import Callable

import pytest

from pyetcd.protocol.messages.election import CampaignRequest, ResignRequest
from pyetcd.protocol.messages.maintenance import HashKVRequest
from pyetcd.protocol.messages.parts import messages_in
from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from pyetcd.v3.services.maintenance import MaintenanceService
from pyetcd.v3.services.waiting import until
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client, RecordedCall
from tests.pyetcd.v3.services.watches import create, put


@pytest.fixture
def client() -> Client:
    cluster = SimulatedCluster(2)
    return Client(cluster, cluster.leader)


def change_leader(client: Client) -> int:
    """Hand the leadership to another member, and return the new term."""
    before = client.member.server.term
    process, successor = client.member.process, client.cluster.followers[0].server.member_id
    process.later(0, lambda: process.core.transfer_leadership(successor))
    client.cluster.run(0.1)
    assert client.member.server.term > before
    return client.member.server.term


def test_event_that_was_sent_before_has_the_current_term(client: Client) -> None:
    put(client.cluster)

    def terms() -> list[int]:
        call, requests = client.open("Watch.Watch")
        create(requests, start_revision=2)
        client.cluster.run(0.1)
        return [response.header.raft_term for response in call.take() if response.events]

    assert terms() == [client.member.server.term]
    term = change_leader(client)
    assert terms() == [term]


def test_campaign_that_has_waited_returns_the_current_term(client: Client) -> None:
    first = client.ask("Election.Campaign", CampaignRequest(b"e"))
    waiting = client.begin("Election.Campaign", CampaignRequest(b"e"))
    client.cluster.run(0.1)
    term = change_leader(client)
    client.ask("Election.Resign", ResignRequest(first.leader))
    client.cluster.run(0.1)
    (won,) = waiting.messages
    assert (won.header.raft_term, won.header.revision) == (term, won.leader.rev)


def test_hash_has_the_current_term_and_the_revision_that_was_hashed(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    paused: list[Callable[[int], None]] = []
    monkeypatch.setattr(MaintenanceService, "_hash", lambda *_: until(paused.append))
    call = client.begin("Maintenance.HashKV", HashKVRequest())
    put(client.cluster)
    term = change_leader(client)
    paused.pop()(7)
    header = call.messages[0].header
    assert (header.raft_term, header.revision) == (term, 1)


@pytest.mark.slow
@pytest.mark.every_build
def test_streamed_range_ends_with_the_current_term(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    for key in (b"a", b"b", b"c"):
        client.ask("KV.Put", PutRequest(key, bytes(1 << 20)))
    unread = []
    with monkeypatch.context() as patch:
        patch.setattr(RecordedCall, "answer", lambda _, response: unread.append(response))
        client.begin("KV.RangeStream", RangeRequest(b"a", b"z", serializable=True))
    term = change_leader(client)
    *_, last = filter(None, messages_in(unread.pop()))
    header = last.range_response.header
    assert (header.raft_term, header.revision) == (term, 4)
