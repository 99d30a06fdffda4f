"""A pytest plugin that replaces a fixture. Unlike conftest.py, it also reaches the examples."""

from collections.abc import Iterator

import pytest

from pyetcd.testing import Server


@pytest.fixture(scope="module")
def etcd_server() -> Iterator[Server]:
    """Give each module its own server behind `etcd`, instead of one for the whole session.

    The server runs in a thread, so tests in later modules would break it when they patch a class.
    """
    with Server() as server:
        yield server
