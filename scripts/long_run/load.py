"""Clients that use the cluster the way Kubernetes does, and check what they get."""

import asyncio
import itertools
import random
import time
import zlib
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, Final, TypeAlias

import grpc

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.rpc import (
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    LeaseKeepAliveRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
)
from pyetcd.protocol.v3_errors import V3Error
from scripts.long_run.cache import Cache, Version
from scripts.long_run.cluster import PREFIX
from scripts.soak.grpc_channel import Channels, GrpcChannel, watch_requests

Call: TypeAlias = Callable[[str, Message], Awaitable[Any]]

PODS: Final = PREFIX + b"pods/"
NAMESPACES: Final = 20
PODS_PER_NAMESPACE: Final = 100
POD_BYTES: Final = (1_000, 5_000)
UPDATES_PER_SECOND: Final = 40
# The oldest pod of a namespace is replaced by one with a new name after this many updates.
UPDATES_PER_REPLACEMENT: Final = 10
EVENTS_PER_SECOND: Final = 5
EVENTS_PER_LEASE: Final = 50
NODES: Final = 50
RENEWAL_SECONDS: Final = 10
TTL_SECONDS: Final = 120
CONTROLLER_SECONDS: Final = 5
PAGE_SIZE: Final = 500


class Load:
    """Its clients run until they are cancelled, and raise AssertionError on a wrong response."""

    def __init__(self, channels: Channels) -> None:
        self.channels = channels
        # The caller removes what it has evaluated from these two.
        self.acknowledged: set[Version] = set()
        self.latencies: list[float] = []
        # One for each member, from the empty store on.
        self.caches = [Cache([], revision=1) for _ in channels.all]

    def clients(self) -> list[Coroutine[None, None, None]]:
        return [
            *map(self._update_pods, range(NAMESPACES)),
            *map(self._renew_lease, range(NODES)),
            *map(self._keep_watching, self.channels.all, self.caches),
            self._record_events(),
            self._restart_controllers(),
        ]

    async def _update_pods(self, namespace: int) -> None:
        names = (b"%s%d/pod-%d" % (PODS, namespace, number) for number in itertools.count())
        revisions = dict.fromkeys(itertools.islice(names, PODS_PER_NAMESPACE), 0)

        async def update(key: bytes) -> None:
            value = random.randbytes(random.randint(*POD_BYTES))
            revisions[key] = await self._swap(key, revisions.get(key, 0), value)

        for key in revisions:
            await update(key)
        while True:
            for key in random.choices(list(revisions), k=UPDATES_PER_REPLACEMENT):
                await asyncio.sleep(random.expovariate(UPDATES_PER_SECOND / NAMESPACES))
                await update(key)
            oldest = next(iter(revisions))
            await self._swap(oldest, revisions.pop(oldest), None)
            await update(next(names))

    async def _record_events(self) -> None:
        names = (b"%sevents/%d" % (PREFIX, number) for number in itertools.count())
        while True:
            lease = await self._grant()
            for key in itertools.islice(names, EVENTS_PER_LEASE):
                await asyncio.sleep(random.expovariate(EVENTS_PER_SECOND))
                await self._swap(key, 0, random.randbytes(500), lease)

    async def _renew_lease(self, node: int) -> None:
        await asyncio.sleep(random.uniform(0, RENEWAL_SECONDS))
        lease = await self._grant()
        await self._swap(b"%sleases/%d" % (PREFIX, node), 0, b"alive", lease)
        while True:
            await asyncio.sleep(RENEWAL_SECONDS)
            renewed = await self.channels.retry(
                "Lease.LeaseKeepAlive", LeaseKeepAliveRequest(lease)
            )
            assert renewed.TTL > 0, f"the lease of node {node} expired although it was renewed"

    async def _grant(self) -> int:
        granted = await self.channels.retry("Lease.LeaseGrant", LeaseGrantRequest(TTL_SECONDS))
        return int(granted.ID)

    async def _swap(self, key: bytes, expected: int, value: bytes | None, lease: int = 0) -> int:
        """Write or delete a key that only the caller changes, and return its new revision."""
        change = RequestOp(request_delete_range=DeleteRangeRequest(key))
        if value is not None:
            change = RequestOp(request_put=PutRequest(key, value, lease))
        unchanged = Compare(target=CompareTarget.MOD, key=key, mod_revision=expected)
        request = TxnRequest([unchanged], [change], [RequestOp(request_range=RangeRequest(key))])
        began = time.monotonic()
        response = await self.channels.retry("KV.Txn", request)
        self.latencies.append(time.monotonic() - began)
        if response.succeeded:
            checksum = None if value is None else zlib.crc32(value)
            self.acknowledged.add(Version(key, response.header.revision, checksum))
            return int(response.header.revision)
        # This is only correct if an earlier attempt was applied, and its response was lost.
        kvs = response.responses[0].response_range.kvs
        found, revision = (kvs[0].value, kvs[0].mod_revision) if kvs else (None, 0)
        assert found == value, f"{key!r} was written at revision {expected}, but is at {revision}"
        return revision

    async def _keep_watching(self, channel: GrpcChannel, cache: Cache) -> None:
        while True:
            with suppress(grpc.aio.AioRpcError):
                await watch(channel, PREFIX, cache)
            await asyncio.sleep(0.2)

    async def _restart_controllers(self) -> None:
        """Connect, list a namespace, watch it for a while, and disconnect."""
        while True:
            channel = self.channels.choose().reconnect()
            prefix = b"%s%d/" % (PODS, random.randrange(NAMESPACES))
            with suppress(V3Error):
                cache = Cache(*await list_pages(channel.call, prefix))
                with suppress(grpc.aio.AioRpcError):
                    await watch(channel, prefix, cache, CONTROLLER_SECONDS)
                cache.advance(cache.received_revision)
            await channel.close()
            await asyncio.sleep(0.2)


async def list_pages(call: Call, prefix: bytes, revision: int = 0) -> tuple[set[Version], int]:
    """Return the keys with a prefix at a revision (by default the current one), and the latter."""
    listed: set[Version] = set()
    first = prefix
    while True:
        page = await call("KV.Range", RangeRequest(first, _end(prefix), PAGE_SIZE, revision))
        revision = revision or page.header.revision
        listed.update(map(Version.of, page.kvs))
        if not page.more:
            return listed, revision
        first = page.kvs[-1].key + b"\0"


async def watch(
    channel: GrpcChannel, prefix: bytes, cache: Cache, seconds: float | None = None
) -> None:
    """Pass the events that a cache lacks to it, until the stream fails with AioRpcError."""
    request = WatchCreateRequest(prefix, _end(prefix), cache.received_revision + 1, prev_kv=True)
    async for response in channel.stream("Watch.Watch", watch_requests(request), seconds):
        reason = response.cancel_reason or f"revision {response.compact_revision} is compacted"
        assert not response.canceled, f"a watch was cancelled: {reason}"
        cache.receive(response.events)


def _end(prefix: bytes) -> bytes:
    return prefix[:-1] + bytes([prefix[-1] + 1])
