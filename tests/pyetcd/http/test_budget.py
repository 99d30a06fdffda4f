"""The memory that clients can make a server hold."""

import pytest

from pyetcd.http import Limits, Request
from pyetcd.http.budget import CONNECTION_BYTES, SLOW_SECONDS, Budget
from tests.http import Wire, request
from tests.pyetcd.http.handlers import Later, Streaming
from tests.pyetcd.http.test_outbox import Client, Recorded

MB = 1_000_000


def fill(client: Client, size: int = 10_000) -> None:
    while client.account.admit(size):
        pass


def test_greedy_connection_gets_three_quarters_and_the_log_names_it_once(caplog) -> None:
    budget = Budget(10 * MB)
    greedy = Client(budget)
    fill(greedy)
    fill(greedy)
    assert 7.4 * MB < greedy.account.used <= 7.5 * MB
    (line,) = caplog.messages
    assert line.startswith("refused a request of client 10.0.0.1:1 for 10000 more bytes")
    assert line.endswith("--quota-connection-bytes=10000000")
    assert Client(budget).account.admit(1_500_000)
    assert not greedy.is_aborted


def test_greedy_host_with_many_connections_displaces_only_itself(caplog) -> None:
    budget = Budget(10 * MB)
    other = Client(budget, "10.0.0.2:1")
    assert other.account.admit(2 * MB)
    for port in range(300):
        Client(budget, f"10.0.0.1:{port}").account.admit(90_000)
        assert budget.used <= budget.limit
    assert not other.is_aborted
    assert Client(budget, "10.0.0.3:1").account.admit(90_000)
    assert "disconnected client 10.0.0.1:" in caplog.text
    assert budget.used == sum(it.used for it in budget.accounts)


def test_last_eighth_is_denied_to_whichever_host_currently_holds_the_most() -> None:
    budget = Budget(10 * MB)
    first, second = (Client(budget, f"10.0.0.{host}:1").account for host in (1, 2))
    first.charge(4 * MB)
    second.charge(3 * MB)
    assert first.can_spare(MB)
    assert (first.can_spare(2 * MB), second.can_spare(2 * MB)) == (False, True)
    first.charge(-2 * MB)
    second.charge(2 * MB)
    budget.tick()
    assert (first.can_spare(2 * MB), second.can_spare(2 * MB)) == (True, False)


def test_closed_account_counts_towards_nothing() -> None:
    budget = Budget()
    outbox = Recorded(Client(budget).account)
    outbox.hold(100)
    outbox.write_data(b"data")
    outbox.account.add_assembling(50)
    outbox.account.close()
    outbox.reset()
    assert (budget.used, budget.unsent, budget.assembling, budget.accounts) == (0, 0, 0, {})


def test_one_slow_reader_holds_up_nobody() -> None:
    budget = Budget(10 * MB)
    slow, other = Client(budget), Recorded(Client(budget).account)
    Recorded(slow.account).write_data(bytes(6 * MB))
    other.pass_seconds(2 * SLOW_SECONDS)
    assert (other.has_room, slow.is_aborted) == (True, False)


def test_many_stalled_readers_are_disconnected_so_that_others_can_go_on() -> None:
    budget = Budget(10 * MB)
    reading, *stalled = clients = [Client(budget) for _ in range(8)]
    streams = [Recorded(client.account) for client in clients]
    for stream in streams:
        stream.write_data(bytes(MB))
    waiting = Recorded(Client(budget).account)
    for _ in range(SLOW_SECONDS):
        assert not waiting.has_room
        streams[0].read(20_000)
        budget.tick()
    assert (waiting.has_room, reading.is_aborted) == (True, False)
    assert sum(client.is_aborted for client in stalled) == 5


def test_stream_runs_less_far_ahead_while_much_is_unread() -> None:
    budget = Budget(16 * MB)
    outbox = Recorded(Client(budget).account)
    outbox.write_data(b"x")
    assert not outbox.is_backlogged
    Recorded(Client(budget).account).write_data(bytes(MB))
    assert outbox.is_backlogged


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


def test_everything_is_given_back_after_the_responses() -> None:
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
    assert [len(it.body) for it in wire.responses()] == [MB, MB]
    assert budget.used == CONNECTION_BYTES
    wire.disconnect()
    assert budget.used == 0
