"""A `Witness` tells whether a watch that reconnects has reached the same history as before.

The cluster ID cannot decide that. A rebuilt or restored cluster may have the same ID, and one that
has moved with its whole history has a new one. So the watched keys themselves are compared.
"""

import logging
from abc import ABC, abstractmethod
from typing import Final

from pyetcd.client.errors import Refused
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.wire import KeyRange, header_of
from pyetcd.protocol.messages.kv import Event, EventType, KeyValue
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse

log = logging.getLogger(__name__)

RECENT_KEYS: Final = 8


class Witness(ABC):
    """What a watch knows of the history that it follows."""

    cluster_id = 0

    @abstractmethod
    def note(self, event: Event) -> None: ...

    @abstractmethod
    async def confirms(self, revision: int, cluster_id: int) -> bool:
        """Return whether the watch may continue on this cluster after a revision."""


class RecentKeys(Witness):
    """The keys of the latest events, which are read one by one.

    etcd visits every key of a range to count them, whatever the limit, and blocks writes meanwhile.
    """

    def __init__(self, gateway: GatewayClient, *, follows_moves: bool) -> None:
        """With `follows_moves`, a new cluster ID is accepted even if there is no key to compare."""
        self._gateway = gateway
        self._follows_moves = follows_moves
        # Oldest first, with None for a key that was deleted
        self._digests: dict[bytes, int | None] = {}

    def note(self, event: Event) -> None:
        kv = event.kv or KeyValue()
        self._digests.pop(kv.key, None)
        self._digests[kv.key] = None if event.type == EventType.DELETE else _digest(kv)
        if len(self._digests) > RECENT_KEYS:
            del self._digests[next(iter(self._digests))]

    async def confirms(self, revision: int, cluster_id: int) -> bool:
        try:
            for key, digest in self._digests.items():
                request = RangeRequest(key, revision=revision)
                kvs = (await self._gateway.read(request, RangeResponse)).kvs
                if next(map(_digest, kvs), None) != digest:
                    return False
        except Refused:  # The revision has been compacted.
            return cluster_id == self.cluster_id
        if cluster_id == self.cluster_id or any(self._digests.values()):
            return True
        if self._follows_moves:
            log.warning(
                "a watch continues on cluster %x, assuming that it has the history of cluster %x",
                cluster_id,
                self.cluster_id,
            )
        return self._follows_moves


class AllKeys(Witness):
    """All keys of a range, for a caller that keeps a copy of them."""

    def __init__(self, gateway: GatewayClient, keys: KeyRange, response: RangeResponse) -> None:
        self.cluster_id = header_of(response).cluster_id
        self._gateway = gateway
        self._keys = keys
        self._digests = _digests(response)

    def note(self, event: Event) -> None:
        kv = event.kv or KeyValue()
        if event.type == EventType.DELETE:
            self._digests.pop(kv.key, None)
        else:
            self._digests[kv.key] = _digest(kv)

    async def confirms(self, revision: int, cluster_id: int) -> bool:
        request = RangeRequest(*self._keys, len(self._digests) + 1, revision)
        try:
            return _digests(await self._gateway.read(request, RangeResponse)) == self._digests
        except Refused:
            return False


def _digests(response: RangeResponse) -> dict[bytes, int]:
    return {kv.key: _digest(kv) for kv in response.kvs}


def _digest(kv: KeyValue) -> int:
    return hash((kv.create_revision, kv.mod_revision, kv.value))
