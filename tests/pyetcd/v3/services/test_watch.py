import gc
import weakref
from typing import Any

import pytest

from pyetcd.base.scheduler import finish
from pyetcd.config import parse
from pyetcd.http.budget import CONNECTION_BYTES, WINDOW_BYTES, ConnectionBudget
from pyetcd.protocol.messages.election import LeaderRequest
from pyetcd.protocol.messages.lock import LockRequest
from pyetcd.protocol.messages.parts import release_pins
from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    DeleteRangeRequest,
    FilterType,
    PutRequest,
    RequestOp,
    TxnRequest,
    WatchCancelRequest,
    WatchProgressRequest,
    WatchRequest,
)
from pyetcd.protocol.v3_errors import NO_LEADER, UNAVAILABLE
from pyetcd.v3.services.watch import DUPLICATE_ID, STOPPED_PER_STEP, STREAM_BYTES, WATCH_BYTES
from pyetcd.v3.services.watch_delivery import HISTORY_LIMIT, WATCHES_PER_STEP, OneWatch
from pyetcd.v3.store.ranges import PAGE_BYTES
from pyetcd.v3.store.watchers import AT_ONCE_BYTES, CHANGE_BYTES, LISTED_BYTES, WATCHER_BYTES
from tests.pyetcd.http.recorded import Client as Connection
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.services.watches import create, put, revisions

# How many watches are notified of a put of "a" at once
WATCHES_AT_ONCE = -(-AT_ONCE_BYTES // (WATCHER_BYTES + CHANGE_BYTES + 1))


@pytest.mark.slow
@pytest.mark.every_build
def test_watch_on_follower_receives_each_change_once():
    cluster = SimulatedCluster(3)
    call, requests = Client(cluster, cluster.followers[0]).open("Watch.Watch")
    put(cluster, 5)
    create(requests, start_revision=4)
    put(cluster, 5)
    assert revisions(call) == [4, 5, 6, 7, 8, 9, 10, 11]


def test_client_that_stalls_within_a_large_revision_is_cut_off_by_a_compaction(monkeypatch):
    cluster = SimulatedCluster(1, start_seconds=1.5)
    client = Client(cluster, cluster.leader)
    store = client.store
    for number in range(2 * HISTORY_LIMIT):
        store.put(PutRequest(b"a%d" % number))
    store.delete_range(DeleteRangeRequest(b"a", b"b"))
    call, requests = client.open("Watch.Watch")
    call.on_cancel(requests.on_cancel)
    read = store.watch

    def read_and_stall(*arguments: Any) -> bool:
        call.buffered_bytes = WINDOW_BYTES + 1
        return read(*arguments)

    monkeypatch.setattr(store, "watch", read_and_stall)
    create(requests, range_end=b"b", start_revision=store.revision)
    cluster.run(0.1)
    store.compact(store.revision)
    store.put(PutRequest(b"other"))
    cluster.run(2)
    assert call.ended is None, "its own revision is still readable"
    with monkeypatch.context() as patch:
        patch.setattr(type(call), "is_stalled", False)
        store.compact(store.revision)
        cluster.run(1)
    assert call.ended is None, "a client that makes progress may finish"
    cluster.run(1)
    assert call.ended == (UNAVAILABLE, "the client reads too slowly")


def test_long_history_is_sent_in_several_steps():
    cluster = SimulatedCluster(1)
    count = HISTORY_LIMIT * 5 // 2
    put(cluster, count)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    create(requests, start_revision=2)
    requests.on_message(WatchRequest(progress_request=WatchProgressRequest()))
    assert revisions(call) == []
    cluster.run(0.1)
    received = [len(message.events) for message in call.messages if message.events]
    assert HISTORY_LIMIT // 2 < max(received) <= HISTORY_LIMIT
    assert revisions(call) == list(range(2, count + 2))
    requests.on_message(WatchRequest(progress_request=WatchProgressRequest()))
    (progress,) = call.take()
    assert (progress.watch_id, progress.header.revision) == (-1, count + 1)


@pytest.mark.parametrize(("size", "fragment"), [(1, False), (600, False), (600, True)])
def test_header_of_a_resumed_watch_is_never_ahead_of_its_events(size, fragment):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for _ in range(HISTORY_LIMIT + 10):
        client.store.put(PutRequest(b"a", bytes(size)))
    call, requests = client.open("Watch.Watch")
    create(requests, start_revision=2, fragment=fragment)
    cluster.run(0.1)
    _, *responses = call.take()
    assert len(responses) > 1
    headers = [response.header.revision for response in responses]
    assert headers == [response.events[-1].kv.mod_revision for response in responses]


@pytest.mark.slow
@pytest.mark.every_build
def test_thousands_of_watches_resume_on_one_stream():
    cluster = SimulatedCluster(1)
    put(cluster, 3)
    put(cluster, 2, key=b"1/")
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    for number in range(2000):
        create(requests, b"%d/" % number, range_end=b"%d0" % number, start_revision=2)
    create(requests, start_revision=4)
    cluster.run(1)
    put(cluster, 1, key=b"1999/")
    events = [
        (message.watch_id, event.kv.mod_revision)
        for message in call.take()
        for event in message.events
    ]
    assert events == [(1, 5), (1, 6), (2000, 4), (1999, 7)]


@pytest.mark.slow
@pytest.mark.every_build
def test_change_reaches_thousands_of_watches_in_several_steps():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    call, requests = client.open("Watch.Watch")
    count = WATCHES_AT_ONCE * 3 // 2
    for _ in range(count):
        create(requests)
    call.take()
    # Between two turns of the event loop
    client.store.put(PutRequest(b"a"))
    assert len(call.messages) == WATCHES_AT_ONCE == 1347
    requests.on_message(WatchRequest(progress_request=WatchProgressRequest()))
    requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(count - 1)))
    client.store.put(PutRequest(b"a"))
    cluster.run(1)
    client.store.put(PutRequest(b"a"))
    cluster.run(1)
    received: dict[int, list[int]] = {number: [] for number in range(count)}
    for message in call.take():
        received[message.watch_id] += [event.kv.mod_revision for event in message.events]
    assert received.pop(count - 1) == []
    assert set(map(tuple, received.values())) == {(2, 3, 4)}


@pytest.mark.slow
@pytest.mark.every_build
def test_lagging_watches_are_notified_in_steps_and_miss_nothing():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    streams = [client.open("Watch.Watch") for _ in range(WATCHES_AT_ONCE + 500)]
    for _, requests in streams:
        create(requests)
    last, its_requests = streams[-1]
    for first in (2, 4):
        client.store.put(PutRequest(b"a"))
        assert sum(stream._delivery._is_catching_up for _, stream in streams) == 200
        last.take()
        its_requests.on_message(WatchRequest(progress_request=WatchProgressRequest()))
        assert not last.messages
        client.store.put(PutRequest(b"a"))
        client.store.compact(first + 1)
        cluster.run(5)
        assert {tuple(revisions(call)) for call, _ in streams} == {(first, first + 1)}
        client.store.discard(100)
        assert (client.store.behind_count, client.store.reader_count) == (0, 0)


def test_watches_send_a_revision_that_exceeds_the_budget_one_at_a_time():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for number in range(4 * HISTORY_LIMIT):
        client.store.put(PutRequest(b"a%d" % number))
    client.store.delete_range(DeleteRangeRequest(b"a", b"b"))
    budget, held = ConnectionBudget(400_000), []
    streams = [client.open("Watch.Watch") for _ in range(3)]
    for call, requests in streams:
        call.account = Connection(budget).account
        call.send_large = lambda response, done: held.append((response, done))
        create(requests, range_end=b"b", start_revision=client.store.revision)
    for _ in streams:
        cluster.run(1)
        ((response, done),) = held
        assert len(response.whole().events) == 4 * HISTORY_LIMIT
        assert response.is_reserved, "the transport would wait for the same memory again"
        del response, held[0]
        done()
    assert budget.used == 3 * CONNECTION_BYTES


@pytest.mark.slow
@pytest.mark.every_build
def test_compaction_waits_for_watches_that_the_member_notifies_late():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    call, requests = client.open("Watch.Watch")
    count = WATCHES_AT_ONCE * 2
    for _ in range(count):
        create(requests)
    call.take()
    client.begin("KV.Put", PutRequest(b"a"))
    client.begin("KV.Put", PutRequest(b"a"))
    client.begin("KV.Compact", CompactionRequest(3))
    put(cluster, 50, key=b"b")
    events = [event.kv.mod_revision for message in call.messages for event in message.events]
    assert len(events) == 2 * count
    assert not any(message.canceled for message in call.messages)
    put(cluster, key=b"b")
    assert not client.store.is_discarding


@pytest.mark.slow
@pytest.mark.every_build
def test_watches_that_catch_up_release_the_history_when_memory_is_short():
    """Otherwise, the history of a member that is always late would fill its memory."""
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    _, requests = client.open("Watch.Watch")
    for _ in range(WATCHES_AT_ONCE * 2):
        create(requests)
    client.store.run_later = finish
    client.store.put(PutRequest(b"a"))
    client.store.compact(client.store.revision)
    assert client.store.reader_count == 1
    client.store.pins.interrupt_oldest(client.store.compact_revision, 0.0)
    assert client.store.reader_count == 0
    assert client.store.behind_count > WATCHES_AT_ONCE / 2


def test_slow_client_receives_all_events_later():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    call, requests = client.open("Watch.Watch")
    create(requests)
    call.buffered_bytes = WINDOW_BYTES + 1
    put(cluster, 10)
    requests.on_message(WatchRequest(progress_request=WatchProgressRequest()))
    assert revisions(call) == []
    # For `/metrics`
    assert (client.store.watcher_count, client.store.behind_count) == (0, 1)
    call.buffered_bytes = 0
    cluster.run(0.1)
    assert revisions(call) == list(range(2, 12))
    assert (client.store.watcher_count, client.store.behind_count) == (1, 0)
    put(cluster)
    assert revisions(call) == [12]


def test_watch_waits_while_its_client_has_more_than_half_a_megabyte_to_read():
    cluster = SimulatedCluster(1)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    create(requests)
    call.buffered_bytes = 512 * 1024
    put(cluster)
    assert revisions(call) == [2]
    call.buffered_bytes += 1
    put(cluster)
    assert revisions(call) == []


def test_slow_client_is_cleaned_up_after_it_disconnects():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    call, requests = client.open("Watch.Watch")
    create(requests)
    call.buffered_bytes = WINDOW_BYTES + 1
    put(cluster)
    requests.on_cancel()
    # The stream refers to its call, and compiled classes have no weak references.
    remembered = weakref.ref(call)
    del call, requests
    cluster.run(0.1)
    assert remembered() is None
    assert client.store.behind_count == 0


@pytest.mark.slow
@pytest.mark.every_build
def test_slow_client_with_thousands_of_watches_is_cleaned_up_after_it_disconnects():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    call, requests = client.open("Watch.Watch")
    for _ in range(STOPPED_PER_STEP + WATCHES_PER_STEP):
        create(requests)
    call.buffered_bytes = WINDOW_BYTES + 1
    # It leaves in the turn of the change, so that its watches are still going to catch up.
    client.store.put(PutRequest(b"a"))
    requests.on_cancel()
    remembered = weakref.ref(call)
    del call, requests
    cluster.run(0.1)
    assert remembered() is None
    assert client.store.behind_count == 0


def test_streams_that_close_together_stop_their_watches_in_several_steps():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    streams = [client.open("Watch.Watch")[1] for _ in range(10)]
    for requests in streams:
        for _ in range(STOPPED_PER_STEP + 1):
            create(requests)
    for requests in streams:
        requests.on_cancel()
    assert client.store.watcher_count == len(streams)
    cluster.run(0.1)
    assert client.store.watcher_count == 0


def test_slow_client_learns_that_its_revision_is_compacted():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    call, requests = client.open("Watch.Watch")
    create(requests)
    call.buffered_bytes = WINDOW_BYTES + 1
    put(cluster, 10)
    client.ask("KV.Compact", CompactionRequest(9))
    call.take()
    call.buffered_bytes = 0
    cluster.run(0.1)
    (canceled,) = call.take()
    assert (canceled.canceled, canceled.compact_revision, canceled.header.revision) == (True, 9, 0)
    assert client.store.behind_count == 0


@pytest.mark.slow
@pytest.mark.every_build
def test_watch_continues_after_snapshot_from_leader():
    cluster = SimulatedCluster(3, snapshot_entries=10)
    follower = cluster.followers[0]
    call, requests = Client(cluster, follower).open("Watch.Watch")
    create(requests)
    cluster.isolate(follower)
    put(cluster, 3000)
    cluster.leader.server.node.save_snapshot(lambda: None)
    cluster.run(2)
    assert revisions(call) == []
    cluster.heal()
    cluster.run(5)
    assert revisions(call) == list(range(2, 3002))


def test_progress_of_two_hundred_watches_is_sent_in_one_step():
    cluster = SimulatedCluster(1)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    for _ in range(401):
        create(requests, progress_notify=True)
    call.take()
    steps = requests._notify([*requests._watches])
    assert [len(call.take()) for _ in steps] == [200, 200]
    assert len(call.take()) == 1


def test_watch_that_is_cancelled_between_two_steps_gets_no_progress_notification():
    cluster = SimulatedCluster(1)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    for _ in range(202):
        create(requests, progress_notify=True)
    steps = requests._notify([*requests._watches])
    next(steps)
    requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(200)))
    call.take()
    finish(steps)
    assert [message.watch_id for message in call.take()] == [201]


def test_idle_watch_is_notified_of_progress():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, watch_progress_seconds=10)
    call, requests = client.open("Watch.Watch")
    create(requests, progress_notify=True)
    create(requests)
    call.take()
    put(cluster, key=b"b")
    cluster.run(10)
    (progress,) = call.take()
    assert (progress.watch_id, progress.header.revision, progress.events) == (0, 2, [])
    put(cluster)
    call.take()
    cluster.run(10)
    assert not call.messages
    cluster.run(10)
    assert len(call.take()) == 1


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize(("setting", "seconds", "count"), [("0", 600, 1), ("1ms", 0.1, 3)])
def test_progress_notifications_never_flood_the_client(setting, seconds, count):
    cluster = SimulatedCluster(1)
    config = parse([f"--watch-progress-notify-interval={setting}"], {})
    client = Client(cluster, cluster.leader, watch_progress_seconds=config.watch_progress_seconds)
    call, requests = client.open("Watch.Watch")
    create(requests, progress_notify=True)
    call.take()
    cluster.run(seconds * (count + 0.5))
    assert len(call.take()) == count


def test_progress_is_not_reported_for_future_watch():
    cluster = SimulatedCluster(1)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    create(requests, start_revision=3)
    call.take()
    requests.on_message(WatchRequest(progress_request=WatchProgressRequest()))
    assert not call.messages
    put(cluster, 2)
    assert revisions(call) == [3]


@pytest.mark.slow
@pytest.mark.every_build
def test_progress_is_reported_again_once_a_future_watch_is_cancelled():
    cluster = SimulatedCluster(1)
    put(cluster)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    for start_revision in 2, 100:
        create(requests, start_revision=start_revision)
    cluster.run(0.1)
    requests.on_message(WatchRequest(progress_request=WatchProgressRequest()))
    requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(1)))
    call.take()
    requests.on_message(WatchRequest(progress_request=WatchProgressRequest()))
    assert [(message.watch_id, message.header.revision) for message in call.take()] == [(-1, 2)]


def test_client_can_choose_a_watch_id_that_is_not_in_use():
    cluster = SimulatedCluster(1)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    for watch_id in 7, 8, 7:
        create(requests, watch_id=watch_id)
    responses = [(message.watch_id, message.cancel_reason) for message in call.take()]
    assert responses == [(7, ""), (8, ""), (-1, DUPLICATE_ID)]


def test_canceled_watch_receives_no_event():
    cluster = SimulatedCluster(1)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    create(requests)
    create(requests)
    requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(0)))
    call.take()
    put(cluster)
    assert [message.watch_id for message in call.take()] == [1]
    requests.on_cancel()
    put(cluster)
    assert not call.messages


@pytest.mark.usefixtures("collector_off")
def test_canceled_watch_leaves_no_reference_cycle():
    """The garbage collector of a member seldom looks at old objects, so this would be a leak."""
    cluster = SimulatedCluster(1)
    _, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    create(requests)
    requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(0)))
    create(requests, start_revision=1)
    requests.on_cancel()
    cluster.run(0.1)
    assert not any(isinstance(thing, OneWatch) for thing in gc.get_objects())


@pytest.mark.slow
@pytest.mark.every_build
def test_stream_that_requires_a_leader_is_closed_without_one():
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.followers[0])
    call, requests = client.open("Watch.Watch", hasleader="true")
    create(requests)
    cluster.isolate(client.member)
    cluster.run(10)
    assert call.ended == NO_LEADER
    cluster.heal()
    cluster.run(5)
    call.take()
    put(cluster)
    assert not call.messages


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("buffered_bytes", [0, WINDOW_BYTES + 1])
def test_watch_receives_each_change_after_a_very_large_deletion(buffered_bytes):
    """Also if its client is slow, or if the history is compacted meanwhile."""
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    store, many = client.store, AT_ONCE_BYTES // LISTED_BYTES + 1
    for number in range(many):
        store.put(PutRequest(b"k%05d" % number))
    call, requests = client.open("Watch.Watch")
    for _ in range(2):
        create(requests, b"k", range_end=b"l")
    call.take()
    call.buffered_bytes = buffered_bytes
    store.delete_range(DeleteRangeRequest(b"k", b"l"))
    revision = store.revision
    for _ in range(3):
        store.put(PutRequest(b"k"))
    if not buffered_bytes:
        store.compact(store.revision)
    cluster.run(0.5)
    call.buffered_bytes = 0
    cluster.run(0.5)
    received: dict[int, list[int]] = {0: [], 1: []}
    for message in call.take():
        received[message.watch_id] += [event.kv.mod_revision for event in message.events]
    expected = [*[revision] * many, revision + 1, revision + 2, revision + 3]
    assert received == {0: expected, 1: expected}


def test_watch_reserves_memory_only_while_its_client_reads():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for number in range(2 * HISTORY_LIMIT):
        client.store.put(PutRequest(b"k%03d" % number))
    client.store.delete_range(DeleteRangeRequest(b"k", b"l"))
    call, requests = client.open("Watch.Watch")
    budget = call.account.budget
    budget.limit, budget.collectors = WINDOW_BYTES, 1
    create(requests, b"k", range_end=b"l", start_revision=client.store.revision)
    for call.buffered_bytes, is_queued in ((0, True), (WINDOW_BYTES + 1, False), (0, True)):
        cluster.run(0.1)
        assert bool(budget.queue) == is_queued
    budget.collectors = 0
    cluster.run(0.1)
    assert len(revisions(call)) == 2 * HISTORY_LIMIT


@pytest.mark.parametrize("closes_stream", [False, True])
def test_cancelled_watch_leaves_the_queue_for_memory(closes_stream):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for number in range(2 * HISTORY_LIMIT):
        client.store.put(PutRequest(b"k%03d" % number))
    client.store.delete_range(DeleteRangeRequest(b"k", b"l"))
    call, requests = client.open("Watch.Watch")
    budget = call.account.budget
    budget.limit, budget.collectors = WINDOW_BYTES, 1
    create(requests, b"k", range_end=b"l", start_revision=client.store.revision)
    cluster.run(0.1)
    assert budget.queue
    if closes_stream:
        requests.on_cancel()
    else:
        requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(0)))
    cluster.run(0.1)
    assert not budget.queue
    budget.collectors = 0
    cluster.run(0.1)
    assert (budget.collectors, budget.unsent, client.store.reader_count) == (0, 0, 0)


@pytest.mark.slow
@pytest.mark.every_build
def test_large_previous_values_are_sent_in_steps():
    cluster = SimulatedCluster(1)
    keys = [b"a%d" % number for number in range(5)]
    for key in keys:
        put(cluster, key=key)
        Client(cluster, cluster.leader).ask("KV.Put", PutRequest(key, bytes(PAGE_BYTES)))
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    create(requests, range_end=b"b", prev_kv=True)
    sizes = []

    def send_large(response, done):
        sizes.extend([len(part.encode()) for part in response.draw() if part])
        done()

    call.send_large = send_large
    puts = [RequestOp(request_put=PutRequest(key)) for key in keys]
    Client(cluster, cluster.leader).ask("KV.Txn", TxnRequest(success=puts))
    cluster.run(0.1)
    assert sum(sizes) > len(keys) * PAGE_BYTES
    assert max(sizes) < 2 * PAGE_BYTES


def test_fragments_are_as_large_as_the_limit_allows_and_never_empty():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, max_request_bytes=1000)
    call, requests = client.open("Watch.Watch")
    create(requests, range_end=b"b", fragment=True)
    call.take()
    # As in etcd, the limit is 512 KiB above that on requests.
    sizes = {b"a1": 600_000, b"a2": 200_000, b"a3": 200_000, b"a4": 200_000}
    puts = [RequestOp(request_put=PutRequest(key, bytes(size))) for key, size in sizes.items()]
    client.store.txn(TxnRequest(success=puts))
    cluster.run(0.1)
    fragments = [(len(message.events), message.fragment) for message in call.take()]
    assert fragments == [(1, True), (2, True), (1, False)]


@pytest.mark.parametrize("unwanted", FilterType)
def test_fragments_of_a_large_past_revision_have_each_wanted_event_once(unwanted):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, max_request_bytes=1000)
    old, new = (
        [b"%b%02000d" % (prefix, number) for number in range(HISTORY_LIMIT + 50)]
        for prefix in (b"a", b"b")
    )
    client.store.txn(TxnRequest(success=[RequestOp(request_put=PutRequest(key)) for key in old]))
    puts = [RequestOp(request_put=PutRequest(key)) for key in new]
    deletion = RequestOp(request_delete_range=DeleteRangeRequest(b"a", b"b"))
    client.store.txn(TxnRequest(success=[deletion, *puts]))
    call, requests = client.open("Watch.Watch")
    create(requests, range_end=b"c", start_revision=3, filters=[unwanted], fragment=True)
    cluster.run(0.1)
    _, *fragments = call.take()
    assert [message.fragment for message in fragments] == [True, False]
    keys = [event.kv.key for message in fragments for event in message.events]
    assert keys == (old if unwanted == FilterType.NOPUT else new)


@pytest.mark.parametrize("fits", [True, False])
def test_large_event_counts_towards_the_budget_until_it_is_sent(fits):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    call, requests = client.open("Watch.Watch")
    create(requests)
    held_bytes = call.held_bytes
    if not fits:
        call.budget_bytes = held_bytes
    client.store.put(PutRequest(b"a", bytes(2 * PAGE_BYTES)))
    cluster.run(0.1)
    assert call.held_bytes == held_bytes
    assert (revisions(call), call.is_closed) == (([2], False) if fits else ([], True))


def test_watch_releases_the_memory_for_a_large_revision_that_has_no_events_for_it():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for number in range(HISTORY_LIMIT + 1):
        client.store.put(PutRequest(b"k%d" % number))
    client.store.delete_range(DeleteRangeRequest(b"k", b"l"))
    call, requests = client.open("Watch.Watch")
    create(requests, range_end=b"b", start_revision=client.store.revision)
    cluster.run(0.1)
    assert call.account.budget.used == CONNECTION_BYTES


def test_bug_in_sending_an_event_closes_only_that_stream():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    (broken, first), (other, second) = client.open("Watch.Watch"), client.open("Watch.Watch")
    for requests in (first, second):
        create(requests)
    crashes = []
    broken.send, broken.crash = lambda _: 1 / 0, crashes.append
    put(cluster, 2)
    assert [type(crash) for crash in crashes] == [ZeroDivisionError]
    assert revisions(other) == [2, 3]
    assert (client.store.watcher_count, client.store.behind_count) == (1, 0)


@pytest.mark.parametrize("name", ["Lock.Lock", "Election.Observe"])
def test_bug_in_waking_a_waiter_fails_only_its_call(name):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    held = client.ask("Lock.Lock", LockRequest(b"a"))
    call = client.begin(name, LockRequest(b"a") if name == "Lock.Lock" else LeaderRequest(b"a"))
    cluster.run(0.1)
    crashes = []
    call.crash = crashes.append
    (watcher,) = client.store.watchers
    watcher.on_changes = lambda *_: 1 / 0
    assert client.ask("KV.DeleteRange", DeleteRangeRequest(held.key)).deleted == 1
    cluster.run(0.1)
    assert [type(crash) for crash in crashes] == [ZeroDivisionError]


@pytest.mark.slow
@pytest.mark.every_build
def test_watch_above_the_budget_is_refused_until_another_is_cancelled():
    cluster = SimulatedCluster(1)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    call.budget_bytes = STREAM_BYTES + 2 * WATCH_BYTES + 100
    create(requests, b"b", range_end=b"a")  # invalid, so it keeps nothing
    for _ in range(3):
        create(requests)
    requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(0)))
    create(requests)
    _, *responses = call.take()
    assert [response.watch_id for response in responses] == [0, 1, -1, 0, 2]
    assert responses[2].cancel_reason == (
        "rpc error: code = ResourceExhausted desc = etcdserver: too many requests"
    )


def test_requests_that_waited_for_a_permission_check_are_released_from_the_budget():
    cluster = SimulatedCluster(1)
    # With a token, each watch is created only after a read from the leader.
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch", token="any")
    for _ in range(3):
        create(requests)
    for watch_id in range(3):
        requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(watch_id)))
    assert call.held_bytes >= STREAM_BYTES + 6 * WATCH_BYTES
    cluster.run(0.1)
    assert [response.canceled for response in call.take()] == [False] * 3 + [True] * 3
    assert call.held_bytes == STREAM_BYTES


def test_request_does_not_overtake_those_that_waited_for_a_permission_check():
    cluster = SimulatedCluster(1)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch", token="any")
    responses = []

    def cancel_second_watch(response):
        responses.append((response.watch_id, response.canceled))
        if len(responses) == 1:
            requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(1)))

    call.send = cancel_second_watch
    for _ in range(2):
        create(requests)
    cluster.run(0.1)
    assert responses == [(0, False), (1, False), (1, True)]


def test_stalled_client_piles_up_no_cancelled_watches_and_holds_no_history():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    put(cluster)
    call, requests = client.open("Watch.Watch")
    call.buffered_bytes = WINDOW_BYTES + 1
    for number in range(500):
        create(requests, start_revision=1)
        requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(number)))
    cluster.run(0.1)
    assert not requests._delivery._late
    assert (call.held_bytes, client.store.reader_count) == (STREAM_BYTES, 0)


def test_client_that_stalls_within_a_large_response_holds_no_history():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.store.put(PutRequest(b"a", bytes(2 * PAGE_BYTES)))
    call, requests = client.open("Watch.Watch")
    waiting = []
    call.send_large = lambda response, done: (release_pins(response), waiting.append(done))
    for _ in range(2):
        create(requests, start_revision=1)
    cluster.run(0.1)
    assert (len(waiting), client.store.reader_count) == (1, 1)
    call.buffered_bytes = WINDOW_BYTES + 1
    waiting[0]()
    cluster.run(0.1)
    assert (len(waiting), client.store.reader_count) == (1, 0)
