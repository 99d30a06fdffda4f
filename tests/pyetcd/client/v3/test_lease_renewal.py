"""The renewal of a lease, in virtual time."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from pyetcd.client import Unavailable
from pyetcd.client.v3.lease import Lease
from tests.virtual_time import virtual


@virtual
async def test_lease_outlasts_each_outage_that_is_shorter_than_its_ttl(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    clock = SimpleNamespace(monotonic=asyncio.get_running_loop().time)
    monkeypatch.setattr("pyetcd.client.v3.lease.time", clock)
    gateway: Any = SimpleNamespace(call=AsyncMock(return_value={"TTL": 8, "result": {"TTL": 8}}))
    lease = Lease(gateway, 8)
    await lease.grant()
    renewal = asyncio.create_task(lease.renew())
    for seconds, is_held in ((5, True), (5, True), (9, False)):
        gateway.call.side_effect = Unavailable(())
        await asyncio.sleep(seconds)
        gateway.call.side_effect = None
        await asyncio.sleep(3.1)
        assert (lease.is_held, renewal.done()) == (is_held, not is_held)
