"""Requests for the health of the cluster share rounds of reports."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from pyetcd.monitoring.cluster_health import ClusterHealth
from tests.http import Wire, request
from tests.virtual_time import virtual


@virtual
async def test_each_burst_gets_a_new_round_even_after_one_has_failed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rounds = AsyncMock(side_effect=[b"first", ZeroDivisionError(), b"third"])
    monkeypatch.setattr(ClusterHealth, "_page", rounds)
    health = ClusterHealth(Mock(), Mock(), Mock())
    results = []
    for _ in range(3):
        wires = [Wire(health.verdict).send(request()) for _ in range(2)]
        await asyncio.sleep(1)
        results += [None if it.crashes else it.response().body for it in wires]
    assert results == [b"first", b"first", None, None, b"third", b"third"]
