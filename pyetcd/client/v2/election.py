"""Leader election among programs that use the same cluster.

Candidates compete for a `Lock`, and its holder is the leader. Each candidate stores a value, such
as its address, that tells other programs how to reach it. The caveats of `Lock` apply.
"""

from collections.abc import AsyncIterator
from typing import Final

from pyetcd.client.lock_names import check_name
from pyetcd.client.v2.client import Client
from pyetcd.client.v2.lock import DEFAULT_TTL_SECONDS, Lock
from pyetcd.client.v2.prefetcher import Prefetcher
from pyetcd.client.v2.watch import wait_for_change
from pyetcd.protocol.v2_errors import KeyNotFound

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
        check_name(name)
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

    def observe(self) -> AsyncIterator[str | None]:
        """Yield the leader's value now and on each change. Short-lived leaders may be missed.

        As with a `Watcher`, you can continue to iterate after a cancelled wait or an error.
        """
        directory = f"{self._prefix}/{self._name}"
        # The last value that was delivered and the index at which it was read
        last: tuple[str | None, int] | None = None

        async def next_leader() -> str | None:
            nonlocal last
            while True:
                if last is not None:
                    await wait_for_change(self._client, directory, last[1], recursive=True)
                previous, last = last, await self._look()
                if previous is None or last[0] != previous[0]:
                    return last[0]

        return Prefetcher(self._client, next_leader)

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
