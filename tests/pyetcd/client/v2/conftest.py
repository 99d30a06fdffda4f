"""Fixtures for the tests of the v2 client."""

import pytest

from tests.pyetcd.client.v2.fake_cluster import now


@pytest.fixture
def loop_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the client read the event loop's clock, which may be virtual."""
    monkeypatch.setattr("pyetcd.base.system.real_time.monotonic", now)
