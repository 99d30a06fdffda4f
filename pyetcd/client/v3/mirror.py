"""`Mirror` keeps a local copy of the keys under a prefix."""

from typing import Self

from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.watch_connection import Compacted, WatchConnection
from pyetcd.client.v3.wire import Event, Json, KeyValue, kvs_from, range_request, revision_of


class Mirror:
    """A local copy of the keys under a prefix. A background task must keep calling `changes`."""

    def __init__(self, gateway: GatewayClient, prefix: str) -> None:
        self.kvs: dict[str, KeyValue] = {}
        self._gateway = gateway
        self._key_range = range_request(prefix)
        self._watch = WatchConnection(gateway, self._key_range)

    async def __aenter__(self) -> Self:
        """Read all keys and start watching them. Raises Refused or Unavailable on failure."""
        self._load(await self._gateway.call("kv/range", self._key_range, idempotent=True))
        await self._watch.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._watch.close()

    @property
    def silent_seconds(self) -> float:
        """The number of seconds since the connection was lost, or 0 while connected."""
        return self._watch.silent_seconds

    async def changes(self) -> list[Event]:
        """Wait for the next update, apply it and return its events. Reconnects indefinitely.

        If a compaction has made the watch miss events, all keys are read again and the differences
        are returned as events. Raises Refused if the server rejects the watch or the read.
        """
        try:
            events = (await self._watch.next()).events
        except Compacted:
            return self._load(await self._gateway.read("kv/range", self._key_range))
        for event in events:
            if event.is_deletion:
                self.kvs.pop(event.kv.key, None)
            else:
                self.kvs[event.kv.key] = event.kv
        return events

    def _load(self, answer: Json) -> list[Event]:
        """Replace the local copy with a range response, and return the differences as events."""
        old, revision = self.kvs, revision_of(answer)
        self.kvs = {kv.key: kv for kv in kvs_from(answer)}
        self._watch = WatchConnection(self._gateway, self._key_range, after=revision)
        deletions = [
            Event(KeyValue(key, mod_revision=revision), is_deletion=True)
            for key in old.keys() - self.kvs.keys()
        ]
        return deletions + [Event(kv) for kv in self.kvs.values() if old.get(kv.key) != kv]
