"""Fixtures for the tests of all clients."""

import random
from collections.abc import Callable, Iterator

import pytest


@pytest.fixture
def reseed() -> Iterator[Callable[[], None]]:
    """A function that gives `random` the same state each time, as copies of a program may."""
    state = random.getstate()
    yield lambda: random.seed(1)
    random.setstate(state)
