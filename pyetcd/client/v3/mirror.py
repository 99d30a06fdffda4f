"""`Mirror` keeps a local copy of the keys under a prefix."""

import asyncio
from contextlib import suppress
from typing import Final, Self

from pyetcd.base.system import real_time as time
from pyetcd.client.errors import Refused
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.watch_connection import Compacted, WatchConnection
from pyetcd.client.v3.wire import Event, Key, KeyValue, header_of, kv_from, range_of
from pyetcd.client.v3.witness import AllKeys
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse

# How long `reach` at first waits for an event, before it asks whether there will be one
_EVENT_SECONDS: Final = 0.01
_MAX_EVENT_SECONDS: Final = 1.0


class Mirror:
    """A local copy of the keys under a prefix. A background task must keep calling `changes`."""

    def __init__(self, gateway: GatewayClient, prefix: Key) -> None:
        self.kvs: dict[str, KeyValue] = {}
        # On the wall clock, when the last successful read of all keys began
        self.loaded_at = 0.0
        self._updated = asyncio.Event()
        self._gateway = gateway
        self._key_range = range_of(prefix, True)
        self._request = RangeRequest(*self._key_range)
        self._watch = WatchConnection(gateway, self._key_range)

    async def __aenter__(self) -> Self:
        """Read all keys and start watching them. Raises Refused or Unavailable on failure."""
        await self._load()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._watch.close()

    @property
    def silent_seconds(self) -> float:
        return self._watch.silent_seconds

    @property
    def revision(self) -> int:
        """The revision that the copy has reached, or 0 while it may belong to another history."""
        return self._watch.next_revision - 1 if self._watch.is_confirmed else 0

    async def reach(self, revision: int) -> None:
        """Wait until the copy has all writes up to `revision`, or if that is 0, up to now."""
        # Ask even if the revision seems to be reached. The history may have just been replaced, as
        # by a test fixture's reset, and the watch's cancellation arrives before this response.
        current = await self.read_revision()
        await self._watch.catch_up()
        seconds = _EVENT_SECONDS
        while self.revision < (revision or current):
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self._updated.wait()
                continue
            await self.advance_if_current()
            seconds = min(2 * seconds, _MAX_EVENT_SECONDS)

    async def read_revision(self) -> int:
        """Return the cluster's current revision. Retries through outages."""
        request = RangeRequest(self._key_range[0], count_only=True)
        return header_of(await self._gateway.read(request, RangeResponse)).revision

    async def advance_if_current(self) -> None:
        """Move on to the cluster's revision if the keys are the same there.

        The watch alone cannot do that, because it does not report writes to other keys.
        """
        watch, revision = self._watch, self.revision
        if not revision:
            return
        request = RangeRequest(*self._key_range, 1, keys_only=True, min_mod_revision=revision + 1)
        response = await self._gateway.read(request, RangeResponse)
        # The count includes the keys that the filter leaves out, so it reveals deletions.
        is_same = not response.kvs and response.count == len(self.kvs)
        if is_same and watch is self._watch and revision == self.revision:
            watch.skip(max(revision, header_of(response).revision))

    async def changes(self) -> list[Event]:
        """Wait for the next update, apply it and return its events. Reconnects indefinitely.

        After a compaction or a change of history, all keys are read again and the differences are
        returned as events. Raises Refused if the server rejects the watch or the read.
        """
        try:
            events = (await self._watch.next()).events
        except Compacted:
            return await self._gateway.until_answered(self._load)
        for event in events:
            if event.is_deletion:
                self.kvs.pop(event.kv.key, None)
            else:
                self.kvs[event.kv.key] = event.kv
        self._notify()
        return events

    def _notify(self) -> None:
        self._updated.set()
        self._updated.clear()

    async def _load(self) -> list[Event]:
        """Start a new watch, read all keys, and return the differences as events.

        The watch comes first, so that it breaks if the history is replaced around the read.
        """
        watch = WatchConnection(self._gateway, self._key_range)
        try:
            try:
                await watch.open()
            except Refused:
                # If the read is refused too, its error is more precise.
                await self._gateway.call(self._request, RangeResponse)
                raise
            asked_at = time.time()
            response = await self._gateway.call(self._request, RangeResponse)
        except BaseException:
            watch.close()
            raise
        witness = AllKeys(self._gateway, self._key_range, response)
        watch.skip_to(header_of(response).revision, witness)
        self._watch, self.loaded_at = watch, asked_at
        self._notify()
        return self._replace(response)

    def _replace(self, response: RangeResponse) -> list[Event]:
        old, revision = self.kvs, header_of(response).revision
        self.kvs = {kv.key: kv for kv in map(kv_from, response.kvs)}
        deletions = [
            Event(KeyValue(key, mod_revision=revision), is_deletion=True)
            for key in old.keys() - self.kvs.keys()
        ]
        return deletions + [Event(kv) for kv in self.kvs.values() if old.get(kv.key) != kv]
