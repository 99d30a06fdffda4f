"""`Witness` tells whether a watch that reconnects has reached the same history as before.

The cluster ID cannot decide that. A rebuilt or restored cluster may have the same ID, and one that
has moved with its whole history has a new one. So the watched keys themselves are compared.
"""

from contextlib import suppress
from typing import Final

from pyetcd.client.errors import Refused, Unavailable
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.wire import KeyRange, header_of
from pyetcd.protocol.messages.kv import Event, EventType, KeyValue
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse

SAMPLE_SIZE: Final = 8
# Every watch reads a sample when it starts, so that has fewer keys if their values are large.
_SAMPLE_BYTES: Final = 1 << 17


class Witness:
    """The number of keys in a range, and the state of the most recently changed ones."""

    def __init__(self, gateway: GatewayClient, keys: KeyRange, limit: int = SAMPLE_SIZE) -> None:
        """Create a witness that remembers up to `limit` keys, or all of them if that is 0."""
        self.cluster_id = 0
        self._gateway = gateway
        self._keys = keys
        self._limit = limit
        self._count: int | None = None
        self._digests: dict[bytes, int] = {}

    def load(self, response: RangeResponse) -> None:
        self.cluster_id, self._count = header_of(response).cluster_id, response.count
        self._digests = {kv.key: _digest(kv) for kv in response.kvs}

    async def sample(self, revision: int) -> bool:
        """Read the state at a revision. Return False if it is compacted, or in the future."""
        request = RangeRequest(*self._keys, 1, max(revision, 1))
        with suppress(Refused, Unavailable):
            self.load(first := await self._gateway.call(request, RangeResponse, idempotent=True))
            if first.more and first.kvs and (size := len(first.kvs[0].value)) < _SAMPLE_BYTES:
                request.limit = min(self._limit, 1 + _SAMPLE_BYTES // (size + 1))
                self.load(await self._gateway.call(request, RangeResponse, idempotent=True))
        return self._count is not None

    def note(self, event: Event) -> None:
        kv, is_deletion = event.kv or KeyValue(), event.type == EventType.DELETE
        if self._count is not None:
            self._count += -1 if is_deletion else kv.version == 1
        self._digests.pop(kv.key, None)
        if not is_deletion:
            self._digests[kv.key] = _digest(kv)
        if 0 < self._limit < len(self._digests):
            del self._digests[next(iter(self._digests))]

    async def confirms(self, revision: int, cluster_id: int) -> bool:
        """Return whether the cluster had the remembered state at a revision.

        If that cannot be checked, a sample relies on the cluster ID, and a full copy on nothing.
        """
        if self._count is not None or self._digests:
            with suppress(Refused):
                return await self._matches(max(revision, 1))
        return bool(self._limit) and cluster_id == self.cluster_id

    async def _matches(self, revision: int) -> bool:
        request = RangeRequest(*self._keys, len(self._digests) or 1, revision)
        response = await self._gateway.read(request, RangeResponse)
        if self._count not in (None, response.count):
            return False
        found = {kv.key: kv for kv in response.kvs}
        for key, digest in self._digests.items():
            if key not in found and response.more:
                single = RangeRequest(key, revision=revision)
                kvs = (await self._gateway.read(single, RangeResponse)).kvs
                found |= {kv.key: kv for kv in kvs}
            if key not in found or _digest(found[key]) != digest:
                return False
        return True


def _digest(kv: KeyValue) -> int:
    return hash((kv.create_revision, kv.mod_revision, kv.value))
