"""Finds a better member for a watch whose member hangs or has lost contact with the leader.

A v2 long poll reveals neither condition: it just stays silent.
"""

import asyncio
import logging
from typing import Final

from pyetcd.client.errors import NotEtcd, Unavailable
from pyetcd.client.liveness import Liveness
from pyetcd.client.request import EndpointRequest, json_object
from pyetcd.client.transport import CHECK_SECONDS

log = logging.getLogger(__name__)

# A member with a NOSPACE alarm still delivers events.
_PROBE: Final = EndpointRequest("GET", "/health?exclude=NOSPACE", timeout_seconds=CHECK_SECONDS)
# How long a member may be unhealthy, so that an ordinary election does not move any watch
_ELECTION_SECONDS: Final = 2.0


class Health(Liveness):
    """Probes that a member passes only if it can also reach a quorum."""

    async def prefer_another(self, url: str) -> bool:
        """Make requests start at a healthy member other than `url`. Return whether there is one."""
        for other in self._endpoints.urls:
            if other != url and await self.responds(other):
                self._endpoints.prefer(other)
                return True
        return False

    async def _probe(self, url: str) -> bool:
        try:
            if await self._reports_health(url):
                return True
            await asyncio.sleep(_ELECTION_SECONDS)
            if await self._reports_health(url):
                return True
            reason = "it reports that it is unhealthy"
        except Unavailable as error:
            reason = error.attempts[0].reason
        _, was_healthy = self._results.get(url, (0.0, True))
        if was_healthy:
            log.warning("%s cannot serve watches, so they need another member: %s", url, reason)
        return False

    async def _reports_health(self, url: str) -> bool:
        response = await self._endpoints.ask(url, _PROBE)
        try:
            return json_object(response.body).get("health") not in ("false", False)
        except NotEtcd:
            return response.status < 500  # A proxy may forward only the keys API.
