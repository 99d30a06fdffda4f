"""Leader election among programs that use the same cluster.

Candidates compete for a `Lock`, and its holder is the leader. Each candidate stores a value, such
as its address, that tells other programs how to reach it. The caveats of `Lock` apply.
"""

from collections.abc import AsyncIterator
from typing import Final

from pyetcd.client.v2.client import Client
from pyetcd.client.v2.lock import DEFAULT_TTL_SECONDS, Lock
from pyetcd.client.v2.watch import Watcher
from pyetcd.errors import EventIndexCleared, KeyNotFound

PREFIX: Final = "/_elections"


class Election:
    """A leader election, used both by candidates and by programs that follow the leader."""

    def __init__(
        self,
        client: Client,
        name: str,
        *,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        prefix: str = PREFIX,
    ) -> None:
        """Create a handle for the election identified by `name` and `prefix`.

        A crashed leader is replaced after `ttl_seconds`.
        """
        self._client = client
        self._name = name
        self._ttl_seconds = ttl_seconds
        self._prefix = prefix

    async def campaign(self, value: str) -> Lock:
        """Wait to become the leader, and return the lock that represents the leadership.

        Release the lock to resign. Its `lost` event is set if the leadership is lost.
        """
        lock = Lock(
            self._client,
            self._name,
            value=value,
            ttl_seconds=self._ttl_seconds,
            prefix=self._prefix,
        )
        await lock.acquire()
        return lock

    async def leader(self) -> str | None:
        """Return the value of the current leader, or None."""
        return (await self._look())[0]

    async def observe(self) -> AsyncIterator[str | None]:
        """Yield the leader's value now and on each change. Short-lived leaders may be missed."""
        shown = False
        last: str | None = None
        while True:
            leader, etcd_index = await self._look()
            if not shown or leader != last:
                shown, last = True, leader
                yield leader
            watcher = Watcher(
                self._client,
                f"{self._prefix}/{self._name}",
                recursive=True,
                after_index=etcd_index,
            )
            try:
                await anext(watcher)
            except EventIndexCleared:
                pass  # The leader may have changed while events were missed, so read it again.

    async def _look(self) -> tuple[str | None, int]:
        """Return the leader's value (or None) and the store index at which it was read."""
        try:
            listing = await self._client.get(f"{self._prefix}/{self._name}", quorum=True)
        except KeyNotFound as error:
            return None, error.index
        nodes = listing.node.nodes
        if not nodes:
            return None, listing.etcd_index
        return min(nodes, key=lambda node: node.created_index).value, listing.etcd_index
