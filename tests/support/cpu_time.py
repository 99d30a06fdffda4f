"""Measurements of CPU time that hold on a busy machine.

A single measurement can be a hundred times too high, for example after a garbage collection, but
never too low. So tests compare the minimum of several.
"""

import time
from collections.abc import Callable
from typing import Final

_ATTEMPTS: Final = 5


def seconds_of(action: Callable[[], object]) -> float:
    """Return the CPU time of one call."""
    began = time.thread_time()
    action()
    return time.thread_time() - began


def least_seconds(action: Callable[[], object]) -> float:
    """Return the CPU time of the fastest of several calls."""
    return min(seconds_of(action) for _ in range(_ATTEMPTS))


def assert_below(limit: float, measure: Callable[[], float]) -> None:
    """Fail unless one of several measurements is below the limit; usually, one is enough."""
    results = []
    for _ in range(_ATTEMPTS):
        results.append(measure())
        if results[-1] < limit:
            return
    raise AssertionError(f"none of {results} is below {limit}")
