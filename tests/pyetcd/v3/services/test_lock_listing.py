"""Who owns and who waits for locks."""

import pytest

from pyetcd.protocol.messages import Parts
from pyetcd.protocol.messages.candidates import CandidatesRequest
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, PutRequest
from pyetcd.v3.services import lock_listing
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.services.json_calls import JsonCall


def test_candidates_are_listed_in_their_order_with_their_hosts():
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.leader)
    other = Client(
        cluster, next(member for member in cluster.running() if member is not cluster.leader)
    )
    for lease in (0xB, 0xA, 0xC):
        # Through another member, except for the first one
        grant = client if lease == 0xB else other
        grant.ask("Lease.LeaseGrant", LeaseGrantRequest(60, lease))
        client.ask("KV.Put", PutRequest(b"job/%x" % lease, b"web%x" % lease, lease))
    # A key that only depends on a lease
    client.ask("KV.Put", PutRequest(b"job/other", b"", 0xC))
    renewals, receiver = client.open("Lease.LeaseKeepAlive")
    receiver.on_message(LeaseKeepAliveRequest(0xB))
    cluster.run(0.5)
    call = JsonCall(CandidatesRequest, {})
    client.methods["Candidates.List"](CandidatesRequest(), call)
    cluster.run(0.5)
    found = call.messages[0].candidates
    assert [(candidate.name, candidate.value, candidate.client) for candidate in found] == [
        (b"job", b"webb", renewals.remote_address),
        (b"job", b"weba", ""),
        (b"job", b"webc", ""),
    ]


@pytest.mark.sources_only("changes constants")
def test_keys_that_block_a_lock_are_found_in_several_steps(monkeypatch):
    """The first 2000 of them were, and no others."""
    monkeypatch.setattr(lock_listing, "_STEP_KEYS", 1)
    test_older_keys_that_block_a_lock_are_listed_with_its_candidates()


def test_older_keys_that_block_a_lock_are_listed_with_its_candidates():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for lease in (0xA, 0xB):
        client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, lease))
    for key, lease in (
        (b"job/restored", 0),
        (b"job/a", 0xA),
        (b"job/part/b", 0xB),  # of another lock
        (b"job/b", 0xB),
        (b"job/0", 0),  # blocks only later ones, although its name ends with its lease
        (b"jobs", 0),
    ):
        client.ask("KV.Put", PutRequest(key, b"", lease))
    call = JsonCall(CandidatesRequest, {})
    client.methods["Candidates.List"](CandidatesRequest(), call)
    cluster.run(0.5)
    found = [
        (candidate.name, candidate.key, candidate.lease)
        for candidate in call.messages[0].candidates
    ]
    assert found == [
        (b"job", b"job/restored", 0),
        (b"job", b"job/a", 0xA),
        (b"job/part", b"job/part/b", 0xB),
        (b"job", b"job/part/b", 0xB),
        (b"job", b"job/b", 0xB),
    ]


@pytest.mark.parametrize(
    "queue",
    [
        "a:holds a-1f:waits a-20:waits",
        "read-a:holds read-a-1:holds a:waits read-a-2:waits",
        "a:holds read-a:waits",
        "slots2-a:holds slots2-a-1:holds slots2-a-2:waits",
        "other:blocks slots2-a:waits slots2-a-1:waits",
        "a:holds slots2-a:waits",
        "b:blocks b-a:blocks write-a:blocks a-x:blocks part/a:blocks read-a:waits",
    ],
)
def test_listing_distinguishes_holders_from_waiters_for_each_kind_of_lock(queue):
    expected = [tuple(entry.split(":")) for entry in queue.split()]
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 0xA))
    client.ask("KV.Put", PutRequest(b"unrelated/a", b"", 0xA))
    for segment, _ in expected:
        client.ask("KV.Put", PutRequest(f"job/{segment}".encode(), b"", 0xA))
    call = JsonCall(CandidatesRequest, {})
    client.methods["Candidates.List"](CandidatesRequest(), call)
    cluster.run(0.5)
    assert expected == [
        (candidate.key.decode().removeprefix("job/"), candidate.state)
        for candidate in call.messages[0].candidates
        if candidate.name == b"job"
    ]


@pytest.mark.slow
@pytest.mark.every_build
def test_restarted_member_knows_the_age_of_revisions_in_its_log():
    cluster = SimulatedCluster(1)
    Client(cluster, cluster.leader).ask("KV.Put", PutRequest(b"a"))
    cluster.run(60)
    Client(cluster, cluster.leader).ask("KV.Put", PutRequest(b"b"))
    cluster.kill(cluster.leader)
    cluster.restart()
    cluster.run(30)
    state, now = cluster.leader.v3_state, cluster.leader.server.cluster_time()
    ages = [state.revision_times.age_of(revision, now) for revision in (2, 3)]
    assert ages[0] - ages[1] > 50 * 10**9


@pytest.mark.sources_only("changes constants")
def test_keys_below_nested_locks_do_not_pile_up(monkeypatch):
    """Each key blocks each of the locks, but no step may sort the product of both."""
    monkeypatch.setattr(lock_listing, "_STEP_KEYS", 10)
    monkeypatch.setattr(lock_listing, "MAX_CANDIDATES", 20)
    sizes, oldest_first = [], lock_listing._oldest_first
    monkeypatch.setattr(
        lock_listing,
        "_oldest_first",
        lambda candidates: sizes.append(len(candidates)) or oldest_first(candidates),
    )
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 1))
    blockers = [b"x/" * 20 + b"key%d" % number for number in range(20)]
    for key in blockers:
        client.store.put(PutRequest(key))
    for depth in range(1, 21):
        client.store.put(PutRequest(b"x/" * depth + b"1", lease=1))
    call = JsonCall(CandidatesRequest, {})
    client.methods["Candidates.List"](CandidatesRequest(), call)
    cluster.run(1)
    assert [candidate.key for candidate in call.messages[0].candidates] == [blockers[0]] * 20
    assert max(sizes) <= 30


def test_long_key_that_blocks_many_locks_is_encoded_in_steps():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 1))
    client.store.put(PutRequest(b"x/" * 50_000))
    for depth in range(1, 5):
        client.store.put(PutRequest(b"x/" * depth + b"1", lease=1))
    call = JsonCall(CandidatesRequest, {})
    client.methods["Candidates.List"](CandidatesRequest(), call)
    cluster.run(1)
    assert isinstance(call.messages[0], Parts)
    assert len(call.messages[0].whole().candidates) == 8
