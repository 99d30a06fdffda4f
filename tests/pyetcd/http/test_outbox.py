"""The life cycle of a response stream, apart from any version of HTTP."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.http.assembly import Assembly
from pyetcd.http.budget import CONNECTION_BYTES, Account, Budget
from pyetcd.http.outbox import (
    ABORTED,
    AHEAD_BYTES,
    CONNECTION_AHEAD_BYTES,
    DELIVERED,
    ENDING,
    MAX_BACKLOG_BYTES,
    OPEN,
    RESPONSE_SECONDS,
    UNREAD_SECONDS,
    Outbox,
)


class Client:
    """The connection of an account."""

    def __init__(self, budget: Budget, address: str = "10.0.0.1:1") -> None:
        self.remote_address = address
        self.is_aborted = False
        self.account = Account(budget, self, is_secure=False)

    def abort(self) -> None:
        self.is_aborted = True


class Recorded(Outbox):
    """A stream whose client receives data when it calls `read`, or while it `is_writable`."""

    def __init__(self, account: Account | None = None) -> None:
        super().__init__(account or Client(Budget()).account)
        self.received = b""
        self.status = ""
        self.endings: list[str] = []
        # Whether the connection accepts data without queueing it
        self.is_writable = False

    def end(self, status: str) -> None:
        if not self.is_closed:
            self.status = status
        self.end_output()

    def read(self, size: int) -> None:
        if self.queued_bytes:
            self.received += self.take(size)
            self.after_take()

    def pass_seconds(self, seconds: int) -> None:
        for _ in range(seconds):
            self.account.budget.tick()

    def write_now(self, data: bytes) -> bool:
        if self.is_writable:
            self.received += data
        return self.is_writable

    def on_queued(self) -> None: ...

    def on_delivered(self) -> None:
        self.endings.append(self.status)

    def on_too_slow(self) -> None:
        self.end("too slow")

    def reset(self) -> None:
        if self.abort():
            self.endings.append("reset")


ACTIONS = ["send"] * 4 + ["read"] * 4 + ["pieces", "hold", "OK", "error", "give up", "reset"]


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
                outbox.write_pieces([data[:1], data[1:]])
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


@pytest.mark.parametrize("is_in_pieces", [False, True])
def test_data_never_overtakes_what_is_queued(is_in_pieces: bool) -> None:
    outbox = Recorded()
    for data, outbox.is_writable in ((b"a", True), (b"b", False), (b"c", True)):
        outbox.write_pieces([data]) if is_in_pieces else outbox.write_data(data)
    assert (outbox.received, outbox.queued_bytes) == (b"a", 2)
    outbox.read(1)
    outbox.read(1)
    assert outbox.received == b"abc"


@pytest.mark.parametrize("is_ending", [False, True])
def test_held_memory_is_charged_until_it_is_released_once(is_ending: bool) -> None:
    outbox = Recorded(Client(Budget(1_000_000)).account)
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


def test_unread_bytes_in_the_socket_count_towards_the_backlog() -> None:
    outbox = Recorded()
    outbox.write_data(bytes(AHEAD_BYTES))
    assert outbox.has_room
    outbox.account.count_socket(1)
    assert not outbox.has_room


def test_stalled_client_gets_an_error_and_later_a_reset(caplog) -> None:
    outbox = Recorded()
    outbox.write_data(bytes(AHEAD_BYTES + 1))
    assert not outbox.has_room
    outbox.pass_seconds(RESPONSE_SECONDS)
    assert outbox.state == OPEN
    outbox.pass_seconds(1)
    assert (outbox.state, outbox.status, outbox.has_room) == (ENDING, "too slow", True)
    assert "client 10.0.0.1:1, which has read nothing for 30 s: 524289 bytes" in caplog.text
    outbox.pass_seconds(UNREAD_SECONDS)
    assert outbox.state == ENDING
    outbox.pass_seconds(1)
    assert (outbox.state, outbox.account.unsent) == (ABORTED, 0)


@pytest.mark.parametrize("where", ["stream", "socket"])
def test_client_that_reads_steadily_is_kept(where: str) -> None:
    outbox = Recorded()
    outbox.account.count_socket(100)
    outbox.write_data(bytes(2 * AHEAD_BYTES))
    for left in range(5, 0, -1):
        assert not outbox.has_room
        outbox.pass_seconds(RESPONSE_SECONDS)
        outbox.read(1) if where == "stream" else outbox.account.count_socket(left)
    assert outbox.state == OPEN


def test_timeout_starts_over_when_the_producer_has_to_wait_again() -> None:
    outbox = Recorded()
    other = Recorded(outbox.account)
    other.write_data(bytes(CONNECTION_AHEAD_BYTES + 1))
    assert not outbox.has_room
    outbox.pass_seconds(RESPONSE_SECONDS)
    other.reset()
    assert outbox.has_room
    outbox.pass_seconds(1)
    assert not outbox.account.waiting
    outbox.write_data(bytes(AHEAD_BYTES + 1))
    assert not outbox.has_room
    outbox.pass_seconds(RESPONSE_SECONDS)
    assert outbox.state == OPEN


def test_response_that_is_completed_after_a_long_stall_still_times_out() -> None:
    outbox = Recorded()
    outbox.write_data(b"x")
    outbox.pass_seconds(5)
    outbox.end("OK")
    outbox.pass_seconds(UNREAD_SECONDS + 1)
    assert outbox.endings == ["reset"]


def test_connection_counts_all_that_its_client_reads() -> None:
    """The budget closes connections whose count stays low."""
    outbox = Recorded()
    outbox.write_data(bytes(10))
    outbox.read(3)
    outbox.read(4)
    assert outbox.account.read_bytes == 7


def test_stalled_client_is_kept_while_no_producer_waits_for_it() -> None:
    outbox = Recorded()
    outbox.write_data(bytes(2 * AHEAD_BYTES))
    outbox.pass_seconds(2 * UNREAD_SECONDS)
    outbox.end("OK")
    outbox.read(2 * AHEAD_BYTES)
    assert (outbox.state, outbox.endings) == (DELIVERED, ["OK"])


@pytest.mark.parametrize("is_other_read", [False, True])
def test_response_behind_a_stalled_stream_has_a_timeout(is_other_read: bool) -> None:
    other = Recorded()
    other.write_data(bytes(2 * CONNECTION_AHEAD_BYTES))
    outbox = Recorded(other.account)
    assert not outbox.has_room
    for _ in range(RESPONSE_SECONDS + 1):
        if is_other_read:
            other.read(1)
        outbox.pass_seconds(1)
    assert (outbox.endings, other.state) == ([] if is_other_read else ["too slow"], OPEN)


def test_producer_that_does_not_wait_is_stopped_at_the_limit() -> None:
    outbox, piece = Recorded(), bytes(1 << 20)
    for _ in range(30):
        outbox.write_data(piece)
    assert (outbox.status, outbox.queued_bytes) == ("too slow", MAX_BACKLOG_BYTES + 2 * len(piece))


def test_large_message_counts_towards_the_limit_only_after_it_was_read() -> None:
    outbox, piece = Recorded(), bytes(1 << 20)
    outbox.write_pieces([piece] * 20)
    outbox.write_data(piece)
    assert outbox.state == OPEN
    for _ in range(20):
        outbox.read(len(piece))
        outbox.received = b""
    for _ in range(30):
        outbox.write_data(piece)
    assert (outbox.status, outbox.queued_bytes) == ("too slow", MAX_BACKLOG_BYTES + len(piece))


def test_large_messages_are_completed_one_at_a_time_when_memory_is_short() -> None:
    budget = Budget(16_000_000)
    assemblies = [Assembly(Recorded(Client(budget).account)) for _ in range(20)]
    runs = {it: it.run(map(it.add, [100_000] * 10)) for it in assemblies}
    peak = 0
    for _ in range(1000):
        for assembly, run in list(runs.items()):
            if assembly.has_room and next(run, None) is None:
                del runs[assembly]
            peak = max(peak, budget.assembling)
    assert (runs, budget.assembling, len(budget.accounts)) == ({}, 0, 20)
    assert 1_000_000 < peak <= 2_100_000


def test_large_message_is_not_begun_for_a_stalled_client_but_completed_for_it() -> None:
    """Others wait for the message that is being completed."""
    outbox = Recorded(Client(Budget(16_000_000)).account)
    assembly = Assembly(outbox)
    outbox.write_data(bytes(AHEAD_BYTES + 1))
    assert not assembly.has_room
    outbox.read(AHEAD_BYTES)
    assembly.add(3_000_000)
    assert assembly.has_room
    outbox.write_data(bytes(AHEAD_BYTES))
    assert assembly.has_room


@pytest.mark.parametrize(
    ("own", "others", "is_too_large"), [(600, 0, False), (550, 400, True), (450, 500, False)]
)
def test_message_fails_if_it_fills_most_of_an_exhausted_budget(
    own: int, others: int, is_too_large: bool
) -> None:
    budget = Budget(1_000_000)
    other = Client(budget, "10.0.0.2:1")
    other.account.charge(others * 1000)
    outbox = Recorded(Client(budget).account)
    assembly = Assembly(outbox)
    assembly.add(own * 1000)
    assembly.add(48_000)
    assert outbox.endings == (["reset"] if is_too_large else [])
    assert budget.used <= budget.limit
