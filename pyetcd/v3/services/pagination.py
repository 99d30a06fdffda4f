"""Divides large responses into parts, which are encoded as the client reads them."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from pyetcd.http.budget import LARGE_BYTES, ORDINARY_BYTES
from pyetcd.protocol.messages import Message, Outer, Parts
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.parts import PIECE_BYTES
from pyetcd.protocol.messages.rpc import (
    DeleteRangeResponse,
    PutResponse,
    RangeResponse,
    ResponseHeader,
    ResponseOp,
    TxnResponse,
)
from pyetcd.protocol.messages.wire import varint_size
from pyetcd.v3.store.keys import PAGE_KEYS
from pyetcd.v3.store.large_range import LargeRange
from pyetcd.v3.store.ranges import PAGE_BYTES, size_of
from pyetcd.v3.transport.call import Call

# The paths to an operation's response within a transaction, as (field name, field number) pairs
_OPERATION: Final = ("responses", 3)
_RANGE: Final = (_OPERATION, ("response_range", 1))
_DELETION: Final = (_OPERATION, ("response_delete_range", 3))
_TXN: Final = (_OPERATION, ("response_txn", 4))


class _Keys(RangeResponse):
    """A part of a range response that can compute its size without encoding itself."""

    def encoded_size(self) -> int:
        size = 0
        for kv in self.kvs:
            length = kv.encoded_size()
            size += 1 + varint_size(length) + length
        return size


def whole_bytes(call: Call) -> int:
    """Return the largest response size that this call encodes in one piece rather than in parts."""
    return LARGE_BYTES if call.account.budget.is_congested else PAGE_BYTES


def divided(response: Message, limit: int) -> Message:
    """Return the response, split into parts if its keys and values exceed `limit` bytes."""
    if isinstance(response, RangeResponse):
        if is_large(response.kvs, limit):
            first = RangeResponse(response.header, None, response.more, response.count)
            return _showing(response.kvs, listing("kvs", first, response.kvs, size_of, _range_with))
    elif isinstance(response, PutResponse):
        if response.prev_kv is not None and size_of(response.prev_kv) > limit:
            parts = Parts("", lambda: [response])
            parts.is_short = True
            return _showing([response.prev_kv], parts)
    elif isinstance(response, TxnResponse):
        if not _are_small(response.responses, limit):
            outcome = TxnResponse(response.header, response.succeeded)
            return txn_with(outcome, [*response.responses], limit)
    elif isinstance(response, DeleteRangeResponse) and is_large(response.prev_kvs, limit):
        deleted = DeleteRangeResponse(response.header, response.deleted)
        parts = listing("prev_kvs", deleted, response.prev_kvs, size_of, _deletion_with)
        return _showing(response.prev_kvs, parts)
    return response


def _showing(source: list[KeyValue] | LargeRange, parts: Parts) -> Parts:
    parts.sources = [source]
    return parts


def listing[T](
    name: str,
    first: Message,
    items: list[T],
    size: Callable[[T], int],
    make: Callable[[list[T]], Message],
) -> Parts:
    """Return `first` with `items` in its field `name`. `make` builds a message from a slice."""
    parts = paged_listing(name, first, [items], size, make)
    parts.is_short = len(items) <= PAGE_KEYS and sum(map(size, items)) <= ORDINARY_BYTES
    return parts


def paged_listing[T](
    name: str,
    first: Message,
    pages: Iterable[list[T] | None],
    size: Callable[[T], int],
    make: Callable[[list[T]], Message],
) -> Parts:
    """Like `listing`, but for items that are produced in steps. `pages` must be re-iterable."""

    def draw() -> Iterator[Message | None]:
        yield first
        for page in pages:
            if page is None:
                yield None
            else:
                yield from _in_parts(page, size, make)

    return Parts(name, draw)


def _in_parts[T](
    items: list[T], size: Callable[[T], int], make: Callable[[list[T]], Message]
) -> Iterator[Message | None]:
    """Yield the items in parts, and yield None at the end of each step."""
    for at in range(0, len(items), PAGE_KEYS):
        page = items[at : at + PAGE_KEYS]
        start = total = 0
        for end, item in enumerate(page, 1):
            total += size(item)
            if total > PIECE_BYTES or end == len(page):
                yield make(page[start:end])
                start, total = end, 0
        if len(page) == PAGE_KEYS:
            yield None


def range_in_parts(header: ResponseHeader, found: LargeRange) -> Parts:
    """Return the response to a range that the store reads in steps."""

    def draw() -> Iterator[Message | None]:
        has_begun = False
        for response in found.responses():
            if response is None:
                yield None
            elif has_begun:
                yield from _in_parts(response.kvs, size_of, _range_with)
                if len(response.kvs) < PAGE_KEYS:
                    yield None  # Pause after a short page too, since skipping keys takes time.
            else:
                response.header = header
                has_begun = True
                yield response

    return _showing(found, Parts("kvs", draw, found.collected_bytes))


def divided_listing(response: Message, name: str) -> Message:
    """Return the response, split into parts if the keys in its field `name` exceed PAGE_BYTES."""
    items = getattr(response, name)
    if sum(map(_key_size, items)) <= PAGE_BYTES:
        return response
    setattr(response, name, [])
    return listing(name, response, items, _key_size, lambda part: type(response)(**{name: part}))


def _key_size(item: Any) -> int:
    return len(item.key)


def txn_with(response: TxnResponse, operations: list[ResponseOp | Outer], limit: int) -> Message:
    """Add the operations' results to a transaction response, splitting it if it is large."""
    results = [operation for operation in operations if not isinstance(operation, Outer)]
    if len(results) == len(operations) and _are_small(results, limit):
        response.responses = results
        return response
    parts: list[Message | None] = [response]
    collected_bytes, is_short = 0, True
    sources: list[Any] = []
    for operation in operations:
        part = operation if isinstance(operation, Outer) else _divided_operation(operation)
        if isinstance(part, Outer):
            collected_bytes += part.content.collected_bytes
            is_short = is_short and part.content.is_short
            sources += part.content.sources or []
            parts += [part, None]
        else:
            sources += _lists_in(part)
            parts += [TxnResponse(responses=[part]), None]
    large = Parts("responses", lambda: parts, collected_bytes)
    large.is_short, large.sources = is_short, sources
    return large


def _lists_in(result: ResponseOp) -> list[list[KeyValue]]:
    """Return the key-value pairs in `result`, as one list per operation that returned any."""
    if result.response_txn is not None:
        return [kvs for nested in result.response_txn.responses for kvs in _lists_in(nested)]
    found: list[KeyValue] = []
    _collect([result], found)
    return [found] if found else []


def _are_small(results: list[ResponseOp], limit: int) -> bool:
    kvs: list[KeyValue] = []
    return _collect(results, kvs) <= PAGE_KEYS and not (kvs and is_large(kvs, limit))


def _collect(results: list[ResponseOp], kvs: list[KeyValue]) -> int:
    """Append the key-value pairs in `results` to `kvs`. Return the number of nested results."""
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
    if isinstance(response, Parts):
        return Outer(_RANGE, response)
    assert isinstance(response, RangeResponse), "not the response to a range"
    return ResponseOp(response_range=response)


def txn_result(response: Message) -> ResponseOp | Outer:
    if isinstance(response, Parts):
        return Outer(_TXN, response)
    assert isinstance(response, TxnResponse), "not the response to a transaction"
    return ResponseOp(response_txn=response)


def _divided_operation(operation: ResponseOp) -> ResponseOp | Outer:
    if operation.response_range is not None:
        return range_result(divided(operation.response_range, PIECE_BYTES))
    if operation.response_txn is not None:
        return txn_result(divided(operation.response_txn, PIECE_BYTES))
    if operation.response_delete_range is not None:
        content = divided(operation.response_delete_range, PIECE_BYTES)
        if isinstance(content, Parts):
            return Outer(_DELETION, content)
    return operation


def is_large(kvs: list[KeyValue], limit: int) -> bool:
    """Return whether `kvs` exceeds one page of keys or `limit` bytes."""
    if len(kvs) > PAGE_KEYS:
        return True
    size = 0
    for kv in kvs:
        size += len(kv.key) + len(kv.value)
    return size > limit


def _range_with(kvs: list[KeyValue]) -> RangeResponse:
    return _Keys(None, kvs)


def _deletion_with(kvs: list[KeyValue]) -> DeleteRangeResponse:
    return DeleteRangeResponse(prev_kvs=kvs)
