"""Clients take turns, whatever they ask for, and each turn of the event loop is short."""

import weakref
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyetcd.base.scheduler import (
    SLICE_SECONDS,
    PacedClient,
    Scheduler,
    Steps,
    Timer,
    Work,
    finish,
    in_pieces,
)
from tests.pyetcd.v3.fake_services import Timers


class Client:
    """Implements `pyetcd.base.scheduler.Client` and `PacedClient`."""

    def __init__(self, address: str = "") -> None:
        self.remote_address = address
        self.has_left = self.is_closed = False
        self.has_room = True
        self.crashes: list[Exception] = []

    def crash(self, error: Exception) -> None:
        self.crashes.append(error)

    def leave(self) -> None:
        self.is_closed = self.has_left = self.has_room = True


class Loop:
    """An event loop whose clock only moves while somebody works."""

    def __init__(self) -> None:
        self.now = 0.0
        self.soon: list[Callable[[], object]] = []
        self.later: list[Callable[[], object]] = []
        self.scheduler = Scheduler(self.call_later, lambda: self.now)
        # What was done in each turn
        self.turns: list[list[Any]] = [[]]

    def call_later(self, seconds: float, callback: Callable[[], object]) -> None:
        (self.later if seconds else self.soon).append(callback)

    def do(self, work: tuple[Any, float]) -> None:
        """Work for some seconds."""
        name, seconds = work
        self.now += seconds
        self.turns[-1].append(name)

    def steps(self, name: str, seconds: list[float], reader: PacedClient | None = None) -> Work:
        for number, duration in enumerate(seconds):
            self.do(((name, number), duration))
            yield reader

    def run(self) -> None:
        """Run until nothing is left but timers."""
        while self.soon:
            soon, self.soon = self.soon, []
            self.turns.append([])
            for callback in soon:
                callback()

    def look(self) -> None:
        """Let the timers fire."""
        later, self.later = self.later, []
        for callback in later:
            callback()
        self.run()


durations = st.lists(st.sampled_from([0.0, 0.0001, 0.001, 0.003, 0.02]), min_size=1, max_size=8)
clients = st.sampled_from(["a:1", "b:1", "c:1"])


@pytest.mark.slow
@pytest.mark.every_build
@given(st.lists(st.tuples(clients, durations), max_size=8), st.lists(st.tuples(clients, durations)))
def test_all_work_is_done_in_short_time_slices(works, calls) -> None:
    loop = Loop()
    for name, (address, seconds) in enumerate(works):
        loop.scheduler.add(loop.steps(str(name), seconds), Client(address))
    for name, (address, seconds) in enumerate(calls):
        for duration in seconds:
            loop.scheduler.call(loop.do, (("call", name), duration), Client(address))
    loop.run()
    done = [item for turn in loop.turns for item in turn]
    expected = [
        (str(name), at) for name, (_, steps) in enumerate(works) for at in range(len(steps))
    ]
    assert sorted(step for step in done if step[0] != "call") == sorted(expected)
    assert sum(step[0] == "call" for step in done) == sum(len(seconds) for _, seconds in calls)
    for turn in loop.turns:
        # Two long steps never share a turn.
        costs = [works[int(name)][1][at] for name, at in turn if name != "call"]
        assert sum(costs) <= SLICE_SECONDS + max(costs, default=0)


def test_clients_are_scheduled_round_robin() -> None:
    loop = Loop()
    for name in ("first", "second"):
        loop.scheduler.add(loop.steps(name, [0.002] * 3), Client("busy:1"))
    loop.scheduler.add(loop.steps("other", [0.002] * 3), Client("other:1"))
    loop.run()
    names = [name for turn in loop.turns for name, _ in turn]
    assert names[:6] == ["first", "other", "second", "other", "first", "other"]


def test_short_work_runs_immediately_while_the_time_slice_lasts() -> None:
    loop = Loop()
    for number in range(50):
        loop.scheduler.call(loop.do, (number, 0.00002), None)
    assert loop.turns == [[*range(50)]]
    assert not loop.soon


def test_short_work_waits_for_one_long_step_at_most() -> None:
    loop = Loop()
    for number in range(10):
        loop.scheduler.add(loop.steps("long", [0.002] * 5), Client(f"busy:{number}"))
    loop.scheduler.call(loop.do, ("short", 0.0001), Client("other:1"))
    loop.run()
    done = [item for turn in loop.turns for item in turn]
    assert done.index("short") <= 1


def test_short_work_is_done_between_long_steps() -> None:
    loop = Loop()
    for name in "ab":
        loop.scheduler.add(loop.steps(name, [0.02] * 3), Client(f"{name}:1"))
    loop.soon.append(partial(loop.scheduler.call, loop.do, ("short", 0.0), Client("c:1")))
    loop.run()
    names = [name if name == "short" else name[0] for turn in loop.turns for name in turn]
    assert names.index("short") <= 1
    assert names.count("a") == names.count("b") == 3


def test_long_work_continues_while_there_is_always_short_work() -> None:
    loop = Loop()
    loop.scheduler.add(loop.steps("long", [0.001] * 5), Client("long:1"))

    def again(_: object) -> None:
        if loop.now < 1:
            loop.do(("short", 0.001))
            loop.scheduler.call(again, None, Client("busy:1"))

    loop.scheduler.call(again, None, Client("busy:1"))
    loop.run()
    done = [item for turn in loop.turns for item in turn]
    assert done.index(("long", 4)) < 40


@pytest.mark.parametrize("seconds", [0.009, 0.1])
def test_long_step_is_followed_by_time_slices_for_others(seconds: float) -> None:
    loop = Loop()
    for number in range(2):
        loop.scheduler.call(loop.do, (number, seconds), None)
    loop.run()
    assert loop.turns.index([1]) >= seconds / SLICE_SECONDS - 1


def test_work_resumes_soon_after_the_process_is_paused() -> None:
    loop = Loop()
    for number, seconds in enumerate((60, 0)):
        loop.scheduler.call(loop.do, (number, seconds), None)
    loop.run()
    assert loop.turns.index([1]) <= 51  # the turns of a tenth of a second


@pytest.mark.parametrize("iteration_seconds", [0.005, 0.03, 0.2])
def test_long_step_gives_a_busy_event_loop_about_as_much_time(iteration_seconds: float) -> None:
    loop = Loop()
    began: list[float] = []

    def work(seconds: float) -> None:
        began.append(loop.now)
        loop.now += seconds

    def be_busy() -> None:
        loop.now += iteration_seconds
        if len(began) < 2:
            loop.soon.append(be_busy)

    loop.soon.append(be_busy)
    for seconds in (0.08, 0):
        loop.scheduler.call(work, seconds, None)
    loop.run()
    assert 0.16 <= began[1] <= 0.161 + iteration_seconds


def test_failing_work_does_not_block_other_work() -> None:
    loop = Loop()

    def fail() -> Work:
        yield None
        raise ValueError("a bug")

    loop.scheduler.add(fail())
    loop.scheduler.add(loop.steps("other", [0.001] * 5))
    with pytest.raises(ValueError, match="a bug"):
        loop.run()
    loop.run()
    assert ("other", 4) in [item for turn in loop.turns for item in turn]


def test_client_learns_of_a_bug_in_its_work() -> None:
    loop, client, bug = Loop(), Client("a:1"), ValueError("a bug")

    def fail(error: Exception) -> None:
        raise error

    loop.scheduler.call(fail, bug, client)
    loop.scheduler.add(map(fail, [bug]), client)
    loop.run()
    assert client.crashes == [bug, bug]


def test_reader_with_a_bug_does_not_block_other_readers() -> None:
    loop, broken, slow = Loop(), Client("broken:1"), Client("slow:1")
    for client in (broken, slow):
        client.has_room = False
        loop.scheduler.add(loop.steps(client.remote_address, [0.001] * 2, client), client)
    loop.run()
    del broken.has_room
    with pytest.raises(AttributeError):
        loop.look()
    slow.has_room = True
    loop.look()
    assert ("slow:1", 1) in [item for turn in loop.turns for item in turn]


def test_work_waits_until_its_client_has_read() -> None:
    loop = Loop()
    slow, quick = Client("slow:1"), Client("quick:1")
    slow.has_room = False
    loop.scheduler.add(loop.steps("slow", [0.001] * 3, slow), slow)
    loop.scheduler.add(loop.steps("quick", [0.001] * 3, quick), quick)
    loop.run()
    done = [item for turn in loop.turns for item in turn]
    assert [name for name, _ in done] == ["slow", "quick", "quick", "quick"]
    loop.look()
    assert loop.turns[-1] == []
    slow.has_room = True
    loop.look()
    loop.run()
    assert [item for turn in loop.turns for item in turn][4:] == [("slow", 1), ("slow", 2)]
    assert not loop.later


def test_scheduler_polls_a_thousand_slow_clients_at_a_time() -> None:
    loop, client = Loop(), Client("slow:1")
    client.has_room = False
    for _ in range(1500):
        loop.scheduler.add(loop.steps("slow", [0, 0], client), client)
    loop.run()
    client.has_room = True
    for expected in (1000, 1500):
        loop.look()
        assert [item for turn in loop.turns for item in turn].count(("slow", 1)) == expected


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_cancelled_timer_leaves_the_event_loop_long_before_it_is_due(is_cancelled: bool) -> None:
    timers, fired = Timers(), []
    timer = Timer(Scheduler(timers.call_later, float), 3600, lambda: fired.append(True))
    if is_cancelled:
        timer.cancel()
    assert (sum(timers.run()), fired) == ((30, []) if is_cancelled else (3600, [True]))


def test_timer_waits_for_the_last_fraction_of_a_second() -> None:
    timers, fired = Timers(), []
    Timer(Scheduler(timers.call_later, float), 30.5, lambda: fired.append(True))
    assert (sum(timers.run()), fired) == (30.5, [True])


def test_finish_runs_all_steps_and_returns_the_result() -> None:
    def steps() -> Steps[str]:
        yield from (None, None)
        return "result"

    assert finish(steps()) == "result"


class Versions:
    """What the store must keep while somebody reads it."""


def pieces_of(versions: Versions) -> Iterator[Versions]:
    while True:
        yield versions


@pytest.mark.usefixtures("collector_off")
@pytest.mark.parametrize("has_room", [True, False])
def test_response_frees_its_data_when_the_client_disconnects(has_room: bool) -> None:
    loop, client, versions, sent = Loop(), Client(), Versions(), []
    alive = weakref.ref(versions)
    work = in_pieces(pieces_of(versions), client, sent.append, partial(sent.append, "done"))
    loop.scheduler.add(work, client)
    del versions, work
    client.has_room = False
    loop.run()
    assert len(sent) == 1
    sent.clear()
    assert alive() is not None
    client.leave()
    client.has_room = has_room or client.is_closed
    loop.look()
    loop.run()
    assert sent == ["done"]
    assert alive() is None


def test_fast_reader_is_polled_sooner_than_a_stalled_one() -> None:
    loop, client, pauses = Loop(), Client("reader:1"), []

    def call_later(seconds: float, callback: Callable[[], object]) -> None:
        pauses.extend([seconds] if seconds else [])
        loop.call_later(seconds, callback)

    loop.scheduler.call_later = call_later

    def fill_buffer() -> Work:
        while True:
            client.has_room = False
            yield client

    loop.scheduler.add(fill_buffer(), client)
    loop.run()
    for _ in range(110):
        loop.look()
    client.has_room = True
    loop.look()
    loop.run()
    assert pauses == [*[0.001] * 8, *[0.01] * 100, *[0.2] * 3, 0.001]


def test_call_does_not_overtake_queued_calls_while_the_time_slice_lasts() -> None:
    """A call that fails leaves part of the slice unused, with calls still waiting."""
    loop = Loop()

    def fail(_: None) -> None:
        raise ValueError("a bug")

    loop.scheduler.call(loop.do, ("long", SLICE_SECONDS), None)
    loop.scheduler.call(fail, None, None)
    loop.scheduler.call(loop.do, ("first", 0), None)
    with pytest.raises(ValueError, match="a bug"):
        loop.run()
    loop.scheduler.call(loop.do, ("second", 0), None)
    loop.run()
    assert [name for turn in loop.turns for name in turn] == ["long", "first", "second"]
