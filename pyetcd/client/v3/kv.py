"""Helpers for reads and transactions, shared by the client, its locks and its leases."""

from collections import deque
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Final

from pyetcd.client.messages import pause
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.wire import (
    Get,
    Json,
    KeyValue,
    Listing,
    Operation,
    Txn,
    TxnResult,
    counted,
    kv_from,
    listing_from,
    revision_of,
    txn_result,
)

DEFAULT_PAGE_SIZE: Final = 1000


async def read(gateway: GatewayClient, get: Get) -> Listing:
    answer = await gateway.call("kv/range", get.to_json()["request_range"], idempotent=True)
    kvs = answer.get("kvs")
    if not isinstance(kvs, list) or len(kvs) <= DEFAULT_PAGE_SIZE:
        return listing_from(answer, get)
    # Convert a long list in steps, so that watches and renewals continue.
    converted: list[KeyValue] = []
    for start in range(0, len(kvs), DEFAULT_PAGE_SIZE):
        converted += map(kv_from, kvs[start : start + DEFAULT_PAGE_SIZE])
        await pause()
    return replace(listing_from(answer | {"kvs": []}, get), kvs=tuple(converted))


async def execute(
    gateway: GatewayClient, txn: Txn, *, idempotent: bool = False, timeout_seconds: float = 0
) -> TxnResult:
    """Execute a transaction. It is only retried if it is read-only or `idempotent`."""
    request = txn.to_json()["request_txn"]
    is_empty = not (txn.then or txn.otherwise)
    if is_empty:
        request["failure"] = [linearizing_operation(request["compare"])]
    answer = await gateway.call(
        "kv/txn",
        request,
        idempotent=idempotent or _only_reads(txn),
        timeout_seconds=timeout_seconds,
    )
    if is_empty:
        answer.pop("responses", None)
    return txn_result(answer, txn, revision_of(answer))


def linearizing_operation(comparisons: list[Json]) -> Json:
    """Return an operation without effect, for a transaction that has no other.

    etcd evaluates a transaction without operations on the member's own data, which may be stale.
    """
    if not comparisons:
        return {"request_txn": {}}  # etcd sends any nested transaction through its log.
    # The comparison already requires permission to read this key.
    return {"request_range": {"key": comparisons[0].get("key", ""), "count_only": True}}


def _only_reads(operation: Operation) -> bool:
    if isinstance(operation, Txn):
        return all(map(_only_reads, (*operation.then, *operation.otherwise)))
    return isinstance(operation, Get)


class Scan(AsyncIterator[KeyValue]):
    """Iterates over the keys of a range at one revision, reading one page at a time.

    Unlike a generator, it can continue after an exception.
    """

    def __init__(self, gateway: GatewayClient, get: Get, page_size: int) -> None:
        self._gateway = gateway
        # The request for the next page, or None after the last page
        self._next: Get | None = replace(get, limit=int(counted("page_size", page_size, 1)))
        # The keys that were read but not returned yet
        self.kvs: deque[KeyValue] = deque()

    async def __anext__(self) -> KeyValue:
        while not self.kvs:
            if not await self.read_page():
                raise StopAsyncIteration
        return self.kvs.popleft()

    async def read_page(self) -> bool:
        """Add the next page to `kvs`, or return False if there is none."""
        get = self._next
        if get is None:
            return False
        page = await read(self._gateway, get)
        if get is self._next:  # Otherwise, another task has added this page in the meantime.
            self.kvs += page.kvs
            self._next = None
            if page.more:
                self._next = replace(get, key=f"{page.kvs[-1].key}\0", revision=page.revision)
        return True
