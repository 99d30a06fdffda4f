"""Helpers for reads and transactions, shared by the client, its locks and its leases."""

from collections import deque
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Final

from pyetcd.client.messages import pause
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.wire import (
    Get,
    KeyValue,
    Listing,
    Txn,
    TxnResult,
    counted,
    header_of,
    kv_from,
    listing_from,
    txn_result,
)
from pyetcd.protocol.messages import rpc

DEFAULT_PAGE_SIZE: Final = 1000


async def read(gateway: GatewayClient, get: Get) -> Listing:
    response = await gateway.call(get._request(), rpc.RangeResponse)
    # Convert a long list in steps, so that watches and renewals continue.
    kvs: list[KeyValue] = []
    for start in range(0, len(response.kvs), DEFAULT_PAGE_SIZE):
        if start:
            await pause()
        kvs += map(kv_from, response.kvs[start : start + DEFAULT_PAGE_SIZE])
    return listing_from(response, get, kvs)


async def execute(gateway: GatewayClient, txn: Txn, *, idempotent: bool = False) -> TxnResult:
    """Execute a transaction. It is only retried if it is read-only or `idempotent`."""
    request = txn._request()
    is_empty = fill_if_empty(request)
    response = await gateway.call(request, rpc.TxnResponse, idempotent=idempotent)
    if is_empty:
        response.responses = []
    return txn_result(response, txn, header_of(response).revision)


def fill_if_empty(request: rpc.TxnRequest) -> bool:
    """Add an operation without effect to a transaction that has none, and return whether it did.

    etcd evaluates a transaction without operations on the member's own data, which may be stale.
    """
    if request.success or request.failure:
        return False
    if request.compare:  # The comparison already requires permission to read this key.
        count = rpc.RangeRequest(request.compare[0].key, count_only=True)
        request.failure = [rpc.RequestOp(request_range=count)]
    else:
        request.failure = [rpc.RequestOp(request_txn=rpc.TxnRequest())]  # etcd logs this one.
    return True


class Scan(AsyncIterator[KeyValue]):
    """Iterates over the keys of a range at one revision, reading one page at a time.

    Unlike a generator, it can continue after an exception.
    """

    def __init__(self, gateway: GatewayClient, get: Get, page_size: int) -> None:
        self._gateway = gateway
        # The request for the next page, or None after the last page
        self._next: Get | None = replace(get, limit=counted("page_size", page_size, 1))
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
