"""Stream messages are written a few connections at a time, but never much later."""

from functools import partial

import pytest

from pyetcd.http.flushes import FLUSHED_PER_ITERATION, MAX_DELAY_SECONDS, Flushes


class Loop:
    def __init__(self):
        self.now = 0.0
        self.scheduled = []
        self.flushed = []
        self.flushes = Flushes(self.scheduled.append, lambda: self.now)

    def add(self, numbers):
        for number in numbers:
            self.flushes.add(partial(self.flushed.append, number))

    def iterate(self):
        (callback,) = self.scheduled
        self.scheduled.clear()
        callback()
        return len(self.flushed)


def test_connections_are_flushed_in_order_over_several_iterations():
    loop, step = Loop(), FLUSHED_PER_ITERATION
    loop.add(range(2 * step + 1))
    assert [loop.iterate() for _ in range(3)] == [step, 2 * step, 2 * step + 1]
    assert (loop.flushed, loop.scheduled) == ([*range(2 * step + 1)], [])


def test_slow_iterations_flush_all_overdue_connections():
    loop = Loop()
    loop.add(range(1000))
    loop.now += MAX_DELAY_SECONDS
    loop.add(range(1000, 2000))
    assert loop.iterate() == 1000


def test_failure_to_flush_one_connection_does_not_block_others():
    loop = Loop()
    loop.flushes.add(lambda: 1 / 0)
    loop.add([1])
    with pytest.raises(ZeroDivisionError):
        loop.iterate()
    assert loop.iterate() == 1
