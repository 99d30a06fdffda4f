"""Connections of clients that leave at the same time are closed in several turns."""

from collections.abc import Callable
from functools import partial

import pytest

from pyetcd.http.departures import CLOSED_PER_ITERATION, Departures


def test_connections_are_closed_over_several_iterations():
    scheduled: list[Callable[[], None]] = []
    closed: list[int] = []
    departures = Departures(scheduled.append)
    count = 2 * CLOSED_PER_ITERATION + 1
    later = [
        number
        for number in range(count)
        if departures.add(lambda added=number: closed.append(added))
    ]
    assert later == [*range(CLOSED_PER_ITERATION, count)]
    turns = []
    while scheduled:
        scheduled.pop()()
        turns.append(len(closed))
    assert turns[:2] == [CLOSED_PER_ITERATION, CLOSED_PER_ITERATION + 1]
    assert closed == later
    assert not departures.add(closed.clear)


def test_failure_to_close_one_connection_does_not_keep_others_open():
    scheduled: list[Callable[[], None]] = []
    closed: list[int] = []
    departures = Departures(scheduled.append)
    for number in range(CLOSED_PER_ITERATION):
        departures.add(partial(closed.append, number))
    departures.add(lambda: 1 / 0)
    departures.add(partial(closed.append, 7))
    with pytest.raises(ZeroDivisionError):
        scheduled.pop()()
    scheduled.pop()()
    assert closed == [7]
