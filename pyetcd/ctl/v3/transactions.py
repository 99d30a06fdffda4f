"""Reads and writes many keys in as few transactions as possible."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.ctl.v3.arguments import selected
from pyetcd.ctl.v3.connection import ClusterClient, failure
from pyetcd.ctl.v3.output import quoted
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import (
    Compare,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
    TxnResponse,
)

# etcd's default for --max-txn-ops
MAX_OPERATIONS: Final = 128
# The size limit for a batch, safely below the default --max-request-bytes of 1.5 MiB
MAX_BYTES: Final = 1024**2
# The maximum number of keys in a batch. This can exceed MAX_OPERATIONS because a large batch is
# split into nested transactions.
MAX_NESTED: Final = 4000
LIMITS: Final = f"{MAX_NESTED:,} keys and {MAX_BYTES >> 20} MiB"
# Keys per read request, kept low because each value can exceed 1 MB.
_PAGE_KEYS: Final[StepSize] = 100


def nested(operations: Sequence[RequestOp], max_operations: int) -> list[RequestOp] | None:
    """Nest operations so that they fit in one transaction and leave room for one more operation.

    Returns None if there are too many: a transaction with N operations can contain nested
    transactions of at most `max_operations` - N operations each.
    """
    if len(operations) < max_operations:
        return [*operations]
    for count in range(1, max_operations):
        size = max_operations - count - 1
        if count * size >= len(operations):
            parts = [operations[at : at + size] for at in range(0, len(operations), size)]
            return [RequestOp(request_txn=TxnRequest(success=[*part])) for part in parts]
    return None


def has_room(keys: int, size: int) -> bool:
    """Return whether one transaction can hold this many keys and bytes."""
    return keys <= MAX_NESTED and size <= MAX_BYTES


def parts(kvs: Iterable[KeyValue]) -> Iterator[list[KeyValue]]:
    """Split keys into batches that each fit in one transaction."""
    part: list[KeyValue] = []
    size = 0
    for kv in kvs:
        size += len(kv.key) + len(kv.value)
        if part and not has_room(len(part) + 1, size):
            yield part
            part, size = [], len(kv.key) + len(kv.value)
        part.append(kv)
    if part:
        yield part


def fits(kvs: Iterable[KeyValue]) -> bool:
    """Return whether keys fit in one transaction."""
    return len([*parts(kvs)]) <= 1


async def change(
    cluster: ClusterClient, operations: Sequence[RequestOp], conditions: Iterable[Compare] = ()
) -> TxnResponse:
    """Execute `operations` in one transaction if all `conditions` hold."""
    together = nested(operations, MAX_OPERATIONS)
    assert together is not None, "too many operations for one transaction"
    request = TxnRequest(compare=[*conditions], success=together)
    return await cluster.call(request, TxnResponse)


def count_deleted(response: TxnResponse) -> int:
    """Return the number of keys deleted by a transaction, including its nested transactions."""
    results = response.responses
    deleted = sum(
        result.response_delete_range.deleted for result in results if result.response_delete_range
    )
    return deleted + sum(
        count_deleted(result.response_txn) for result in results if result.response_txn
    )


async def read_keys(cluster: ClusterClient, key: bytes, *, prefix: bool) -> RangeResponse:
    """Return a key, or all keys with a prefix. Raises Failed if no key matches."""
    answer = await cluster.call(RangeRequest(*selected(key, prefix=prefix)), RangeResponse)
    if not answer.kvs:
        hint = "" if prefix else "for a folder, add --prefix"
        raise failure(f"there is no key {quoted(key)}", hint=hint)
    return answer


async def read_each(
    cluster: ClusterClient, keys: Sequence[bytes], revision: int = 0
) -> dict[bytes, KeyValue]:
    """Read the given keys, now or at a revision, and return those that exist."""
    found: dict[bytes, KeyValue] = {}
    for at in range(0, len(keys), _PAGE_KEYS):
        page = keys[at : at + _PAGE_KEYS]
        reads = [RequestOp(RangeRequest(key, revision=revision)) for key in page]
        for response in (await cluster.call(TxnRequest(success=reads), TxnResponse)).responses:
            if response.response_range is not None:
                found |= {kv.key: kv for kv in response.response_range.kvs}
    return found
