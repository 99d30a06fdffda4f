"""Finds out whether the cluster works, by asking all endpoints at once."""

import asyncio
import math
from contextlib import ExitStack
from typing import Final

from pyetcd.client.connections import Connections
from pyetcd.client.endpoints import Endpoints
from pyetcd.client.errors import ClientError
from pyetcd.client.request import JSON, EndpointRequest
from pyetcd.client.transport import CONTINUE_SECONDS, NEEDS_LEADER
from pyetcd.client.v3.tenure import running
from pyetcd.protocol.majority import is_majority
from pyetcd.protocol.messages.cluster import MemberListRequest
from pyetcd.protocol.messages.maintenance import StatusRequest

# A member without a leader rejects these before it checks the caller, so they need no login.
_STATUS: Final = EndpointRequest(
    "POST",
    "/v3/maintenance/status",
    content_type=JSON,
    headers=tuple(NEEDS_LEADER.items()),
    idempotent=True,
    # Behind a balancer, the next attempt takes a new connection, which may lead to another member.
    timeout_seconds=0.75,
    message=StatusRequest(),
)
_QUORUM_READ: Final = _STATUS._replace(
    target="/v3/cluster/member/list", message=MemberListRequest(linearizable=True)
)
_RETRY_SECONDS: Final = 0.25
# What a request takes on a new connection: TCP, TLS, the first probe and the request itself
_ROUND_TRIPS: Final = 4


class LeaderProbe:
    """Asks whether the cluster has a leader and a quorum. Concurrent callers share the requests.

    One member's word is not enough, because it takes a while to notice that it is alone. It must
    complete a read, unless most endpoints report a leader. If that one has just failed, they are
    about to elect another.
    """

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        self._asking = asyncio.Lock()
        self._found_at = -math.inf

    @property
    def failover_seconds(self) -> float:
        """Enough time for a request to time out on one member and succeed on another."""
        return 2 * max(self._endpoints.timeout_seconds, 2 * CONTINUE_SECONDS)

    @property
    def _travel_seconds(self) -> float:
        """How much longer a request may take because of the distance to the cluster."""
        transport = self._endpoints.transports.get()
        if not isinstance(transport, Connections):
            return 0.0
        return _ROUND_TRIPS * transport.round_trip_seconds

    async def finds_leader(self, seconds: float) -> bool:
        """Return whether the cluster shows within this time, plus network delays, that it works."""
        loop = asyncio.get_running_loop()
        asked_at = loop.time()

        async def find() -> None:
            async with self._asking:
                if self._found_at < asked_at - _RETRY_SECONDS:
                    await self._ask_all()
                    self._found_at = loop.time()

        with running(find()) as finding:
            await asyncio.wait([finding], timeout=seconds)
            # Add the delays only now, because a new client has measured them in the meantime.
            await asyncio.wait([finding], timeout=2 * self._travel_seconds)
            return finding.done()

    async def _ask_all(self) -> None:
        urls, witnesses = self._endpoints.urls, set[str]()

        async def ask(url: str) -> None:
            while True:
                if await self._is_served(url, _STATUS):
                    witnesses.add(url)
                    has_quorum = is_majority(len(witnesses), len(urls))
                    if has_quorum or await self._is_served(url, _QUORUM_READ):
                        return
                await asyncio.sleep(_RETRY_SECONDS)

        with ExitStack() as stack:
            tasks = [stack.enter_context(running(ask(url))) for url in urls]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)

    async def _is_served(self, url: str, request: EndpointRequest) -> bool:
        request = request._replace(timeout_seconds=request.timeout_seconds + self._travel_seconds)
        try:
            return (await self._endpoints.ask(url, request)).status < 500
        except ClientError:
            return False
