"""Finds out whether the cluster works, by asking all endpoints at once."""

import asyncio
import math
from contextlib import ExitStack, suppress
from typing import Final

from pyetcd.client.endpoints import Endpoints
from pyetcd.client.errors import ClientError
from pyetcd.client.request import JSON, EndpointRequest
from pyetcd.client.transport import CONTINUE_SECONDS, NEEDS_LEADER
from pyetcd.client.v3.tenure import running

# A member without a leader rejects this before it checks the caller, so it needs no login.
_REQUEST: Final = EndpointRequest(
    "POST",
    "/v3/maintenance/status",
    content_type=JSON,
    headers=tuple(NEEDS_LEADER.items()),
    idempotent=True,
    fields={},
)
_RETRY_SECONDS: Final = 0.25


class LeaderProbe:
    """Asks whether any member has a leader. Concurrent callers share the requests."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        self._asking = asyncio.Lock()
        self._found_at = -math.inf

    @property
    def failover_seconds(self) -> float:
        """Enough time for a request to time out on one member and succeed on another."""
        return 2 * max(self._endpoints.timeout_seconds, 2 * CONTINUE_SECONDS)

    async def finds_leader(self, seconds: float) -> bool:
        """Return whether a member reports a leader within this time."""
        loop = asyncio.get_running_loop()
        asked_at = loop.time()
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds), self._asking:
                if self._found_at < asked_at - _RETRY_SECONDS:
                    await self._ask_all()
                    self._found_at = loop.time()
                return True
        return False

    async def _ask_all(self) -> None:
        with ExitStack() as stack:
            tasks = [stack.enter_context(running(self._ask(url))) for url in self._endpoints.urls]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)

    async def _ask(self, url: str) -> None:
        """Return once the member at `url` has a leader."""
        while True:
            with suppress(ClientError):
                if (await self._endpoints.ask(url, _REQUEST)).status < 500:
                    return
            await asyncio.sleep(_RETRY_SECONDS)
