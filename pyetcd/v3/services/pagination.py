"""Divides large responses into parts, so that their encoding holds up no other clients."""

from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

from pyetcd.v3.messages import Message, Outer, Parts
from pyetcd.v3.messages.kv import KeyValue
from pyetcd.v3.messages.rpc import (
    DeleteRangeResponse,
    RangeResponse,
    ResponseHeader,
    ResponseOp,
    TxnResponse,
)
from pyetcd.v3.store.keys import PAGE_KEYS
from pyetcd.v3.store.ranges import PAGE_BYTES, in_pages, size_of

# The names and the numbers of the fields that lead to the response of an operation
_OPERATION: Final = ("responses", 3)
_RANGE: Final = (_OPERATION, ("response_range", 1))
_DELETION: Final = (_OPERATION, ("response_delete_range", 3))
_TXN: Final = (_OPERATION, ("response_txn", 4))


def divided_range(response: RangeResponse) -> Message:
    """Return the response, in parts if it is large."""
    kvs = response.kvs
    if not is_large(kvs):
        return response
    response.kvs = []
    return Parts("kvs", chain([response], map(_range_with, in_pages(kvs, size_of))))


def range_in_parts(header: ResponseHeader, steps: Iterator[RangeResponse | None]) -> Parts:
    """Return the response to a range that the store reads in steps."""

    def parts() -> Iterator[Message | None]:
        has_begun = False
        for response in steps:
            if response is None:
                yield None
            elif has_begun:
                yield from map(_range_with, in_pages(response.kvs, size_of))
            else:
                response.header = header
                has_begun = True
                yield response

    return Parts("kvs", parts())


def divided_deletion(response: DeleteRangeResponse) -> Message:
    """Return the response, in parts if it is large."""
    kvs = response.prev_kvs
    if not is_large(kvs):
        return response
    response.prev_kvs = []
    return Parts("prev_kvs", chain([response], map(_deletion_with, in_pages(kvs, size_of))))


def divided_listing(response: Message, name: str) -> Message:
    """Return the response, in parts if the keys of the items in its list `name` are long."""
    items = getattr(response, name)
    if sum(map(_key_size, items)) <= PAGE_BYTES:
        return response
    setattr(response, name, [])
    pages = [type(response)(**{name: page}) for page in in_pages(items, _key_size)]
    return Parts(name, chain([response], pages))


def _key_size(item: Any) -> int:
    return len(item.key)


def divided_txn(response: TxnResponse) -> Message:
    """Return the response, in parts if it is large."""
    return response if _are_small(response.responses) else _divided_txn(response)


def _divided_txn(response: TxnResponse) -> Message:
    operations, response.responses = response.responses, []
    return txn_with(response, [_divided_operation(it) for it in operations])


def txn_with(response: TxnResponse, operations: list[ResponseOp | Outer]) -> Message:
    """Return a response with the results of some operations, in parts if it is large."""
    results = [operation for operation in operations if not isinstance(operation, Outer)]
    if len(results) == len(operations) and _are_small(results):
        response.responses = results
        return response
    parts = [
        operation if isinstance(operation, Outer) else TxnResponse(responses=[operation])
        for operation in operations
    ]
    return Parts("responses", chain([response], parts))


def _are_small(results: list[ResponseOp]) -> bool:
    kvs: list[KeyValue] = []
    return _collect(results, kvs) <= PAGE_KEYS and not (kvs and is_large(kvs))


def _collect(results: list[ResponseOp], kvs: list[KeyValue]) -> int:
    """Add all keys in some results to a list; return the number of results inside of them."""
    nested = 0
    for result in results:
        if result.response_range is not None:
            kvs += result.response_range.kvs
        elif result.response_put is not None:
            if result.response_put.prev_kv is not None:
                kvs.append(result.response_put.prev_kv)
        elif result.response_delete_range is not None:
            kvs += result.response_delete_range.prev_kvs
        elif result.response_txn is not None:
            responses = result.response_txn.responses
            nested += len(responses) + _collect(responses, kvs)
    return nested


def range_result(response: Message) -> ResponseOp | Outer:
    """Return the result of an operation that reads a range."""
    if isinstance(response, RangeResponse):
        return ResponseOp(response_range=response)
    return Outer(_RANGE, response)


def txn_result(response: Message) -> ResponseOp | Outer:
    """Return the result of a nested transaction."""
    if isinstance(response, TxnResponse):
        return ResponseOp(response_txn=response)
    return Outer(_TXN, response)


def _divided_operation(operation: ResponseOp) -> ResponseOp | Outer:
    if operation.response_range is not None:
        return range_result(divided_range(operation.response_range))
    if operation.response_txn is not None:
        return txn_result(_divided_txn(operation.response_txn))
    if operation.response_delete_range is not None:
        content = divided_deletion(operation.response_delete_range)
        if isinstance(content, Parts):
            return Outer(_DELETION, content)
    return operation


def is_large(kvs: list[KeyValue]) -> bool:
    """Tell whether these keys should be encoded in steps of their own.

    This can be a single key, because many clients may read a large value at once.
    """
    if len(kvs) > PAGE_KEYS:
        return True
    size = 0
    for kv in kvs:
        size += len(kv.key) + len(kv.value)
    return size > PAGE_BYTES


def _range_with(kvs: list[KeyValue]) -> RangeResponse:
    return RangeResponse(kvs=kvs)


def _deletion_with(kvs: list[KeyValue]) -> DeleteRangeResponse:
    return DeleteRangeResponse(prev_kvs=kvs)
