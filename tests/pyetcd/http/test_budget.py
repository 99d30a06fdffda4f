"""The memory that clients can make a server hold."""

import pytest

from pyetcd.http import Limits, Request
from pyetcd.http.budget import CONNECTION_BYTES, STALLED_SECONDS, ConnectionBudget
from pyetcd.http.reservation import Reservation
from tests.pyetcd.http.handlers import Later, Streaming
from tests.pyetcd.http.recorded import Client, Recorded
from tests.support.http import Wire, request

MB = 1_000_000


def fill(client: Client, size: int = 10_000) -> None:
    while client.account.admit(size):
        pass


def test_greedy_connection_is_capped_at_three_quarters_and_logged_once(caplog) -> None:
    budget = ConnectionBudget(10 * MB)
    greedy = Client(budget)
    fill(greedy)
    fill(greedy)
    assert 7.4 * MB < greedy.account.used <= 7.5 * MB
    (line,) = caplog.messages
    assert line.startswith("refused a request of client 10.0.0.1:1 for 10000 more bytes")
    assert line.endswith("--quota-connection-bytes=10000000")
    assert Client(budget).account.admit(1_500_000)
    assert not greedy.is_aborted
    assert budget.refusals == {"connection_quota": 2, "connection_closed": 0, "slow_reader": 0}


def test_ordinary_request_is_admitted_however_many_connections_are_greedy() -> None:
    budget = ConnectionBudget(100 * MB)
    for port in range(3):
        fill(Client(budget, f"10.0.0.1:{port}"))
    assert not budget.refusals["connection_closed"]
    assert Client(budget, "10.0.0.2:1").account.admit(4 * MB)


def test_greedy_host_with_many_connections_evicts_only_its_own(caplog) -> None:
    budget = ConnectionBudget(10 * MB)
    other = Client(budget, "10.0.0.2:1")
    assert other.account.admit(2 * MB)
    for port in range(300):
        Client(budget, f"10.0.0.1:{port}").account.admit(90_000)
        assert budget.used <= budget.limit
    assert not other.is_aborted
    assert Client(budget, "10.0.0.3:1").account.admit(90_000)
    assert caplog.text.count("disconnected client 10.0.0.1:") == 1
    assert budget.refusals["connection_closed"] == 302 - len(budget.accounts)
    assert budget.used == sum(account.used for account in budget.accounts)


def test_refusal_names_the_size_of_the_request_rather_than_that_of_the_queue(caplog) -> None:
    account = Client(ConnectionBudget(10 * MB)).account
    assert not account.admit_for_host(500_000, needs=20 * MB)
    assert "for 500000 more bytes" in caplog.text


def test_last_eighth_is_denied_to_whichever_host_currently_holds_the_most() -> None:
    budget = ConnectionBudget(10 * MB)
    first, second = (Client(budget, f"10.0.0.{host}:1").account for host in (1, 2))
    first.charge(4 * MB)
    second.charge(3 * MB)
    assert first.admit_for_host(MB)
    assert (first.admit_for_host(2 * MB), second.admit_for_host(2 * MB)) == (False, True)
    first.charge(-2 * MB)
    second.charge(2 * MB)
    budget.tick()
    assert (first.admit_for_host(2 * MB), second.admit_for_host(2 * MB)) == (True, False)


def test_closed_account_is_no_longer_charged() -> None:
    budget = ConnectionBudget()
    outbox = Recorded(Client(budget).account)
    outbox.hold(100)
    outbox.write_data(b"data")
    outbox.begin_large()
    outbox.account.close()
    outbox.reset()
    assert (budget.used, budget.unsent, budget.accounts) == (0, 0, {})


def stream_with(budget: ConnectionBudget, size: int) -> Recorded:
    """Return a stream with unread data, on a new connection."""
    stream = Recorded(Client(budget).account)
    stream.write_large(bytes(size))
    return stream


def test_window_shrinks_to_one_chunk_during_each_congestion() -> None:
    budget = ConnectionBudget(16 * MB)
    idle, busy = stream_with(budget, 0), stream_with(budget, 1)
    for _ in range(2):
        other = stream_with(budget, 3_000_000)
        assert (idle.has_room, busy.has_room) == (True, True)
        other.write_large(bytes(500_000))
        assert (idle.has_room, busy.has_room) == (True, False)
        other.reset()


def test_stalled_streams_are_kept_while_there_is_no_memory_pressure() -> None:
    budget = ConnectionBudget(10 * MB)
    streams = [stream_with(budget, MB) for _ in range(8)]
    streams[0].pass_seconds(10 * STALLED_SECONDS)
    assert not any(stream.is_closed for stream in streams)


def test_longest_stalled_stream_is_reset_in_each_shortage(caplog) -> None:
    budget = ConnectionBudget(10 * MB)
    reading = stream_with(budget, 7 * MB)
    bystander = Recorded(reading.account)
    for count in (1, 2):
        older = Recorded(reading.account)
        older.is_window_open = False
        older.write_large(bytes(MB))
        reading.read(1)
        budget.tick()
        newer = stream_with(budget, MB)
        assert (bystander.has_room, Recorded(Client(budget).account).has_room) == (False, True)
        for _ in range(STALLED_SECONDS - 1):
            assert not older.is_closed
            reading.read(1)
            budget.tick()
        assert [stream.is_closed for stream in (older, newer, reading)] == [True, False, False]
        assert (bystander.has_room, budget.refusals["slow_reader"]) == (True, count)
        newer.reset()
    assert "has stalled while --quota-connection-bytes is nearly used up" in caplog.text


def test_rejection_frees_only_that_connections_stalled_streams() -> None:
    budget = ConnectionBudget(10 * MB)
    own, other = stream_with(budget, MB), stream_with(budget, MB)
    own.pass_seconds(STALLED_SECONDS)
    assert not own.account.admit(7 * MB)
    budget.tick()
    assert (own.is_closed, other.is_closed) == (True, False)
    later = Recorded(own.account)
    later.write_large(bytes(MB))
    later.pass_seconds(2 * STALLED_SECONDS)
    assert not later.is_closed


@pytest.mark.parametrize("limit", [6_500_000, 5 * MB], ids=["at the next tick", "at once"])
def test_stuck_connection_is_closed_before_a_larger_one_that_reads(limit: int) -> None:
    budget = ConnectionBudget(10 * MB)
    stuck, reading = Client(budget, "10.0.0.2:1"), Client(budget)
    stuck.account.count_socket(2 * MB)
    for second in range(STALLED_SECONDS + 1):
        reading.account.count_socket(4 * MB - second)
        budget.tick()
    budget.resize(limit)
    assert stuck.is_aborted == (limit < 6 * MB)
    budget.tick()
    assert (stuck.is_aborted, reading.is_aborted) == (True, False)


def test_connection_counts_as_stuck_only_since_it_last_read() -> None:
    budget = ConnectionBudget(10 * MB)
    client = Client(budget)
    client.account.count_socket(2 * MB)
    for _ in range(STALLED_SECONDS):
        budget.tick()
    client.account.count_socket(MB)
    for second in range(STALLED_SECONDS + 1):
        assert not client.is_aborted, second
        budget.queue.add(object())
        budget.tick()
    assert client.is_aborted


def test_reservations_are_granted_in_order_regardless_of_size() -> None:
    budget = ConnectionBudget(10 * MB)
    streams = [stream_with(budget, 0) for _ in range(4)]
    sizes = (MB, MB, 50 * MB, 50 * MB)
    first, second, *huge = [
        Reservation(stream.account, n, stream) for stream, n in zip(streams, sizes, strict=True)
    ]
    assert [reservation.acquire() for reservation in (first, second, *huge)] == [
        True,
        True,
        False,
        False,
    ]
    first.release()
    second.release()
    for reservation in huge:
        assert reservation.acquire()
        assert 2 * MB < budget.used < 3 * MB
        reservation.release()
    assert (budget.used, budget.collectors) == (4 * CONNECTION_BYTES, 0)


def test_each_kind_of_response_leaves_capacity_for_the_next_during_congestion() -> None:
    budget = ConnectionBudget(10 * MB)
    greedy, lister, getter = (
        stream_with(budget, 600_000),
        stream_with(budget, 0),
        stream_with(budget, 0),
    )
    other_host = Recorded(Client(budget, "10.0.0.2:1").account)
    running = [Reservation(stream.account, 0, stream) for stream in (greedy, getter)]
    assert all(reservation.acquire() for reservation in running)
    for size, waiting in [(3 * MB, 1), (5 * MB, 2), (8_200_000, 4), (0, 0)] * 2:
        crowd = stream_with(budget, size)
        reservations = [
            Reservation(stream.account, 0, stream, is_short=stream is getter)
            for stream in (greedy, lister, getter, other_host)
        ]
        granted = []
        for reservation in reservations:
            granted.append(reservation.acquire())
            reservation.release()
        assert granted == [False] * waiting + [True] * (4 - waiting)
        crowd.reset()


def test_reservation_is_charged_and_released_only_once() -> None:
    stream = stream_with(ConnectionBudget(), 0)
    budget, reservation = stream.account.budget, Reservation(stream.account, MB, stream)
    assert (reservation.acquire(), reservation.acquire()) == (True, True)
    reservation.release()
    reservation.release()
    assert (budget.used, budget.collectors) == (CONNECTION_BYTES, 0)


def test_huge_reservation_waits_only_for_collectors_and_only_while_its_stream_is_open() -> None:
    budget = ConnectionBudget(10 * MB)
    plain, first, second = (stream_with(budget, 0) for _ in range(3))
    finished = Reservation(plain.account, 0, plain)
    assert finished.acquire()
    finished.release()
    assert Reservation(plain.account, 0, plain).acquire()
    assert Reservation(first.account, 50 * MB, first).acquire()
    waiting = Reservation(second.account, 50 * MB, second)
    assert not waiting.acquire()
    second.reset()
    assert (waiting.acquire(), waiting.is_acquired) == (True, False)


def test_responses_are_not_delayed_if_only_requests_use_the_reserve() -> None:
    budget = ConnectionBudget(10 * MB)
    Client(budget).account.charge(9 * MB)
    stream = stream_with(budget, 1)
    assert not stream.account.must_read_first
    assert Reservation(stream.account, 0, stream).acquire()


def test_buffers_that_a_reservation_covers_are_charged_once() -> None:
    stream = stream_with(ConnectionBudget(), 0)
    reservation = Reservation(stream.account, 0, stream)
    assert reservation.acquire()
    reserved = stream.account.used
    stream.write_large(bytes(16_000))
    stream.account.count_socket(80_000)
    assert stream.account.used == reserved
    reservation.release()
    assert stream.account.used == CONNECTION_BYTES + 96_000


def test_waiting_reservation_evicts_a_stalled_holder() -> None:
    budget = ConnectionBudget(10 * MB)
    stalled, waiting = stream_with(budget, 1), stream_with(budget, 0)
    held = Reservation(stalled.account, 4 * MB, stalled)
    assert held.acquire()
    stalled.pass_seconds(2 * STALLED_SECONDS)
    wanted = Reservation(waiting.account, 4 * MB, waiting)
    assert (stalled.is_closed, wanted.acquire()) == (False, False)
    budget.tick()
    assert stalled.is_closed
    held.release()
    assert wanted.acquire()
    later = stream_with(budget, 1)
    later.pass_seconds(2 * STALLED_SECONDS)
    assert not later.is_closed


@pytest.mark.parametrize("missing", [0, 1])
def test_request_above_the_budget_is_refused_and_others_are_served(missing: int) -> None:
    later = Later()
    first = Wire(later, Limits(budget_bytes=MB))
    wires = [first, *(Wire(later, listener=first.listener) for _ in range(4))]
    data = request("PUT", "/", bytes(200_000))
    for wire in wires:
        wire.send(data[: len(data) - missing])
    assert [wire.response().status for wire in wires if wire.sent] == [429]
    assert wires[-1].response().body.endswith(b"etcdserver: too many requests")
    Wire(later, listener=first.listener).send(request("GET", "/other"))
    assert later.paths[-1] == b"/other"


def test_all_memory_is_released_after_the_responses() -> None:
    later, streaming = Later(), Streaming()

    def handler(got: Request) -> None:
        assert got.hold(5000)
        (streaming if got.path == b"/stream" else later)(got)

    wire = Wire(handler)
    wire.transport.blocked = True
    budget = wire.listener.budget
    wire.send(request("GET", "/stream") + request("GET", "/plain"))
    later.requests[0].respond(200, b"", bytes(MB))
    for _ in range(10):
        streaming.streams[0].write(bytes(100_000))
    streaming.streams[0].finish()
    assert 2 * MB + 10_000 < budget.used < 2.1 * MB
    wire.transport.blocked = False
    wire.transport.take(MB)
    assert [len(response.body) for response in wire.responses()] == [MB, MB]
    assert budget.used == CONNECTION_BYTES
    wire.disconnect()
    assert budget.used == 0
