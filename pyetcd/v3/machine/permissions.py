"""The permissions that each request of the v3 API needs, as in etcd 3.6."""

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable
from typing import Any, Final, NamedTuple, TypeAlias

from pyetcd.v3.errors import PERMISSION_REFUSED, V3Error
from pyetcd.v3.messages import Message
from pyetcd.v3.messages.auth_service import AuthRoleGetRequest, AuthUserGetRequest
from pyetcd.v3.messages.browse import ChildrenRequest, SearchRequest, UsageRequest
from pyetcd.v3.messages.candidates import CandidatesRequest
from pyetcd.v3.messages.cluster import MemberListRequest
from pyetcd.v3.messages.history import (
    ChangesRequest,
    CompareRequest,
    MomentRequest,
    RevertRequest,
)
from pyetcd.v3.messages.lease import (
    LeaseGrantRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from pyetcd.v3.messages.maintenance import AlarmAction, AlarmRequest, StatusRequest
from pyetcd.v3.messages.rpc import (
    DeleteRangeRequest,
    LeaseKeepAliveRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
)
from pyetcd.v3.store.leases import Leases

# A key and the end of its range, as in requests: b"" is no range, b"\0" the end of all keys.
KeyRange: TypeAlias = tuple[bytes, bytes]


class KeyRanges:
    """A set of keys: the union of some ranges."""

    __slots__ = ("_ends", "_starts")

    def __init__(self, ranges: Iterable[KeyRange]) -> None:
        # Sorted ranges with a gap between them. An end of b"" is the end of all keys.
        self._starts: list[bytes] = []
        self._ends: list[bytes] = []
        for key, range_end in sorted(ranges):
            end = b"" if range_end == b"\0" else range_end or key + b"\0"
            last = self._ends[-1] if self._ends else None
            if last is None or (last and last < key):
                self._starts.append(key)
                self._ends.append(end)
            elif last:
                self._ends[-1] = end and max(last, end)

    def contain(self, key: bytes, range_end: bytes = b"") -> bool:
        """Tell whether all keys of a range are in the set."""
        position = bisect_right(self._starts, key) - 1
        if position < 0:
            return False
        end = self._ends[position]
        return not end or (key < end and range_end != b"\0" and range_end <= end)

    def within(self, key: bytes, range_end: bytes) -> list[KeyRange]:
        """Return the parts of a range that are in the set."""
        parts: list[KeyRange] = []
        for position in range(max(0, bisect_right(self._starts, key) - 1), len(self._starts)):
            start, end = self._starts[position], self._ends[position]
            if range_end != b"\0" and range_end <= start:
                break
            start = max(start, key)
            if not end or (range_end != b"\0" and range_end < end):
                end = range_end
            if end == b"\0" or start < end:
                parts.append((start, end))
        return parts

    def first_outside(self, keys: set[bytes]) -> bytes | None:
        """Return one of these keys that is not in the set; None if all are."""
        if not keys:
            return None
        first, last = min(keys), max(keys)
        # Most users have a few permissions, and then this spares a look at each key.
        if self.contain(first, last) and self.contain(last):
            return None
        return next((key for key in (first, last, *keys) if not self.contain(key)), None)


# The keys that root may read, and everybody without auth
ALL_KEYS: Final = KeyRanges([(b"", b"\0")])


class Access(NamedTuple):
    """The permissions of one user."""

    user: str
    roles: Collection[str]
    is_root: bool
    readable: KeyRanges
    writable: KeyRanges

    def check(self, request: Message, leases: Leases) -> None:
        """Raise V3Error if the user lacks a permission for a request."""
        if not self.is_root:
            rule = _RULES.get(type(request))
            if rule is None or not rule(self, request, leases):
                raise V3Error(*PERMISSION_REFUSED)


def _may_range(
    access: Access,
    request: RangeRequest | WatchCreateRequest | ChangesRequest | CompareRequest,
    _: Leases,
) -> bool:
    # The empty key of a watch means the first one.
    return access.readable.contain(request.key or b"\0", request.range_end)


def _may_put(access: Access, request: PutRequest, leases: Leases) -> bool:
    return (
        access.writable.contain(request.key)
        and (not request.prev_kv or access.readable.contain(request.key))
        # Otherwise the user could not revoke the lease.
        and (not request.lease or _may_change_lease(access, request.lease, leases))
    )


def _may_delete_range(access: Access, request: DeleteRangeRequest, _: Leases) -> bool:
    key, range_end = request.key, request.range_end
    return access.writable.contain(key, range_end) and (
        not request.prev_kv or access.readable.contain(key, range_end)
    )


def _may_txn(access: Access, request: TxnRequest, leases: Leases) -> bool:
    """Check both branches, so that the answer tells nothing about keys."""
    return all(
        access.readable.contain(compare.key, compare.range_end) for compare in request.compare
    ) and all(
        _may_execute(access, operation, leases)
        for operation in (*request.success, *request.failure)
    )


def _may_execute(access: Access, operation: RequestOp, leases: Leases) -> bool:
    if operation.request_range is not None:
        return _may_range(access, operation.request_range, leases)
    if operation.request_put is not None:
        return _may_put(access, operation.request_put, leases)
    if operation.request_delete_range is not None:
        return _may_delete_range(access, operation.request_delete_range, leases)
    return operation.request_txn is None or _may_txn(access, operation.request_txn, leases)


def _may_revert(access: Access, request: RevertRequest, _: Leases) -> bool:
    key, range_end = request.key, request.range_end
    may_write = request.dry_run or access.writable.contain(key, range_end)
    return may_write and access.readable.contain(key, range_end)


def _may_change_lease(access: Access, lease_id: int, leases: Leases) -> bool:
    lease = leases.get(lease_id)
    return lease is None or lease.is_within(access.writable)


def _may_read_lease(access: Access, request: LeaseTimeToLiveRequest, leases: Leases) -> bool:
    lease = leases.get(request.ID) if request.keys else None
    return lease is None or lease.is_within(access.readable)


def _may_always(access: Access, request: Message, leases: Leases) -> bool:
    return True


# The rules for users without the role root. Only root may send other requests.
_RULES: Final[dict[type[Message], Callable[[Access, Any, Leases], bool]]] = {
    RangeRequest: _may_range,
    WatchCreateRequest: _may_range,
    PutRequest: _may_put,
    DeleteRangeRequest: _may_delete_range,
    TxnRequest: _may_txn,
    LeaseGrantRequest: _may_always,
    LeaseRevokeRequest: lambda access, it, leases: _may_change_lease(access, it.ID, leases),
    LeaseKeepAliveRequest: lambda access, it, leases: _may_change_lease(access, it.ID, leases),
    LeaseTimeToLiveRequest: _may_read_lease,
    LeaseLeasesRequest: lambda access, _, leases: leases.are_within(access.readable),
    MemberListRequest: _may_always,
    StatusRequest: _may_always,
    AlarmRequest: lambda access, it, _: it.action == AlarmAction.GET,
    AuthUserGetRequest: lambda access, it, _: it.name == access.user,
    AuthRoleGetRequest: lambda access, it, _: it.role in access.roles,
    # The answers have only keys that the user may read.
    ChildrenRequest: _may_always,
    SearchRequest: _may_always,
    UsageRequest: _may_always,
    CandidatesRequest: _may_always,
    ChangesRequest: _may_range,
    CompareRequest: _may_range,
    MomentRequest: _may_always,
    RevertRequest: _may_revert,
}
