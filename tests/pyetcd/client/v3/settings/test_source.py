"""How the keys are read again after a failure."""

import asyncio
from unittest.mock import AsyncMock, Mock

from pyetcd.client import Closed, Unavailable
from pyetcd.client.v3.settings import source
from tests.support.virtual_time import virtual


@virtual
async def test_failed_reads_are_repeated_once_per_second(monkeypatch):
    mirror = AsyncMock(silent_seconds=1.0)
    mirror.__aenter__.side_effect = [*[Unavailable(())] * 3, Closed()]
    monkeypatch.setattr(source, "Mirror", Mock(return_value=mirror))
    clock = asyncio.get_running_loop().time
    start = clock()
    await source.Source(Mock(), b"app/", Mock()).run()
    assert round(clock() - start) == 3
