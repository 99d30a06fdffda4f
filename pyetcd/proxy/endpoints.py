"""The client URLs to which a proxy forwards requests.

A member that fails is skipped for a while. Each proxy shuffles its URLs, so that proxies don't all
use the same member.
"""

import asyncio
import logging
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final, TypeAlias

from pyetcd.base.parsers.urls import UrlError, Urls, parse_urls
from pyetcd.base.system.logs import NOTICE
from pyetcd.base.system.side_thread import SideThread
from pyetcd.member.bootstrap.remote import Network, first_cluster
from pyetcd.proxy.cluster_file import ClusterFile

log = logging.getLogger(__name__)

# The maximum refresh interval while no endpoint is available, as in etcd.
MAX_REFRESH_SECONDS_WITHOUT_ENDPOINTS: Final = 1.0
# The minimum refresh interval, so that `--proxy-refresh-interval=0` doesn't flood the members.
MIN_REFRESH_SECONDS: Final = 0.1
# Timeout for fetching the member list.
LIST_SECONDS: Final = 5.0

Sleep: TypeAlias = Callable[[float], Awaitable[None]]


@dataclass(slots=True)
class Endpoint:
    url: str
    # The event-loop time until which this endpoint is skipped.
    retry_at: float = 0.0
    # Whether the last request to this endpoint failed. Used to log only changes in availability.
    failing: bool = False


@dataclass(eq=False, kw_only=True)
class Endpoints(ABC):
    """The client URLs of the members, and which of them are available."""

    # How long a failed member is skipped
    failure_wait_seconds: float
    # How often the endpoint list is refreshed
    refresh_seconds: float
    clock: Callable[[], float] = time.monotonic
    rng: Random = field(default_factory=Random)
    _endpoints: list[Endpoint] = field(default_factory=list, init=False)

    @abstractmethod
    async def refresh(self) -> None:
        """Fetch the endpoint list once, and pass it to `update`."""

    @property
    def count(self) -> int:
        """The number of endpoints, including unavailable ones."""
        return len(self._endpoints)

    def available(self) -> list[Endpoint]:
        """Return the available endpoints, in the order in which to try them."""
        now = self.clock()
        return [endpoint for endpoint in self._endpoints if endpoint.retry_at <= now]

    def failed(self, endpoint: Endpoint, reason: str) -> None:
        """Mark an endpoint as temporarily unavailable after it failed to respond."""
        endpoint.retry_at = self.clock() + self.failure_wait_seconds
        if not endpoint.failing:
            endpoint.failing = True
            log.warning("failed to direct request to %s: %s", endpoint.url, reason)
            log.warning("marked endpoint %s unavailable", endpoint.url)

    def succeeded(self, endpoint: Endpoint) -> None:
        endpoint.retry_at = 0
        if endpoint.failing:
            endpoint.failing = False
            log.info("marked endpoint %s available", endpoint.url)

    async def run(self, sleep: Sleep = asyncio.sleep) -> None:
        """Call `refresh` periodically until cancelled. The caller must do the initial refresh."""
        while True:
            seconds = max(self.refresh_seconds, MIN_REFRESH_SECONDS)
            if not self.available():
                seconds = min(seconds, MAX_REFRESH_SECONDS_WITHOUT_ENDPOINTS)
            await sleep(seconds)
            try:
                await self.refresh()
            except Exception as error:
                log.error(
                    "cannot update the member list, keeping the previous one: %r; this is a bug",
                    error,
                    exc_info=error,
                )

    def update(self, client_urls: Sequence[str]) -> None:
        """Replace the client URLs, unless none of the new URLs is valid."""
        known = {endpoint.url: endpoint for endpoint in self._endpoints}
        endpoints = {url: known.get(url) or Endpoint(url) for url in _usable(client_urls)}
        # Ignore an empty list: a new cluster's members take a moment to publish their URLs.
        if endpoints and endpoints.keys() != known.keys():
            self._endpoints = list(endpoints.values())
            self.rng.shuffle(self._endpoints)
            urls = " ".join(f'"{endpoint.url}"' for endpoint in self._endpoints)
            log.info("endpoints found [%s]", urls)


@dataclass(eq=False)
class MemberEndpoints(Endpoints):
    """Fetches the member list from a peer, and saves the latest peer URLs for the next start.

    If no peer port responds, the previous list is kept, because the client ports may still work.
    """

    peer_urls: Urls
    network: Network
    file: ClusterFile
    # Whether the last refresh failed. Repeated failures are logged only at debug level.
    _refresh_failed: bool = field(default=False, init=False)
    _thread: SideThread = field(default_factory=lambda: SideThread("cluster-file"), init=False)

    async def refresh(self) -> None:
        cluster = await first_cluster(
            self.peer_urls,
            self.network,
            timeout_seconds=LIST_SECONDS,
            failure_level=logging.DEBUG if self._refresh_failed else logging.WARNING,
        )
        self._refresh_failed = cluster is None
        if cluster is None:
            return
        client_urls = sorted({url for member in cluster.members for url in member.client_urls})
        peer_urls = sorted({url for member in cluster.members for url in member.peer_urls})
        self.update(client_urls)
        await self._store(tuple(_usable(peer_urls)))

    async def _store(self, peer_urls: Urls) -> None:
        if not peer_urls or peer_urls == self.peer_urls:
            return
        try:
            async with asyncio.timeout(LIST_SECONDS):
                await self._thread.run(partial(self.file.write, peer_urls))
        except OSError as error:
            reason = str(error) or "the disk does not respond"
            log.warning("error on updating clusterfile %s: %s", self.file.path, reason)
        log.log(
            NOTICE,
            "updated peer urls in cluster file from [%s] to [%s]",
            " ".join(self.peer_urls),
            " ".join(peer_urls),
        )
        self.peer_urls = peer_urls


@dataclass(eq=False)
class ListedEndpoints(Endpoints):
    """The endpoints given on the command line, optionally refreshed from the member list."""

    initial_urls: Sequence[str]
    # A function that queries the given endpoints for all members' client URLs. It must not raise.
    list_members: Callable[[Sequence[str]], Awaitable[Sequence[str]]] | None = None

    def __post_init__(self) -> None:
        self.update(self.initial_urls)

    def available(self) -> list[Endpoint]:
        """Return the available endpoints.

        If there are none, return all endpoints, because some of them may have recovered.
        """
        return super().available() or self._endpoints

    async def refresh(self) -> None:
        if self.list_members is not None:
            self.update(await self.list_members([endpoint.url for endpoint in self._endpoints]))


def _usable(texts: Sequence[str]) -> list[str]:
    urls: list[str] = []
    for text in texts:
        try:
            urls += parse_urls([text])
        except UrlError as error:
            log.warning("upstream URL invalid: %s", error)
    return urls
