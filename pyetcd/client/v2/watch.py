"""`Watcher` returns all events of a key, also when the client has to change to another member.

It sends a long poll for each event. It does not use streams (`stream=true`), because a stream whose
first event comes from the history ends after that event.
"""

from typing import Self

from pyetcd.client.v2.client import Client
from pyetcd.client.v2.wire import Event
from pyetcd.errors import EventIndexCleared, KeyNotFound


class Watcher:
    """The events of a key, and with `recursive` also those of all keys below it.

        async for event in Watcher(client, "/jobs", recursive=True):
            ...

    It returns every event exactly once.
    """

    def __init__(
        self, client: Client, key: str, *, recursive: bool = False, after_index: int = 0
    ) -> None:
        """Create a watcher that starts after `after_index`, or with the next event if it is 0."""
        self._client = client
        self._key = key
        self._recursive = recursive
        self._wait_index = after_index + 1 if after_index else 0
        # The highest index that the store had at the start of a wait
        self._reached = 0

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        """Wait for the next event.

        Raises EventIndexCleared if the server no longer has that event, because it keeps the last
        1000, or because the cluster was restored from a backup. In this case, read the key again,
        and start a new watcher after the index of that answer.
        """
        while True:
            try:
                event = await self._client.wait(
                    self._key,
                    wait_index=self._wait_index,
                    recursive=self._recursive,
                    on_header=self._note_index,
                )
            except _Behind:
                self._reached = await self._check_history()
                continue
            if event is not None:
                self._wait_index = event.node.modified_index + 1
                return event

    async def next(self) -> Event:
        """Return `await anext(watcher)`."""
        return await anext(self)

    def _note_index(self, etcd_index: int) -> None:
        """Remember where to continue if the first wait ends without an event.

        Later waits have an index already. Their header may be ahead of an event that is still to
        come from the history, so it must not replace that index.
        """
        if etcd_index:
            if etcd_index < self._reached:
                raise _Behind
            self._reached = etcd_index
        if not self._wait_index and etcd_index:
            self._wait_index = etcd_index + 1

    async def _check_history(self) -> int:
        """Raise EventIndexCleared if the cluster has lost what this watch has seen.

        A single member can be late. Return 0, so that the next wait accepts it.
        """
        try:
            index = (await self._client.get(self._key, quorum=True)).etcd_index
        except KeyNotFound as error:
            index = error.index
        if index < self._reached:
            raise EventIndexCleared(f"the history ends at index {index}", index)
        return 0


class _Behind(Exception):
    """A member has a lower index than the store had before."""
