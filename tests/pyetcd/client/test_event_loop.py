"""When a background loop has to be woken for a callback from another thread."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import pytest
import uvloop

from pyetcd.client.event_loop import new_event_loop


@pytest.fixture
def wakeups(loop: Any, monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """Record each wake-up of the test's loop instead of sending it. Other threads keep theirs."""
    sent: list[object] = []
    send = asyncio.SelectorEventLoop._write_to_self

    def wake(woken: Any) -> None:
        (sent.append if woken is loop else send)(woken)

    monkeypatch.setattr(asyncio.SelectorEventLoop, "_write_to_self", wake)
    return sent


@pytest.fixture
def loop() -> Iterator[Any]:
    with closing(new_event_loop()) as loop:
        yield loop


def run(loop: Any, *during_selects: Callable[[], object]) -> list[float | None]:
    """Run the loop with one action during each of its waits, and return their timeouts."""
    timeouts: list[float | None] = []

    def select(timeout: float | None) -> list[object]:
        during_selects[len(timeouts)]()
        timeouts.append(timeout)
        return []

    loop._select = select
    loop.run_forever()
    return timeouts


def test_callbacks_that_arrive_while_the_loop_is_awake_need_no_wakeup(
    loop: Any, wakeups: list[object]
) -> None:
    def submit() -> None:
        for _ in range(50):
            loop.call_soon_threadsafe(loop.stop)

    assert run(loop, submit, list) == [0, 0]
    assert wakeups == []


def test_only_a_sleeping_loop_is_woken(loop: Any, wakeups: list[object]) -> None:
    def submit() -> None:
        loop.call_soon_threadsafe(loop.call_soon_threadsafe, loop.stop)

    assert run(loop, list, submit, list) == [0, None, 0]
    assert wakeups == [loop]


def test_callback_just_after_the_last_check_wakes_the_loop(
    loop: Any, wakeups: list[object]
) -> None:
    class Late:
        def __bool__(self) -> bool:
            loop.call_soon_threadsafe(loop.stop)
            return False

    assert run(loop, lambda: setattr(loop, "_has_callbacks", Late()), list) == [0, None]
    assert wakeups == [loop]


@pytest.mark.timeout(20)
def test_loop_works_if_asyncio_wakes_it_without_the_private_method(loop: Any) -> None:
    select = loop._select

    def submit_and_select(timeout: float | None) -> object:
        if timeout is None:
            loop.call_soon(loop.stop)
            asyncio.SelectorEventLoop._write_to_self(loop)
        timeouts.append(timeout)
        return select(timeout)

    timeouts: list[float | None] = []
    loop._select = submit_and_select
    loop.run_forever()
    assert timeouts == [0, None]


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # Python 3.14 deprecates policies.
def test_policy_of_the_program_does_not_choose_the_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(asyncio.events, "_event_loop_policy", uvloop.EventLoopPolicy())
    with closing(asyncio.new_event_loop()) as usual, closing(new_event_loop()) as loop:
        assert isinstance(usual, uvloop.Loop)
        assert isinstance(loop, asyncio.SelectorEventLoop)
