"""The permission rules of the v3 API, as in etcd 3.6. `methods.py` assigns one to each method."""

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth_service import AuthRoleGetRequest, AuthUserGetRequest
from pyetcd.protocol.messages.history import (
    RevertRequest,
)
from pyetcd.protocol.messages.lease import (
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from pyetcd.protocol.messages.maintenance import AlarmAction, AlarmRequest
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    LeaseKeepAliveRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.protocol.v3_errors import PERMISSION_REFUSED, V3Error

# A key and a range end, as in requests: an end of b"" means a single key, and b"\0" means no limit.
KeyRange: TypeAlias = tuple[bytes, bytes]


class KeyRanges:
    """A set of keys, represented as a union of ranges."""

    __slots__ = ("_ends", "_starts")

    def __init__(self, ranges: Iterable[KeyRange]) -> None:
        # Sorted ranges that neither overlap nor touch. An end of b"" means unbounded.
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
        """Return whether the set contains the entire range."""
        position = bisect_right(self._starts, key) - 1
        if position < 0:
            return False
        end = self._ends[position]
        return not end or (key < end and range_end != b"\0" and range_end <= end)

    def contain_all(self, other: KeyRanges) -> bool:
        """Return whether `other` is a subset of this set."""
        return all(self.contain(*part) for part in other.within(b"", b"\0"))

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
        """Return a key from `keys` that is not in this set, or None if there is no such key."""
        if not keys:
            return None
        first, last = min(keys), max(keys)
        # Fast path: most users have only a few ranges, so one range usually covers all the keys.
        if self.contain(first, last) and self.contain(last):
            return None
        return next((key for key in (first, last, *keys) if not self.contain(key)), None)


# The keys accessible to root, and to everyone while auth is disabled
ALL_KEYS: Final = KeyRanges([(b"", b"\0")])


class Lease(Protocol):
    """The part of a lease that the permission rules use."""

    def is_within(self, keys: KeyRanges) -> bool: ...


class Leases(Protocol):
    """The store's leases. This is a protocol because pyetcdctl cannot import the store."""

    def get(self, id: int) -> Lease | None: ...

    def are_within(self, keys: KeyRanges) -> bool:
        """Return whether all keys attached to any lease are in `keys`."""


# A function that returns whether a user without the root role may send a request
Rule: TypeAlias = Callable[["Access", Any, Leases], bool]


class Access(NamedTuple):
    user: str
    roles: Collection[str]
    is_root: bool
    readable: KeyRanges
    writable: KeyRanges

    def check(self, rule: Rule, request: Message, leases: Leases) -> None:
        """Raise V3Error unless the user is root, or the rule permits the request."""
        if not self.is_root and not rule(self, request, leases):
            raise V3Error(*PERMISSION_REFUSED)


def root_only(access: Access, request: Message, _: Leases) -> bool:
    return False


def any_user(access: Access, request: Message, _: Leases) -> bool:
    return True


def any_certificate(access: Access, request: Message, _: Leases) -> bool:
    return True


def may_range(access: Access, request: Any, _: Leases) -> bool:
    # In a watch, an empty key stands for the smallest possible key.
    return access.readable.contain(request.key or b"\0", request.range_end)


def may_put(access: Access, request: PutRequest, leases: Leases) -> bool:
    return (
        access.writable.contain(request.key)
        and (not request.prev_kv or access.readable.contain(request.key))
        # Attaching a key can interfere with a lease, so require permission to revoke that lease.
        and (not request.lease or _owns_lease(access, request.lease, leases))
    )


def may_delete_range(access: Access, request: DeleteRangeRequest, _: Leases) -> bool:
    key, range_end = request.key, request.range_end
    return access.writable.contain(key, range_end) and (
        not request.prev_kv or access.readable.contain(key, range_end)
    )


def may_txn(access: Access, request: TxnRequest, leases: Leases) -> bool:
    """Check both branches, so that a denial does not reveal the outcome of the comparisons."""
    return all(
        access.readable.contain(compare.key, compare.range_end) for compare in request.compare
    ) and all(
        _may_execute(access, operation, leases)
        for operation in (*request.success, *request.failure)
    )


def _may_execute(access: Access, operation: RequestOp, leases: Leases) -> bool:
    if operation.request_range is not None:
        return may_range(access, operation.request_range, leases)
    if operation.request_put is not None:
        return may_put(access, operation.request_put, leases)
    if operation.request_delete_range is not None:
        return may_delete_range(access, operation.request_delete_range, leases)
    return operation.request_txn is None or may_txn(access, operation.request_txn, leases)


def may_revert(access: Access, request: RevertRequest, _: Leases) -> bool:
    key, range_end = request.key, request.range_end
    may_write = request.dry_run or access.writable.contain(key, range_end)
    return may_write and access.readable.contain(key, range_end)


def may_change_lease(
    access: Access, request: LeaseRevokeRequest | LeaseKeepAliveRequest, leases: Leases
) -> bool:
    return _owns_lease(access, request.ID, leases)


def _owns_lease(access: Access, lease_id: int, leases: Leases) -> bool:
    lease = leases.get(lease_id)
    return lease is None or lease.is_within(access.writable)


def may_read_lease(access: Access, request: LeaseTimeToLiveRequest, leases: Leases) -> bool:
    lease = leases.get(request.ID) if request.keys else None
    return lease is None or lease.is_within(access.readable)


def may_list_leases(access: Access, request: Message, leases: Leases) -> bool:
    return leases.are_within(access.readable)


def may_list_alarms(access: Access, request: AlarmRequest, _: Leases) -> bool:
    return request.action == AlarmAction.GET


def is_own_user(access: Access, request: AuthUserGetRequest, _: Leases) -> bool:
    return request.name == access.user


def is_own_role(access: Access, request: AuthRoleGetRequest, _: Leases) -> bool:
    return request.role in access.roles


# The rules of requests that only describe the cluster. They also apply to a verified certificate
# that names no user, because probes and monitoring often have one.
CLUSTER_RULES: Final[tuple[Rule, ...]] = (any_certificate, may_list_alarms)
