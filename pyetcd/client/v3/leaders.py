"""Finds and follows the leader of an election, which is the candidate with the oldest key."""

from collections.abc import AsyncIterator
from typing import Self

from pyetcd.client.endpoints import check_wait
from pyetcd.client.errors import Closed
from pyetcd.client.v3.feed import Feed
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.mirror import Mirror
from pyetcd.client.v3.wire import Get, KeyValue


def oldest_candidate(name: str) -> Get:
    """Return the `Get` that finds the holder of a lock or the leader of an election."""
    return Get(f"{name}/", prefix=True, limit=1, sort_by="create_revision")


class Leaders(AsyncIterator[KeyValue | None]):
    """Yields an election's current leader, then each new one. Short-lived leaders may be missed."""

    _last: KeyValue | None

    def __init__(self, gateway: GatewayClient, name: str, wait_seconds: float | None) -> None:
        self._candidates = Mirror(gateway, f"{name}/")
        self._wait_seconds = check_wait(wait_seconds)
        self._feed = Feed(self._follow, gateway.background.feeds)
        self._is_first = True

    async def __aenter__(self) -> Self:
        await self._candidates.__aenter__()
        self._last = self._leader()
        self._feed.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._feed.close(Closed("the watch was closed when its `with` block exited"))
        await self._candidates.__aexit__()

    async def __anext__(self) -> KeyValue | None:
        if self._is_first:
            self._is_first = False
        elif await self._feed.wait(lambda: self._leader() != self._last, self._wait_seconds):
            self._last = self._leader()
        else:
            raise TimeoutError(f"no leader change within {self._wait_seconds} s")
        return self._last

    async def _follow(self) -> None:
        while True:
            await self._candidates.changes()
            self._feed.notify()

    def _leader(self) -> KeyValue | None:
        kvs = self._candidates.kvs.values()
        return min(kvs, key=lambda kv: (kv.create_revision, kv.key), default=None)
