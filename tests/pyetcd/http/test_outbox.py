"""The life cycle of a response stream, apart from any version of HTTP."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.http.budget import CONNECTION_BYTES, STALLED_SECONDS, WINDOW_BYTES, ConnectionBudget
from pyetcd.http.outbox import ABORTED, DELIVERED, ENDING, MAX_BACKLOG_BYTES, OPEN, UNREAD_SECONDS
from tests.pyetcd.http.recorded import Client, Recorded

ACTIONS = ["send"] * 4 + ["read"] * 4 + ["pieces", "hold", "OK", "error", "give up", "reset"]


@pytest.mark.slow
@pytest.mark.every_build
@settings(derandomize=True, max_examples=150, deadline=None)
@given(st.lists(st.tuples(st.sampled_from(ACTIONS), st.integers(1, 9)), max_size=15))
def test_client_receives_a_prefix_and_a_status_only_after_everything(actions) -> None:
    outbox, accepted, first_status = Recorded(), b"", ""
    for number, (action, size) in enumerate([*actions, ("OK", 0)]):
        data = bytes([number]) * size
        if action in ("send", "pieces") and not first_status:
            accepted += data
        if action in ("OK", "error", "give up", "reset") and not first_status:
            first_status = "too slow" if action == "give up" else action
        match action:
            case "send":
                outbox.write_data(data)
            case "pieces":
                outbox.write_large(data[:1], data[1:])
            case "read":
                outbox.read(size)
            case "hold":
                outbox.hold(size)
            case "give up":
                outbox.give_up("is slow")
            case "reset":
                outbox.reset()
            case _:
                outbox.end(action)
    while outbox.queued_bytes:
        outbox.read(4)
    (ending,) = outbox.endings
    if ending == "reset":
        assert accepted.startswith(outbox.received)
    else:
        assert (outbox.received, ending) == (accepted, first_status)
    assert (outbox.account.budget.used, outbox.account.waiting) == (CONNECTION_BYTES, {})


def test_data_never_overtakes_queued_data() -> None:
    outbox = Recorded()
    for data, outbox.is_writable in ((b"a", True), (b"b", False), (b"c", True)):
        outbox.write_data(data)
    assert (outbox.received, outbox.queued_bytes) == (b"a", 2)
    outbox.read(1)
    outbox.read(1)
    assert outbox.received == b"abc"


@pytest.mark.parametrize("is_ending", [False, True])
def test_held_memory_is_charged_until_it_is_released_once(is_ending: bool) -> None:
    outbox = Recorded(Client(ConnectionBudget(1_000_000)).account)
    budget = outbox.account.budget
    outbox.write_data(b"x")
    if is_ending:
        outbox.end("OK")
    before = budget.used
    assert [outbox.hold(size) for size in (100, 30, 900_000)] == [True, True, False]
    outbox.release(100)
    assert budget.used == before + 30
    outbox.reset()
    outbox.release(30)
    assert outbox.hold(5)
    assert budget.used == CONNECTION_BYTES


def test_reset_releases_the_messages_deferred_behind_a_large_response() -> None:
    outbox = Recorded()
    budget = outbox.account.budget
    outbox.begin_large()
    outbox.write_data(bytes(1000))
    assert budget.unsent == 1000
    outbox.reset()
    assert (budget.used, budget.unsent) == (CONNECTION_BYTES, 0)


def test_connection_backlog_does_not_block_other_streams() -> None:
    stalled = Recorded()
    stalled.write_large(bytes(50 << 20))
    stalled.account.count_socket(1 << 20)
    other = Recorded(stalled.account)
    other.write_data(bytes(WINDOW_BYTES))
    assert (stalled.has_room, other.has_room) == (False, True)
    other.write_data(b"x")
    assert not other.has_room


def test_messages_wait_behind_a_large_one_up_to_the_limit() -> None:
    outbox, piece = Recorded(), bytes(1 << 20)
    outbox.begin_large()
    outbox.begin_message(2)
    outbox.write_pieces([b"a"])
    for _ in range(MAX_BACKLOG_BYTES // len(piece)):
        outbox.write_data(piece)
    assert (outbox.state, outbox.queued_bytes) == (OPEN, 1)
    assert outbox.account.used > MAX_BACKLOG_BYTES
    outbox.write_data(piece)
    assert (outbox.endings, outbox.account.used) == (["reset"], CONNECTION_BYTES)


def test_messages_are_charged_only_while_they_wait_behind_each_large_response() -> None:
    outbox = Recorded()
    outbox.is_writable = True
    for _ in range(2):
        outbox.begin_large()
        outbox.write_data(b"data")
        assert outbox.account.used == CONNECTION_BYTES + 4
        outbox.end_large()
        assert outbox.account.used == CONNECTION_BYTES
    assert outbox.received == b"datadata"


def test_stalled_client_gets_an_error_and_later_a_reset(caplog) -> None:
    outbox = Recorded()
    outbox.write_data(bytes(WINDOW_BYTES + 1))
    assert not outbox.has_room
    outbox.pass_seconds(UNREAD_SECONDS)
    assert outbox.state == OPEN
    outbox.pass_seconds(1)
    assert (outbox.state, outbox.status, outbox.has_room) == (ENDING, "too slow", True)
    assert "client 10.0.0.1:1, which has read nothing for 600 s: 524289 bytes" in caplog.text
    outbox.pass_seconds(UNREAD_SECONDS)
    assert outbox.state == ENDING
    outbox.pass_seconds(1)
    assert (outbox.state, outbox.account.unsent) == (ABORTED, 0)


@pytest.mark.parametrize("where", ["stream", "socket"])
def test_client_that_reads_steadily_is_kept(where: str) -> None:
    outbox = Recorded()
    outbox.account.count_socket(100)
    outbox.write_data(bytes(2 * WINDOW_BYTES))
    for left in range(5, 0, -1):
        assert not outbox.has_room
        outbox.pass_seconds(UNREAD_SECONDS)
        outbox.read(1) if where == "stream" else outbox.account.count_socket(left)
    assert outbox.state == OPEN


def test_response_that_is_completed_after_a_long_stall_still_times_out() -> None:
    outbox = Recorded()
    outbox.write_data(b"x")
    outbox.pass_seconds(5)
    outbox.end("OK")
    outbox.pass_seconds(UNREAD_SECONDS + 1)
    assert outbox.endings == ["reset"]


def test_stalled_client_is_kept_while_its_unread_data_fits_in_the_window() -> None:
    outbox = Recorded()
    outbox.write_data(bytes(WINDOW_BYTES))
    outbox.pass_seconds(2 * UNREAD_SECONDS)
    outbox.end("OK")
    outbox.read(2 * WINDOW_BYTES)
    assert (outbox.state, outbox.endings) == (DELIVERED, ["OK"])


@pytest.mark.parametrize("is_window_open", [False, True])
def test_stream_waiting_to_be_scheduled_is_not_stalled(is_window_open: bool) -> None:
    busy = Recorded()
    outbox = Recorded(busy.account)
    outbox.is_window_open = is_window_open
    for stream in (busy, outbox):
        stream.write_data(bytes(100))
    for _ in range(STALLED_SECONDS):
        assert not outbox.is_stalled
        busy.read(1)
        busy.pass_seconds(1)
    assert (busy.is_stalled, outbox.is_stalled) == (False, not is_window_open)
    outbox.read(1)
    assert not outbox.is_stalled
    outbox.pass_seconds(STALLED_SECONDS + 1)
    assert outbox.is_stalled


def test_producer_that_ignores_back_pressure_is_stopped_at_the_limit() -> None:
    outbox, piece = Recorded(), bytes(1 << 20)
    for _ in range(30):
        outbox.write_data(piece)
    assert (outbox.status, outbox.queued_bytes) == ("too slow", MAX_BACKLOG_BYTES + 2 * len(piece))
