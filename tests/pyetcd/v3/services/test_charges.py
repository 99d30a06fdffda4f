"""Methods that collect keys or wait count towards the budget of their client."""

import tracemalloc

import pytest

from pyetcd.protocol.messages.browse import SearchRequest
from pyetcd.protocol.messages.history import ChangesRequest, CompareRequest, RevertRequest
from pyetcd.protocol.messages.lease import (
    LeaseGrantRequest,
    LeaseLeasesRequest,
    LeaseTimeToLiveRequest,
)
from pyetcd.protocol.messages.lock import LockRequest
from pyetcd.protocol.messages.maintenance import SnapshotRequest
from pyetcd.protocol.messages.rpc import (
    LeaseKeepAliveRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.protocol.v3_errors import TOO_MANY_REQUESTS, V3Error
from pyetcd.v3.services.coroutines import METHOD_BYTES
from pyetcd.v3.services.keep_alive import RENEWAL_BYTES
from pyetcd.v3.services.waiting import STEPS_BYTES
from pyetcd.v3.transport.counts import CallCounts
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client, RecordedCall

WRITE = RequestOp(request_put=PutRequest(b"a"))
NAMES = RequestOp(request_range=RangeRequest(b"k", b"l", keys_only=True))
STEPS = METHOD_BYTES + STEPS_BYTES


@pytest.fixture(scope="module")
def client() -> Client:
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(10_000, 7))
    for number in range(300):
        client.store.put(PutRequest(b"k%d" % number, lease=7))
    return client


@pytest.mark.parametrize(
    ("name", "request_", "budget"),
    [
        ("KV.Txn", TxnRequest(success=[WRITE, RequestOp(RangeRequest(b"k", b"l"))]), 1000),
        ("KV.Txn", TxnRequest(success=[WRITE, NAMES]), 30_000),
        ("Lock.Lock", LockRequest(b"lock", 7), 1000),
        ("Maintenance.Snapshot", SnapshotRequest(), 100_000),
        ("Browse.Search", SearchRequest(b"k"), 100_000),
        ("Lease.LeaseLeases", LeaseLeasesRequest(), METHOD_BYTES),
        ("Lease.LeaseTimeToLive", LeaseTimeToLiveRequest(7, keys=True), METHOD_BYTES),
        ("History.Changes", ChangesRequest(b"k", b"l"), STEPS),
        ("History.Compare", CompareRequest(b"k", b"l", from_revision=1), STEPS),
        ("History.Revert", RevertRequest(b"k", b"l", revision=1, dry_run=True), STEPS),
        # The search for renames also examines the other keys of these revisions.
        ("History.Revert", RevertRequest(b"k0", only=[*range(2, 302)], dry_run=True), STEPS + 5000),
    ],
)
def test_request_is_refused_above_the_budget(client, monkeypatch, name, request_, budget):
    for size, ending in ((budget, TOO_MANY_REQUESTS), (2 << 20, "OK")):
        monkeypatch.setattr(RecordedCall, "budget_bytes", size)
        call = client.begin(name, request_)
        client.cluster.run(0.1)
        assert call.ended == ending


def test_only_pending_renewals_are_charged(client):
    call, requests = client.open("Lease.LeaseKeepAlive")
    call.budget_bytes = 10 * RENEWAL_BYTES
    for _ in range(3):
        client.cluster.run(0.1)
        send_renewals(requests, 10)
    with pytest.raises(V3Error, match="too many requests"):
        requests.on_message(LeaseKeepAliveRequest(7))


def send_renewals(requests, count):
    for _ in range(count):
        requests.on_message(LeaseKeepAliveRequest(7))


@pytest.mark.slow
@pytest.mark.parametrize("is_patient", [False, True])
def test_pending_renewals_are_refused_before_they_outgrow_the_budget(is_patient):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    call, requests = client.open("Lease.LeaseKeepAlive")
    call.is_patient, call.budget_bytes = is_patient, 400_000
    tracemalloc.start()
    try:
        with pytest.raises(V3Error, match="too many requests"):
            send_renewals(requests, 3000)
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used < call.budget_bytes


def test_overlong_client_version_is_not_stored():
    counts = CallCounts()
    for version in (b"3.7", bytes(60_000)):
        counts.begin(version)
    assert counts.versions == {b"3.7": 1, b"": 1}
