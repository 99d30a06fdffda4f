"""Stateless request validation, which a member performs before it proposes a command."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages import DecodeError, Message
from pyetcd.protocol.messages.rpc import (
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from pyetcd.protocol.messages.wire import MAX_DEPTH, read_field
from pyetcd.protocol.v3_errors import (
    DUPLICATE_KEY,
    INVALID_SORT_OPTION,
    KEY_NOT_FOUND,
    KEY_NOT_PROVIDED,
    LEASE_PROVIDED,
    TOO_MANY_OPERATIONS,
    VALUE_PROVIDED,
    V3Error,
)

# The size up to which a request counts as small (well under a millisecond to decode)
_SMALL_BYTES: Final[StepSize] = 4 << 10
# The field limit for requests other than transactions
_SINGLE_FIELDS: Final = 9_000
# The protobuf tags of a transaction's two branches, and of a transaction nested in an operation
_SUCCESS: Final = 18
_FAILURE: Final = 26
_REQUEST_TXN: Final = 34
_LAST_ORDER: Final = int(max(SortOrder))
_LAST_TARGET: Final = int(max(SortTarget))


def max_fields(max_operations: int) -> int:
    """Return the maximum number of fields in a request, including nested transactions."""
    # Each operation counts twice: once for the `RequestOp` and once for the request inside it.
    return max(2 * _max_cost(max_operations), _SINGLE_FIELDS)


def check_fields(request: type[Message], data: bytes, limit: int) -> int:
    """Count the fields of an encoded request. Small requests are not scanned and count as 0.

    Call this before decoding to limit memory use, as even a tiny field can decode to about 100
    bytes. Raises V3Error if the count exceeds `limit`, and DecodeError if the data is malformed.
    """
    # Each field takes at least two bytes, so `2 * limit` bytes cannot hold too many fields.
    if len(data) <= _SMALL_BYTES and len(data) <= 2 * limit:
        return 0
    is_txn = request is TxnRequest
    left = _count_fields(data, 0, len(data), limit, is_txn, is_operation=False, depth=0)
    if left < 0:
        raise V3Error(*TOO_MANY_OPERATIONS)
    return limit - left


def _count_fields(
    data: bytes, at: int, end: int, left: int, is_txn: bool, is_operation: bool, depth: int
) -> int:
    """Return how many more fields are allowed, or a negative number if the limit is exceeded."""
    if depth > 2 * MAX_DEPTH:
        raise DecodeError(f"more than {MAX_DEPTH} messages are nested")
    while at < end and left >= 0:
        tag, size, at = read_field(data, at)
        left -= 1
        if (is_txn and tag in (_SUCCESS, _FAILURE)) or (is_operation and tag == _REQUEST_TXN):
            left = _count_fields(data, at - size, at, left, is_operation, is_txn, depth + 1)
    return left


def check_range(request: RangeRequest) -> None:
    if not request.key:
        raise V3Error(*KEY_NOT_PROVIDED)
    if not (0 <= request.sort_order <= _LAST_ORDER and 0 <= request.sort_target <= _LAST_TARGET):
        raise V3Error(*INVALID_SORT_OPTION)
    if request.revision < 0:
        # As in etcd, a negative revision means the latest one.
        request.revision = 0


def check_put(request: PutRequest) -> None:
    if not request.key:
        raise V3Error(*KEY_NOT_PROVIDED)
    if request.ignore_value and request.value:
        raise V3Error(*VALUE_PROVIDED)
    if request.ignore_lease and request.lease:
        raise V3Error(*LEASE_PROVIDED)


def check_delete_range(request: DeleteRangeRequest) -> None:
    if not request.key:
        raise V3Error(*KEY_NOT_PROVIDED)


class TxnContent:
    """A summary of a transaction's operations, including those of nested transactions."""

    __slots__ = ("can_write", "cost", "has_ranges", "reads")

    def __init__(self) -> None:
        self.can_write = False
        # The number of read operations
        self.reads = 0
        # Whether any read or comparison covers a range instead of a single key
        self.has_ranges = False
        # The estimated cost of execution. Most operations cost 1.
        self.cost = 0


def check_txn(request: TxnRequest, max_operations: int) -> TxnContent:
    """Validate a transaction and return a summary of its operations.

    Raises V3Error if it is invalid or has too many operations. Unlike etcd, this also limits the
    total cost of all nested transactions, because a single request could otherwise stall the member
    for seconds. A range read adds much more to that total than a write does.
    """
    content = TxnContent()
    # A range read costs more than other operations, but little enough that a transaction without
    # nesting can consist entirely of range reads.
    range_cost = max_operations // 8 + 1
    _check_operations(request, max_operations, range_cost, content)
    if content.cost > _max_cost(max_operations):
        raise V3Error(*TOO_MANY_OPERATIONS)
    # Skip the duplicate-key check for a single operation, which is the usual case.
    if not _is_single(request.success):
        _check_changed_keys(request.success)
    if not _is_single(request.failure):
        _check_changed_keys(request.failure)
    return content


def put_bytes(request: PutRequest) -> int:
    return len(request.key) + len(request.value)


def txn_bytes(request: TxnRequest, overhead: int = 0) -> int:
    """Return the size of all keys and values that a transaction can put, plus `overhead` each."""
    return _branch_bytes(request.success, overhead) + _branch_bytes(request.failure, overhead)


def _branch_bytes(operations: list[RequestOp], overhead: int) -> int:
    size = 0
    for operation in operations:
        if operation.request_put is not None:
            size += put_bytes(operation.request_put) + overhead
        elif operation.request_txn is not None:
            size += txn_bytes(operation.request_txn, overhead)
    return size


def count_operations(request: TxnRequest) -> int:
    """Count the operations in the longest list of each transaction, including nested ones."""
    nested = [operation.request_txn for operation in (*request.success, *request.failure)]
    longest = max(len(request.compare), len(request.success), len(request.failure))
    return longest + sum([count_operations(txn) for txn in nested if txn is not None])


def _max_cost(max_operations: int) -> int:
    # The first term covers the comparisons and both branches. The second is the most writes that
    # one branch can hold with one level of nesting: 4,096 by default, which take about 20 ms.
    return 3 * max_operations + max_operations * max_operations // 4


def ranges_read(request: TxnRequest, branch: Iterable[RequestOp]) -> list[RangeRequest]:
    """Return the ranges that a transaction reads in its comparisons and in the given branch.

    Both branches of nested transactions are included.
    """
    found = [
        RangeRequest(
            compare.key, compare.range_end, keys_only=compare.target != CompareTarget.VALUE
        )
        for compare in request.compare
        if compare.range_end
    ]
    for operation in branch:
        nested = operation.request_txn
        if operation.request_range is not None:
            found.append(operation.request_range)
        elif nested is not None:
            found += ranges_read(nested, (*nested.success, *nested.failure))
    return found


def _check_operations(
    request: TxnRequest, max_operations: int, range_cost: int, content: TxnContent
) -> None:
    """Validate both branches and add their operations to `content`. Raises V3Error."""
    operations = request.success + request.failure
    # Call `max` twice, because compiled code is much faster with exactly two arguments.
    longer_branch = max(len(request.success), len(request.failure))
    allowed = max_operations - max(len(request.compare), longer_branch)
    if allowed < 0:
        raise V3Error(*TOO_MANY_OPERATIONS)
    content.cost += len(request.compare) + len(operations)
    for compare in request.compare:
        if not compare.key:
            raise V3Error(*KEY_NOT_PROVIDED)
        if compare.range_end:
            content.has_ranges = True
    for operation in operations:
        if operation.request_range is not None:
            check_range(operation.request_range)
            content.reads += 1
            if operation.request_range.range_end:
                content.has_ranges = True
            content.cost += range_cost - 1
        elif operation.request_put is not None:
            check_put(operation.request_put)
            content.can_write = True
        elif operation.request_delete_range is not None:
            check_delete_range(operation.request_delete_range)
            content.can_write = True
        elif operation.request_txn is not None:
            _check_operations(operation.request_txn, allowed, range_cost, content)
        else:
            raise V3Error(*KEY_NOT_FOUND)


def _is_single(operations: list[RequestOp]) -> bool:
    """Return whether there is at most one operation and no nested transaction."""
    return not operations or (len(operations) == 1 and operations[0].request_txn is None)


class _Deleted:
    """The keys deleted by a list of operations, as sorted, disjoint ranges.

    Lookups use binary search, because a transaction can have thousands of operations.
    """

    def __init__(self) -> None:
        self._starts: list[bytes] = []
        self._ends: list[bytes] = []

    @property
    def is_empty(self) -> bool:
        return not self._starts

    def __contains__(self, key: bytes) -> bool:
        position = bisect_right(self._starts, key) - 1
        return position >= 0 and key < self._ends[position]

    def add(self, start: bytes, end: bytes) -> None:
        """Add the keys from `start` up to, but not including, `end`."""
        if start >= end:
            return
        first, last = bisect_left(self._ends, start), bisect_right(self._starts, end)
        if first < last:
            start = min(start, self._starts[first])
            end = max(end, self._ends[last - 1])
        self._starts[first:last] = [start]
        self._ends[first:last] = [end]

    def add_all(self, other: _Deleted) -> None:
        """Merge in the ranges of `other`, which must not be used afterwards."""
        if len(self._starts) < len(other._starts):
            # Merge the smaller set into the larger to avoid re-adding ranges at each nesting level.
            self._starts, other._starts = other._starts, self._starts
            self._ends, other._ends = other._ends, self._ends
        for start, end in zip(other._starts, other._ends, strict=True):
            self.add(start, end)


def _check_changed_keys(operations: list[RequestOp]) -> tuple[set[bytes], _Deleted]:
    """Reject operations that put a key twice, or that both put and delete it.

    As in etcd, two cases are allowed: deleting a key that an earlier nested transaction puts, and
    putting a key that an unbounded range deletes. Returns the keys that are put and the keys that
    are deleted.
    """
    put: set[bytes] = set()
    deleted = _Deleted()
    deletions = [
        listed.request_delete_range for listed in operations if listed.request_delete_range
    ]
    # Sort first, because appending a range is faster than inserting one.
    for start, end in sorted(
        (deletion.key, deletion.range_end or deletion.key + b"\0") for deletion in deletions
    ):
        deleted.add(start, end)
    for operation in operations:
        nested = operation.request_txn
        if nested is not None:
            put_on_success, deleted_on_success = _check_changed_keys(nested.success)
            put_on_failure, deleted_on_failure = _check_changed_keys(nested.failure)
            # Both branches can put the same key, because only one of them runs.
            put_by_either = _union(put_on_success, put_on_failure)
            if not put.isdisjoint(put_by_either):
                raise V3Error(*DUPLICATE_KEY)
            _check_not_deleted(put_by_either, deleted)
            put = _union(put, put_by_either)
            deleted.add_all(deleted_on_success)
            deleted.add_all(deleted_on_failure)
    for operation in operations:
        if operation.request_put is not None:
            key = operation.request_put.key
            if key in put:
                raise V3Error(*DUPLICATE_KEY)
            _check_not_deleted((key,), deleted)
            put.add(key)
    return put, deleted


def _union(left: set[bytes], right: set[bytes]) -> set[bytes]:
    """Merge the smaller set into the larger one, and return the result."""
    if len(left) < len(right):
        left, right = right, left
    left |= right
    return left


def _check_not_deleted(keys: Iterable[bytes], deleted: _Deleted) -> None:
    if not deleted.is_empty and any(key in deleted for key in keys):
        raise V3Error(*DUPLICATE_KEY)
