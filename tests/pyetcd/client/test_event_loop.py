"""When a background loop has to be woken for a callback from another thread."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import pytest

from pyetcd.client.event_loop import new_event_loop


@pytest.fixture
def wakeups(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """Record each wake-up instead of sending it."""
    sent: list[object] = []
    monkeypatch.setattr(asyncio.SelectorEventLoop, "_write_to_self", lambda loop: sent.append(loop))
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
    late: list[Callable[[], None]] = []

    class Ready(deque[object]):
        def __bool__(self) -> bool:
            has_callbacks = len(self) > 0
            if late:
                loop.call_soon_threadsafe(late.pop())
            return has_callbacks

    loop._ready = Ready()
    assert run(loop, lambda: late.append(loop.stop), list) == [0, None]
    assert wakeups == [loop]
