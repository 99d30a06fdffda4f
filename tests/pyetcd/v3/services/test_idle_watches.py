"""A member resumes watches from compacted revisions. The store's tests cover the proof."""

import pytest

from pyetcd.protocol.messages.rpc import DeleteRangeRequest, FilterType, PutRequest
from pyetcd.v3.machine.commands import AUTOMATIC, Compact
from pyetcd.v3.services import watch_delivery
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.services.watches import create


def compact(cluster: SimulatedCluster, client: Client) -> None:
    for _ in range(2):
        client.ask("KV.Put", PutRequest(b"other"))
    client.member.server.propose(Compact(client.store.revision), lambda _: None, user=AUTOMATIC)
    cluster.run(0.2)
    assert client.store.compact_revision == client.store.revision


def watch(cluster: SimulatedCluster, client: Client, **options) -> list:
    """Return the responses to a watch of the key "a" that follow its creation."""
    call, requests = client.open("Watch.Watch")
    create(requests, **options)
    cluster.run(0.2)
    return call.take()[1:]


@pytest.mark.parametrize(
    ("options", "outcome"),
    [
        ({"start_revision": 4}, [False]),
        ({"start_revision": 4, "prev_kv": True}, [True]),
        ({"start_revision": 3}, [True]),
        ({"start_revision": 3, "filters": [FilterType.NODELETE]}, []),
        ({"start_revision": 1, "filters": [FilterType.NOPUT]}, [True]),
        ({"start_revision": 1, "filters": [FilterType.NOPUT], "key": b"b"}, []),
    ],
)
def test_options_decide_what_a_watch_has_missed(options, outcome):
    cluster = SimulatedCluster(1, start_seconds=1.5)
    client = Client(cluster, cluster.leader)
    client.store.put(PutRequest(b"a"))
    client.store.put(PutRequest(b"b"))
    client.store.delete_range(DeleteRangeRequest(b"a"))
    compact(cluster, client)
    assert [response.canceled for response in watch(cluster, client, **options)] == outcome


@pytest.mark.sources_only("replaces a class")
def test_large_first_revision_is_rebuilt_within_one_reservation(monkeypatch):
    cluster = SimulatedCluster(1, start_seconds=1.5)
    client, reservations = Client(cluster, cluster.leader), []

    class Recorded(watch_delivery.Reservation):
        def __init__(self, *arguments, **options):
            super().__init__(*arguments, **options)
            reservations.append(self)

    monkeypatch.setattr(watch_delivery, "Reservation", Recorded)
    keys = sorted(b"a%d" % number for number in range(1100))
    for key in keys:
        client.store.put(PutRequest(key))
    start = client.store.delete_range(DeleteRangeRequest(b"a", b"b")).header.revision
    compact(cluster, client)
    (response,) = watch(cluster, client, range_end=b"b", start_revision=start)
    assert [event.kv.key for event in response.events] == keys
    assert len(reservations) == 1
    assert client.store.reader_count == client.store.behind_count == 0


@pytest.mark.sampled
@pytest.mark.parametrize(("version", "is_canceled"), [(1, True), (0, False)])
def test_early_compaction_is_marked_as_automatic_unless_a_member_is_too_old(version, is_canceled):
    cluster = SimulatedCluster(3)
    client, absent = Client(cluster, cluster.followers[0]), cluster.followers[1].server.member_id
    for member in (cluster.leader, *cluster.followers):
        membership = member.server.cluster
        membership.members[absent] = membership.members[absent]._replace(command_version=version)
        membership.command_version = 1
        assert not member.server.applier.can_carry("ann")
    compact(cluster, client)
    assert bool(watch(cluster, client, start_revision=1)) == is_canceled
