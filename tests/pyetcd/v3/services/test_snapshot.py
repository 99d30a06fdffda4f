"""Snapshots are streamed, without delay for others and without loss of acknowledged writes."""

import gc
from hashlib import sha256

import pytest

from pyetcd.base.bbolt import Database
from pyetcd.base.scheduler import finish
from pyetcd.http.budget import WINDOW_BYTES, ConnectionBudget
from pyetcd.protocol.messages.auth_service import AuthDisableRequest
from pyetcd.protocol.messages.maintenance import SnapshotRequest, SnapshotResponse
from pyetcd.protocol.messages.rpc import CompactionRequest, PutRequest, RangeRequest
from pyetcd.protocol.v3_errors import TOO_MANY_REQUESTS
from pyetcd.v2.commands import CreateUser, EnableAuth
from pyetcd.v3.machine.database import read_store
from pyetcd.v3.services import snapshot
from pyetcd.v3.store import Store
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put
from tests.pyetcd.v3.services.clients import Client, Connection, RecordedCall
from tests.pyetcd.v3.services.secured import secured


def finished(cluster: SimulatedCluster, call: RecordedCall) -> Store:
    """Return the content of a snapshot when it is complete."""
    while call.ended is None:
        cluster.run(0.01)
    assert call.ended == "OK"
    *messages, last = call.messages
    data = b"".join(message.blob for message in messages)
    assert last.blob == sha256(data).digest()
    sent = 0
    for message in messages:
        sent += len(message.blob)
        assert message.remaining_bytes == len(data) - sent
    return read_store(Database(lambda at, size: data[at : at + size], len(data)), 0)


@pytest.mark.slow
@pytest.mark.every_build
def test_snapshot_includes_all_previously_acknowledged_writes() -> None:
    cluster = SimulatedCluster(3)
    leader, follower = (
        Client(cluster, member) for member in (cluster.leader, cluster.followers[0])
    )
    for number in range(50):
        leader.ask("KV.Put", PutRequest(b"%d" % number, bytes(5000)))
    call = follower.begin("Maintenance.Snapshot", SnapshotRequest())
    leader.ask("KV.Put", PutRequest(b"later"))
    store = finished(cluster, call)
    assert store.range(RangeRequest(b"\0", b"\0")).count >= 50
    assert store.range(RangeRequest(b"49")).count == 1


@pytest.mark.slow
@pytest.mark.every_build
def test_snapshot_without_quorum_has_the_members_local_state() -> None:
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.leader)
    client.ask("KV.Put", PutRequest(b"a"))
    cluster.isolate(client.member)
    call = client.begin("Maintenance.Snapshot", SnapshotRequest())
    assert finished(cluster, call).range(RangeRequest(b"a")).count == 1


@pytest.mark.slow
def test_snapshot_that_requires_a_leader_is_never_the_local_state() -> None:
    """The member still takes itself for the leader when the call arrives."""
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.leader)
    cluster.isolate(client.member)
    call = client.begin("Maintenance.Snapshot", SnapshotRequest(), hasleader="true")
    while call.ended is None:
        cluster.run(0.1)
    assert call.ended != "OK"
    assert not call.messages


def test_completed_snapshot_releases_its_pins() -> None:
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    finished(cluster, client.begin("Maintenance.Snapshot", SnapshotRequest()))
    assert (client.store.reader_count, cluster.leader.state.store.pins.active) == (0, {})


@pytest.mark.slow
@pytest.mark.every_build
def test_snapshot_waits_for_a_member_that_is_replacing_its_keys() -> None:
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.leader)
    client.ask("KV.Put", PutRequest(b"a"))
    received = finish(Store.restore_in_steps(client.store.capture()))
    client.store.drop_keys()
    call = client.begin("Maintenance.Snapshot", SnapshotRequest())
    client.store.install(received)
    assert finished(cluster, call).range(RangeRequest(b"a")).count == 1


def test_long_history_limits_the_number_of_downloads_but_admits_some(monkeypatch) -> None:
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for _ in range(100):
        client.store.put(PutRequest(b"a"))
    # The history counts like one of 3 million changes, which fits the default quotas.
    monkeypatch.setattr(snapshot, "REFERENCE_BYTES", 30_000 * snapshot.REFERENCE_BYTES)
    monkeypatch.setattr(RecordedCall, "hold", lambda call, size: call.account.admit(size))
    budget = ConnectionBudget(32 << 20)
    for _ in range(2):
        calls = [RecordedCall(SnapshotResponse, {}) for _ in range(5)]
        for call in calls:
            call.account = Connection(budget).account
            call.buffered_bytes = WINDOW_BYTES + 1
            client.methods["Maintenance.Snapshot"](SnapshotRequest(), call)
            cluster.run(0.01)
        assert [call.ended for call in calls] == [None] * 3 + [TOO_MANY_REQUESTS] * 2
        for call in calls[:3]:
            call.buffered_bytes = 0
            assert finished(cluster, call).revision == 101
        for call in calls:
            call.account.close()


def kept_history(client: Client) -> int:
    """Compact everything, and return the size of what is kept nevertheless."""
    client.ask("KV.Put", PutRequest(b"a"))
    client.ask("KV.Compact", CompactionRequest(client.store.revision))
    client.ask("KV.Put", PutRequest(b"b"))
    return client.store.history_size + client.store.pinned_size


def test_disconnected_or_stalled_client_holds_no_memory() -> None:
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("KV.Put", PutRequest(b"a", bytes(10**6)))
    calls = [client.begin("Maintenance.Snapshot", SnapshotRequest()) for _ in range(2)]
    for call in calls:
        call.buffered_bytes = WINDOW_BYTES + 1
    cluster.run(0.1)
    assert kept_history(client) > 10**6
    calls[0].cancel()
    assert calls[1].patience_seconds == 600
    calls[1].give_up()
    cluster.run(0.1)
    assert kept_history(client) < 10**4


def test_disconnected_client_releases_the_v2_keys() -> None:
    """A loan keeps old nodes in memory, and the collector runs rarely."""
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    tree = client.member.applier.states[0].store._tree
    gc.disable()
    try:
        call = client.begin("Maintenance.Snapshot", SnapshotRequest())
        call.buffered_bytes = WINDOW_BYTES + 1
        cluster.run(0.1)
        assert tree._loans > 0
        call.cancel()
        del call
        cluster.run(0.1)
        assert tree._loans == 0
    finally:
        gc.enable()


def test_half_closed_client_receives_the_snapshot(monkeypatch) -> None:
    monkeypatch.setattr(RecordedCall, "is_closed", property(lambda call: call.ended is not None))
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("KV.Put", PutRequest(b"a"))
    call = client.begin("Maintenance.Snapshot", SnapshotRequest())
    call.has_left = True
    assert finished(cluster, call).range(RangeRequest(b"a")).count == 1


@pytest.mark.sampled
@pytest.mark.parametrize("has_v2_auth", [False, True])
@pytest.mark.parametrize("has_v3_auth", [False, True])
def test_open_v3_api_does_not_reveal_protected_v2_keys(has_v2_auth, has_v3_auth) -> None:
    world = secured()
    protection = [CreateUser("root", "hash", (), False), EnableAuth()] if has_v2_auth else []
    for command in (put("/key", "v2 secret"), *protection):
        propose(world.cluster.leader, command)
        world.cluster.run(0.1)
    if not has_v3_auth:
        world.as_root(AuthDisableRequest())
    call = world.client.begin("Maintenance.Snapshot", SnapshotRequest(), token=world.root)
    world.cluster.run(1)
    assert call.ended == "OK"
    content = b"".join(message.blob for message in call.messages)
    assert (b"v2 secret" in content) == (has_v3_auth or not has_v2_auth)
