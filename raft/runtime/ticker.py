"""Delivers a core's ticks without waking up for each of them.

An idle server's main cost is waking up, and most of its ticks only advance counters. Such ticks are
deferred until the next input or the next tick that matters, so the core still sees them in order.
"""

import asyncio
from collections.abc import Callable

from raft.runtime.driver import Driver


class Ticker:
    """The timer of one node.

    Invariants:
      1. The timer is set for `_deferred` ticks after `_next_at`, the time of the next tick.
      2. Ticks that fall due while the timer is overdue are dropped. Otherwise, a follower whose
         event loop was blocked would conclude that its leader has gone silent.
    """

    def __init__(self, driver: Driver, seconds: float, on_tick: Callable[[float], None]) -> None:
        """`on_tick` must deliver one tick. It receives the seconds by which that tick is late."""
        self._loop = asyncio.get_running_loop()
        self._driver = driver
        self._seconds = seconds
        self._on_tick = on_tick
        self._next_at = 0.0
        self._deferred = 0
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        self._next_at = self._loop.time() + self._seconds
        self._set_timer(0)

    def stop(self) -> None:
        self._deferred = 0
        if self._timer is not None:
            self._timer.cancel()

    def catch_up(self) -> None:
        """Deliver the deferred ticks that are due. Call this before the core gets an input."""
        driver = self._driver
        while self._deferred and self._next_at <= self._loop.time() and driver.core.quiet_ticks():
            self._deferred -= 1
            self._next_at += self._seconds
            driver.tick()

    def review(self) -> None:
        """Stop deferring if the core now needs its ticks on time. Call this after an input."""
        if self._deferred and self._driver.core.quiet_ticks() < self._deferred:
            self.stop()
            self._set_timer(0)

    def _set_timer(self, deferred: int) -> None:
        self._deferred = deferred
        self._timer = self._loop.call_at(self._next_at + deferred * self._seconds, self._fire)

    def _fire(self) -> None:
        self.catch_up()
        self._deferred = 0
        now = self._loop.time()
        late_seconds = now - self._next_at
        self._next_at = max(self._next_at + self._seconds, now + self._seconds / 2)
        self._on_tick(late_seconds)
        is_busy = late_seconds > self._seconds
        self._set_timer(0 if is_busy else self._driver.core.quiet_ticks())
